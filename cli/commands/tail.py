"""`rota tail` prints the stream of a job."""

import sys
from typing import Annotated

import typer
from rota.cli.common import command
from rota.sched.base.durations import count_text
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.streams import StreamItem


@command("rota tail answer-7", "rota tail answer-7 --text", "rota tail answer-7 --after 120 --json", reads=True)
def tail(
    job: Annotated[str, typer.Argument(metavar="JOB", help="The job, by id, name or job key, or a run as JOB@TIME.")],
    client: Client,
    *,
    after: Annotated[int | None, typer.Option(metavar="OFFSET", min=0, help="Begin after this offset.")] = None,
    text: Annotated[
        bool, typer.Option("--text", help="Print only the values that are text, without separators.")
    ] = False,
    follow: Annotated[bool, typer.Option(help="Wait for further values until the job has ended.")] = True,
) -> None:
    """Print the values that a job emits, as they come.

    Each line has an offset and a value of `ctx.emit`. The last line says how the job has ended.
    """
    for item in client.stream(job, after, follow=follow):
        if not text or output.scripted.get():
            output.report(item._asdict(), f"{item.offset:>6}  {_words(item)}")
        elif item.kind != "value":
            output.say("", _words(item))
        elif isinstance(item.value, str):
            sys.stdout.write(output.shown(item.value))
        output.stdout().flush()


def _words(item: StreamItem) -> str:
    if item.kind == "reset":
        first, last = item.value[0], item.value[-1]
        return f"-- a try runs again: forget {count_text(len(item.value), 'value')} from offset {first} to {last}"
    if item.kind == "end":
        outcome, reason, result = item.value.values()
        return f"-- {outcome}" + (f": {reason}" if reason else "" if result is None else f": {output.brief(result)}")
    return output.json_line(item.value)
