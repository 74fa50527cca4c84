"""`rota redrive` runs dead runs again, and `rota discard` gives them up."""

import json
import signal
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Self

import typer
from rota.cli.common import command
from rota.cli.options import (
    DRY_RUN,
    MAY_BE_EMPTY,
    NEW_ARG,
    OF_RUNS,
    RATE,
    count,
    exact,
    flag,
    is_text,
    json_args,
    keywords,
    new_values,
    several,
    text,
)
from rota.sched.base.durations import count_text
from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.base.masks import refuse_masks
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.dead import DeadResult
lazy from rota.sched.model.filters import split_pairs

WHICH = {
    "runs": several(
        "RUN",
        "Dead runs, as `rota dead` prints them: JOB@TIME. A job stands for all its dead runs, if it has at most 500.",
    ),
    "members_of": text("Select the dead members of this job at all depths, instead of runs or filters.", "ID"),
    **OF_RUNS,
    "everything": flag("--all", "Select all dead runs, instead of runs or filters."),
    "limit": count("Process at most this many runs. Default: all that match."),
    "max_redrives": count("Skip runs with this many redrives or more.", least=0),
    **DRY_RUN,
}

_UNSPACED = ": each is due with its parent. To let the rate space the children, redrive them before their parents"
_OWN_RATE = ". The rates of two commands add up, so first wait until these runs have started"

FEW_REASONS = 3
FEW_JOBS = 100
"""For a selection of more jobs, one pass through all dead runs replaces a request for each job."""


@command(
    "rota redrive nightly-refresh@2026-11-30T02:00:00.000000Z",
    "rota redrive invoice-7",
    "rota redrive refund-7 --from-step pay",
    "rota redrive --members-of report-7",
    "rota redrive --handler send_invoice --error timeout --since 2h --rate 10/s",
    "rota redrive --all --max-redrives 3 --dry-run",
    options={
        **WHICH,
        **RATE,
        "args": text("Replace all arguments of the runs with this JSON object.", "JSON", callback=json_args),
        "set_arg": NEW_ARG,
        "from_step": text(
            "Repeat this step and those that began after its end. Default: keep all finished steps.", "NAME"
        ),
        "still_wanted": flag(
            "--still-wanted",
            "Also redrive the runs that Rota refuses because they may do work twice, or work that was undone.",
        ),
    },
)
def redrive(
    runs: list[str] | None,
    client: Client,
    rate: float | None,
    args: dict[str, Any] | None,
    *,
    still_wanted: bool,
    **which: Any,
) -> None:
    """Run dead runs again.

    Name the runs, or select them with filters. The runs get a fresh set of attempts, and keep their recorded errors.
    """
    pairs = split_pairs(which.pop("set_arg") or (), "--set-arg")
    from_step, which = which.pop("from_step"), keywords(which)
    some = None
    if pairs or args:
        args, some = _read_for(client, _selected(client, runs or [], which), args, pairs)
    which |= {"args": args, "set_arg": some, "per_second": rate, "from_step": from_step, "still_wanted": still_wanted}
    _carry_out(client.redrive, "redriven", runs or [], **which)


@command(
    "rota discard --queue mail --until 7d --reason 'too late' --dry-run",
    options={**WHICH, "reason": Annotated[text("The reason, for the runs' history.", "TEXT"), MAY_BE_EMPTY]},
)
def discard(runs: list[str] | None, client: Client, **which: Any) -> None:
    """Discard dead runs.

    Name the runs, or select them with filters. They move to history, with your name and the reason.
    """
    _carry_out(client.discard, "discarded", runs or [], **keywords(which))


def _selected(client: Client, runs: Sequence[str], which: dict[str, Any]) -> Iterator[Any]:
    """The runs that a redrive may take. With --limit, it skips those that it cannot redrive, so all that match count.

    It reads those of a few jobs one by one, and otherwise goes through all dead runs.
    """
    which = {**which, "dry_run": True, "limit": None}
    keys = set(client.discard(*runs, **which).runs)
    jobs = {key.job_id for key in keys}
    for some in (client.dead(job=job) for job in jobs) if len(jobs) <= FEW_JOBS else [client.dead()]:
        yield from (run for run in some if (run["job_id"], run["scheduled_for"]) in keys)


def _read_for(client: Client, runs: Iterable[Any], args: dict[str, Any] | None, pairs: dict[str, str]) -> Any:
    """Reads --args and --set-arg. Their meaning depends on a run's handler and arguments, and has to be the same for all."""
    known, readings = client.run(client.store.handlers()), {}
    kinds, typed = set[tuple[Any, frozenset[str]]](), {**(args or {}), **new_values(pairs, {})}
    for run in runs:
        refuse_masks(typed, run["args"])
        kinds.add((run["handler"], frozenset(name for name in pairs if is_text(run["args"].get(name)))))
    for handler, texts in kinds or {(None, frozenset())}:
        some = new_values(pairs, dict.fromkeys(texts, ""))
        reading = [exact(each, handler, known) for each in (args, some or None)]
        readings[json.dumps({**(reading[0] or {}), **(reading[1] or {})})] = reading
    if len(readings) > 1:
        both = " for some runs, and ".join(sorted(readings)[:2])
        raise UsageError(f"the new arguments would be {both} for others: redrive each kind of run by itself")
    return reading


def _carry_out(request: Callable[..., DeadResult], verb: str, runs: Sequence[str], **which: Any) -> None:
    again = "repeat the command without these runs" if runs else "the same command continues with the rest"
    with _Report(verb, bool(runs), which["dry_run"], again, which.get("per_second")) as report:
        if which.get("members_of") is not None:
            report.named = report.each = True
        done = request(*runs, progress=report.portion, **which)
        report.named = report.named and bool(done.runs or done.left)
        report.end(done)


def _say_refusals(refusals: Sequence[tuple[str | None, str]]) -> None:
    """Counts the runs by reason. A reason may name a job, so it prints only the first few of each kind."""
    for kind in dict.fromkeys(kind for kind, _ in refusals):
        counts = [*Counter(why for its, why in refusals if its == kind).items()]
        for why, n in counts[:FEW_REASONS]:
            output.say(f"{n} {why}" if kind == "elsewhere" else f"{n} still dead: {why}")
        if more := sum(n for _, n in counts[FEW_REASONS:]):
            output.say(f"{more} more still dead for such a reason: --json lists each run")


@dataclass
class _Report:
    """Prints the results. As a context manager, it also handles Ctrl-C.

    If the user `named` runs, or for scripts, it prints a line for each run. Otherwise it prints only counts.
    """

    verb: str
    named: bool
    dry_run: bool
    again: str = ""
    rate: float | None = None
    taken: int = 0
    interrupted: bool = False

    def __post_init__(self) -> None:
        self.bar, self.so_far = output.Progress("dead runs"), DeadResult()
        self.wait = _OWN_RATE if self.rate and not self.dry_run else ""
        self.each = self.named or output.scripted.get()
        self.done = f"would be {self.verb}" if self.dry_run else self.verb

    def __enter__(self) -> Self:
        self.before = signal.signal(signal.SIGINT, self._interrupt)
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        signal.signal(signal.SIGINT, self.before)
        self.bar.close()
        if isinstance(error, KeyboardInterrupt) or (isinstance(error, Unreachable) and self.taken):
            below = self._below(self.so_far)
            if output.scripted.get():
                output.emit({self.verb: self.taken, **below, "interrupted": True})
            output.complain(f"interrupted: {self.taken} {self.done}; {self.again}{self.wait}")

    def _interrupt(self, *_: object) -> None:
        if self.interrupted:
            raise KeyboardInterrupt
        self.interrupted = True
        output.complain("stopping after the current batch; press Ctrl-C again to stop now")

    def portion(self, batch: DeadResult, total: int) -> None:
        """Prints the runs of a batch, or updates the progress bar. `total` counts the dead runs of all batches."""
        self.taken += len(batch.runs)
        self.so_far.children += batch.children
        self.so_far.discarded += batch.discarded
        if self.each:
            for key in batch.runs:
                output.report({**key._asdict(), "done": self.done}, f"{output.run_id(*key)} {self.done}")
        else:
            self.bar.advance(batch.read, total)
        if self.interrupted:
            raise KeyboardInterrupt

    def _below(self, result: DeadResult) -> dict[str, int]:
        """Says what has happened to the dead children of the runs. Returns their counts for scripts."""
        below = {"children": len(result.children), "discarded_children": len(result.discarded)}
        if n := below["children"]:
            output.complain(
                f"{count_text(n, 'more dead child goes', 'more dead children go')} with these runs{_UNSPACED if self.rate else ''}"
            )
        if n := below["discarded_children"]:
            done = "would be discarded" if self.dry_run else "discarded"
            output.complain(
                f"{count_text(n, 'dead child', 'dead children')} {done} with calls that are repeated or have failed"
            )
        return {name: n for name, n in below.items() if n}

    def end(self, result: DeadResult) -> None:
        """Prints the runs that are still dead, and the counts. Exits with code 1 if a named run is still dead."""
        left = sorted(result.left.items(), key=lambda each: result.kinds.get(each[0]) == "with_parent")  # causes first
        for key, why in left if self.each else ():
            row = {**key._asdict(), "error": why, "kind": result.kinds.get(key)}
            output.report(row, f"{output.run_id(*key)}: {why}", write=output.complain)
        below, rate = self._below(result), self.rate
        if output.scripted.get():
            kinds = Counter(map(result.kinds.get, result.left))
            alone, elsewhere = kinds.pop("spared", 0), kinds.pop("elsewhere", 0)
            counts = {"refused": kinds.total(), "left_alone": alone, "elsewhere": elsewhere, "more": result.more}
            output.emit({self.verb: len(result), **counts, **below, "dry_run": self.dry_run})
        elif not self.named:
            last = f", the last one in {output.duration((len(result) - 1) / rate)}" if rate and len(result) > 1 else ""
            output.say(f"{len(result) or 'no'} {'run' if len(result) == 1 else 'runs'} {self.done}{last}")
            _say_refusals([(result.kinds.get(key), why) for key, why in left])
            if result.more:
                output.say(f"more dead runs match: repeat the command, or give a higher --limit{self.wait}")
        if self.named and result.left:
            raise typer.Exit(1)
