"""`rota backfill` runs the ticks that a schedule has missed."""

from typing import Annotated

import typer
from rota.cli.common import command
from rota.cli.options import DRY_RUN, RATE, flag
from rota.sched.base.durations import count_text
from rota.sched.base.errors import Unreachable
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.backfill import Backfilled


@command(
    "rota backfill nightly --from 2026-11-01 --to 2026-11-30 --dry-run",
    "rota backfill nightly --from 2026-11-01 --to 2026-11-30 --rate 10/s",
    options={
        **RATE,
        "unknown": flag("--unknown", "Also run ticks of which the store has no record. They may have run before."),
        "still_wanted": flag("--still-wanted", "Also run ticks that someone has cancelled or discarded."),
        **DRY_RUN,
    },
)
def backfill(
    job: Annotated[str, typer.Argument(metavar="JOB", help="The name, id or job key of a schedule.")],
    start: Annotated[str, typer.Option("--from", metavar="TIME", help="The first day or time of the range.")],
    end: Annotated[str, typer.Option("--to", metavar="TIME", help="The last day or time of the range.")],
    *,
    rate: float | None,
    unknown: bool,
    still_wanted: bool,
    dry_run: bool,
    client: Client,
) -> None:
    """Run the ticks that a schedule has missed.

    The range includes both ends, and a date means that whole day in the schedule's time zone. Each run keeps the time
    of its tick. After an interruption, run the same command again: it skips ticks whose runs are live, dead or have succeeded.
    """
    verb, added, bar = "would be backfilled" if dry_run else "backfilled", 0, output.Progress("ticks")

    def show(batch: Backfilled, total: int) -> None:
        """Prints a line for each missed run in a dry run or with --json. Otherwise it shows the progress."""
        nonlocal added
        added += len(batch.runs)
        if not (dry_run or output.scripted.get()):
            bar.advance(batch.ticks, total)
            return
        taken = {key.scheduled_for for key in batch.runs}
        for gap in batch.gaps:
            row = {"job_id": batch.job_id, **gap._asdict(), "done": verb if gap.scheduled_for in taken else None}
            output.report(row, f"{output.run_id(batch.job_id, gap.scheduled_for)} {gap.reason}: {gap.detail}")

    try:
        done = client.backfill(
            job, start, end, per_second=rate, unknown=unknown, still_wanted=still_wanted, dry_run=dry_run, progress=show
        )
    except KeyboardInterrupt, Unreachable:
        if not dry_run:
            output.complain(f"interrupted: at least {added} backfilled; the same command continues with the rest")
        raise
    finally:
        bar.close()
    _print_counts(done, verb, rate, dry_run=dry_run)


def _print_counts(result: Backfilled, verb: str, rate: float | None, *, dry_run: bool) -> None:
    runs, unknown, job = len(result.runs), len(result.gaps) - len(result.runs), result.job_id
    left = {name: result.left[name] for name in ("succeeded", "alive", "dead", *result.left)} | {"unknown": unknown}
    if output.scripted.get():
        more = {"unfired": result.unfired, "paused": result.paused, "dry_run": dry_run}
        output.emit({"backfilled": runs, "ticks": result.ticks, **left, **more})
        return
    last = f", the last one in {output.duration((runs - 1) / rate)}" if rate and runs > 1 else ""
    output.say(f"{runs} of {count_text(result.ticks, 'tick')} {verb}{last}")
    remedies = {"dead": f": `rota redrive {job}` runs them again", "unknown": ": --unknown runs them, too"}
    remedies |= dict.fromkeys(("cancelled", "discarded"), ": --still-wanted runs them, too")
    remedies["acted_outside"] = " the steps, as in an undoing, before a discard: submit a job for any missing work"
    remedies["cleaned_up"] = (
        " after a cancel, so a new run would skip steps that were undone: submit a job for the work"
    )
    for name, n in left.items():
        if n:
            output.say(f"{n} {name.replace('_', ' ')}{remedies.get(name, '')}")
    if result.unfired:
        output.say(f"no scheduler has claimed the ticks from {result.unfired} on yet: `rota explain {job}` says why")
    if result.paused and runs:
        output.say(f"the schedule is paused: the runs wait for `rota resume {job}`")
