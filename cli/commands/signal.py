"""`rota signal` sends a signal to a job."""

import json
from contextlib import suppress
from typing import Annotated, Any

import typer
from rota.cli.common import command, still_paused
from rota.cli.options import text
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.base.shell import word
lazy from rota.cli.render import output
lazy from rota.cli.render.steps import awaited_signals, awaited_text
lazy from rota.sched.client.client import Client


@command(
    "rota signal refund-7 approved true",
    """rota signal refund-7 approved '{"by": "ann"}' --key approval-7""",
    "rota signal nightly-refresh@2026-11-30T02:00:00Z continue null",
    options={
        "key": text("A signal key. Rota drops a repeat of a signal that the job has with this signal key.", "KEY")
    },
)
def signal(
    job: Annotated[str, typer.Argument(metavar="JOB", help="The job, by id, name or job key, or a run as JOB@TIME.")],
    name: Annotated[str, typer.Argument(metavar="NAME", help="The name of the signal.")],
    value: Annotated[str, typer.Argument(metavar="VALUE", help="""JSON, such as true, 7, null or '"text"'.""")],
    key: str | None,
    client: Client,
) -> None:
    """Send a signal to a job.

    The handler's `ctx.wait_for` returns the value. The store keeps a signal that comes before the wait, and the command says so.
    Write `--` before a name or a value that begins with a dash.
    """
    sent = client.signal(job, name, signal_value(value), key=key)
    words = f"sent signal {name!r} with the value {output.brief(signal_value(value))}"
    if sent.duplicate:
        words = f"already has signal {name!r} with signal key {key!r}"
    output.report(sent._asdict(), f"{job}: {words}{why_undelivered(client, job)}{_unawaited(client, job, name)}")


def _unawaited(client: Client, job: str, name: str) -> str:
    """Says that no wait has taken or awaits a signal, because its name may be mistyped."""
    with suppress(RotaError):  # the signal itself is stored
        view = client.get(job)
        unread = any(each["signal_name"] == name and not each["taken_by"] for each in view.signals)
        if unread and name not in awaited_signals(view):
            fate = "Rota keeps it for a later wait" if view.job or view.runs or view.dead else "The job has now ended"
            return f". Nothing awaits {name!r} now: the job {awaited_text(view)}. {fate}"
    return ""


def why_undelivered(client: Client, job: str) -> str:
    """Says why a job does not take its signal yet, if it is dead or paused."""
    with suppress(RotaError):  # the signal itself is stored
        if client.get(job).state == "dead":
            return "; but the run is dead, so only a redrive lets it take the signal"
    return still_paused(client, job)


def signal_value(value: str) -> Any:
    try:
        return json.loads(value)
    except (ValueError, RecursionError) as error:
        as_text = json.dumps(value if len(value) <= 40 else "text", ensure_ascii=False)
        remedy = f"write true, 7, or text in double quotes: {as_text}, which is {word(as_text)} in a shell"
        if literal := {"true": "true", "false": "false", "none": "null", "no": "false"}.get(value.lower()):
            remedy = f"write {literal}"  # a handler would take the text "False" as a yes
        raise UsageError(f"the value is {value!r:.200}, not JSON: {error}; {remedy}") from None
