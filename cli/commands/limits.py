"""`rota limits` lists limits, and changes them without a deployment."""

from contextlib import suppress
from typing import Annotated, Any

import typer
from rota.cli.common import add_group, command
from rota.cli.options import MAY_BE_EMPTY, REASON, count, repeated, text
from rota.sched.base.durations import count_text
from rota.sched.base.errors import Unreachable, UsageError
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.client.explain.reasons import why_paused
lazy from rota.sched.model.limits import key_text
lazy from rota.sched.model.limits.gates import given_key
lazy from rota.sched.model.retry_and_policy import given, positive
lazy from rota.sched.store.views import Row
lazy from rota.sched.timing.schedule import cron

group = add_group("limits", "List limits, and change them without a deployment.")
KEY = {
    "key": Annotated[
        text("Only for this limit key, such as a customer or tenant. '' stands for runs without one.", "KEY"),
        MAY_BE_EMPTY,
    ]
}
Name = Annotated[
    str, typer.Argument(metavar="NAME", help="The name of a limit in the code, queue:QUEUE or tenant:TENANT.")
]


@command("rota limits list", "rota limits list --json", group=group)
def list_(client: Client) -> None:
    """List all limits, with the numbers of their active and held runs."""
    limits = _rows(client)
    columns: output.Columns = {
        "LIMIT": "name",
        "RULES": "rules",
        "ACTIVE": "active",
        "HELD": "held",
        "OLDEST SINCE": lambda row: output.when(row["since"]),
        "STATE": _state,
    }
    output.listing(limits, columns, "there are no limits: see `rota limits set --help`")
    keys = [key | {"name": row["name"], "key": key_text(key["key"])} for row in limits for key in row["paused_keys"]]
    if keys and not output.scripted.get():
        output.say("")
        output.listing(keys, {"LIMIT": "name", "KEY": "key", "HELD": "held", "STATE": _state}, "")


@command(
    "rota limits set stripe --running 50 --rate 10/s",
    "rota limits set queue:reports --running 2",
    "rota limits set stripe --key acme --weight 3",
    "rota limits set tenant:acme --closed '* 2-3 * * sun' --tz Europe/Berlin",
    options={
        "running": count("Maximum number of concurrent runs."),
        "rate": text("Maximum rate of starts, such as 10/s, 100/m or 5/h.", "RATE"),
        "open": repeated("Runs start only in the minutes that this names, such as '* 9-17 * * *'. Repeatable.", "CRON"),
        "closed": repeated("No run starts in the minutes that this names. Repeatable.", "CRON"),
        "tz": text("The time zone of --open and --closed. Default: UTC.", "ZONE"),
        "calendar": text("--open and --closed name only minutes of this calendar's business days.", "NAME"),
        **KEY,
        "weight": count("The limit key's share: the runs that it starts in each round of the round-robin. Default: 1."),
        "unset": repeated("Remove this rule: running, rate, weight, open or closed. Repeatable.", "RULE"),
    },
    group=group,
)
def set_(name: Name, client: Client, tz: str | None, calendar: str | None, **rules: Any) -> None:
    """Set a limit, which also applies to waiting runs.

    This overrides the numbers and hours in the code. Runs that have started continue.
    """
    days = given({"tz": tz, "calendar": calendar})
    hours = {which: cron(texts, **days) for which in ("open", "closed") if (texts := rules.pop(which))}
    if days and not hours:
        raise UsageError(f"--{min(days)} belongs to opening hours: give --open or --closed, too")
    rules.update(hours, unset=rules["unset"] or ())
    client.set_limit(name, **rules)
    _report(client, name)


@command("rota limits unset stripe", "rota limits unset stripe --key acme", options=KEY, group=group)
def unset(name: Name, client: Client, key: str | None) -> None:
    """Remove what `rota limits set` has set. The numbers in the code apply again."""
    before = _row(client, name).get("rules")
    client.unset_limit(name, key=key)
    _report(client, name)
    if key is not None and _row(client, name).get("rules") == before:
        output.complain(
            f"nothing was set for key {key!r} of limit {name}: check its spelling. `rota limits resume` ends a pause"
        )


@command(
    "rota limits pause stripe --for 10m --reason 'maintenance until 9:00'",
    "rota limits pause stripe --key acme",
    options={
        "span": text("The length of the pause. Default: until you resume it.", "D", "--for"),
        **KEY,
        **REASON,
    },
    group=group,
)
def pause(name: Name, client: Client, span: str | None, key: str | None, reason: str | None) -> None:
    """Pause a limit, or one of its limit keys.

    No run with this limit or limit key starts. Those that have started continue. `rota pause --queue NAME` pauses the limit queue:NAME.
    """
    client.pause_limit(name, positive(span, "--for"), key=key, reason=reason)
    _report(client, name)


@command("rota limits resume stripe", "rota limits resume stripe --key acme", options=KEY | REASON, group=group)
def resume(name: Name, client: Client, key: str | None, reason: str | None) -> None:
    """End the pause of a limit, and close its breaker.

    Without --key, this also resumes all of its limit keys.
    """
    before = _row(client, name)
    client.resume_limit(name, key=key, reason=reason)
    _report(client, name)
    keys = [each["key"] for each in before.get("paused_keys", ())]
    if key is not None and given_key(key) not in keys:
        output.complain(f"key {key!r} of limit {name} was not paused: `rota limits list` shows the pauses")
    elif not (keys or before.get("paused") or before.get("trying")):
        output.complain(f"limit {name} was not paused: `rota limits list` shows the pauses")


def _report(client: Client, name: str) -> None:
    """Prints a limit after its change."""
    row = _row(client, name)
    text_ = f"{name}: {row['rules'] or 'no rules'}, {_state(row)}" if row else f"{name}: no limit"
    output.report(row or {"name": name}, text_)
    kind, _, queue = name.partition(":")
    with suppress(Unreachable):  # the change itself has succeeded
        if kind == "queue" and row and queue not in {each["name"] for each in client.status().queues}:
            output.complain(
                f"there is no queue {queue!r} so far, so this limit holds no run: `rota status` lists the queues"
            )


def _rows(client: Client) -> list[Row]:
    return [{**row} for row in client.limits()]


def _row(client: Client, name: str) -> Row:
    return next((row for row in _rows(client) if row["name"] == name), {})


def _state(row: Row) -> str:
    if not row["paused"]:
        if row.get("closed"):
            return output.closed_text(row)
        if keys := row.get("paused_keys"):
            return f"{count_text(len(keys), 'key')} paused"
        return "testing whether the service is back" if row["trying"] else "holds runs" if row["held"] else "open"
    until = output.when(row["paused_until"]) if row["paused_until"] else "it is resumed"
    who = f" by {row['paused_by']}" if row["paused_by"] else ""
    return f"paused until {until}{who}{why_paused(row)}"
