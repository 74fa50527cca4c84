"""`rota import crontab` turns each line of a crontab into a named schedule for the handler `rota_command`."""

import re
from collections import Counter
from contextlib import nullcontext
from typing import Annotated, Any

import typer
from rota.cli import common
from rota.cli.common import add_group, command
from rota.cli.options import ENCODING, STORE, flag, text
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import check_name
lazy from rota.cli.files import text_files
lazy from rota.cli.files.crontab import Entry, Remark, read_crontab
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.job import Call
lazy from rota.sched.model.names import HandlerRow, find_handler
lazy from rota.sched.timing.advice import advice
lazy from rota.sched.timing.zones import zone

IMPORT = add_group("import", "Import schedules from other programs.")


@command(
    "crontab -l | rota import crontab - --tz Europe/Paris --dry-run",
    "rota import crontab /etc/cron.d/backup --system",
    options={
        "handler": text("The handler, as APP.rota_command. Needed only if several apps have it.", "HANDLER"),
        "queue": text("The queue. Default: the handler's.", "QUEUE"),
        "tz": text("IANA time zone of lines without CRON_TZ. Required unless this host uses UTC.", "ZONE"),
        **ENCODING,
        "system": flag("--system", "Expect a user column, as in /etc/crontab and /etc/cron.d."),
        "dry_run": flag("--dry-run", "Change nothing, and print the result for each line."),
        **STORE,
    },
    group=IMPORT,
)
def crontab(
    file: Annotated[str, typer.Argument(metavar="FILE", help="The crontab. - is stdin.")],
    handler: str | None,
    queue: str | None,
    store: str | None,
    tz: str | None,
    encoding: str | None,
    prefix: Annotated[str, typer.Option(metavar="NAME", help="Prefix of the schedules' names.")] = "crontab",
    *,
    system: bool,
    dry_run: bool,
) -> None:
    """Create a schedule for each line of a crontab.

    The commands run in workers whose app has the handler `rota_command`. As in cron, a failed command is not retried. But a command
    starts again if its worker dies or hands it back.

    Rota rejects lines that it cannot import, prints the reasons, and exits with code 1. You can import the same file again: only
    lines without a schedule are added. Rota imports nothing until you cancel the schedules of lines that you have changed or removed.
    """
    lines = "\n".join(text_files.lines(file, encoding, strict=False))
    check_name(prefix, "--prefix")
    zone(tz or "UTC")
    names: Counter[str] = Counter()
    parsed = list(read_crontab(lines, tz=tz, system=system, encoding=encoding))
    named: dict[int, str] = {}
    for each in parsed:
        if not isinstance(each, Remark):
            names[name := f"{prefix}-{each.digest()}"] += 1  # a line that occurs twice makes two schedules
            named[each.line] = f"{name}-{names[name]}" if names[name] > 1 else name
    rejected = False
    with nullcontext() if dry_run else common.client(store) as client:
        target = _handler(client, handler or "rota_command") if client else None
        # Any change of a line, its zone or a variable gives the line a new name, so both versions would run.
        former = _imported(client, target, prefix) - {*named.values()} if client and target else set()
        for each in parsed:
            if isinstance(each, Remark):
                row = {"line": each.line, "error" if each.refused else "note": each.why, "text": each.text}
            elif former:
                continue
            else:
                row = _import(client, target, queue, each, named[each.line])
            _print(row)
            rejected |= "error" in row
    if former:
        cancels = ", ".join(f"`rota cancel {name}`" for name in sorted(former))
        raise Refused(
            "nothing was imported, because schedules from an earlier import match no line, or have another zone or other "
            f"variables: run {cancels} and import again. If they come from another file, give this one its own --prefix"
        )
    if rejected:
        raise typer.Exit(1)
    if not names:
        output.complain("the crontab has no line with a schedule")


def _imported(client: Client, handler: HandlerRow, prefix: str) -> set[str]:
    """The names of the schedules from earlier imports. Another file's prefix may begin with this one."""
    names = (row["name"] or "" for row in client.schedules(handler=handler.name))
    return {name for name in names if re.fullmatch(rf"{re.escape(prefix)}-[0-9a-f]{{10}}(-\d{{1,9}})?", name)}


def _handler(client: Client, name: str) -> HandlerRow:
    try:
        return find_handler(name, client.run(client.store.handlers()))
    except NotFound as error:
        remedy = "to add this handler, put app.handler(rota_command) into your app (see rota.commands)"
        raise NotFound(f"{error}; {remedy}") from None


def _import(
    client: Client | None, handler: HandlerRow | None, queue: str | None, entry: Entry, name: str
) -> dict[str, Any]:
    """Submits the schedule of a line, if there is a client. Returns what `--json` reports."""
    job_id, done = None, "would be imported"
    if client and handler:
        call = Call(handler.name, entry.args(), queue or handler.queue)
        try:
            ref = client.submit(call, entry.schedule, name=name, queue=queue, retry={"attempts": 1})
        except (Refused, UsageError) as error:
            return {"line": entry.line, "error": str(error)}
        job_id, done = ref.id, "there already" if ref.duplicate else "imported"
    row: dict[str, Any] = {"line": entry.line, "done": done, "name": name, "job_id": job_id}
    row |= {"cron": entry.schedule.cron, "tz": entry.schedule.tz, "advice": [*entry.advice, *advice(entry.schedule)]}
    return row | {"command": entry.command, "user": entry.user}


def _print(row: dict[str, Any]) -> None:
    where = f"line {row['line']}: "
    if "error" in row:
        output.report(row, f"{where}rejected: {row['error']}", write=output.complain)
    elif "note" in row:
        output.report(row, where + row["note"])
    else:
        done = f"{row['done']} as {row['name']}: {row['cron']} {row['tz']}, {row['command']}"
        output.report(row, *(where + line for line in [done, *row["advice"]]))
