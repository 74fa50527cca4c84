"""Gathers what the page of a job shows."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

from rota.cli.render.output import brief, cut
from rota.cli.render.rows import failed_part
from rota.cli.render.steps import awaited_signals, end_of, steps_of
from rota.cli.web.batches import batch, children
from rota.cli.web.formats import described, run_id
from rota.cli.web.gaps import gaps
from rota.sched.base.durations import offset_text, seconds_between
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.client.explain.findings import is_sleep
from rota.sched.client.explain.live import expires_first
from rota.sched.client.show import with_steps
from rota.sched.model.steps import SHOWN
lazy from rota.cli.web.connections import Desk, Reader
lazy from rota.sched.store.views import JobView, Row

RUNS = 20
"""A page shows at most this many live runs, as many dead ones, and as many ended ones."""


async def job(desk: Desk, query: Mapping[str, str]) -> dict[str, Any]:
    """A job, or one of its runs: first why it has not run, then everything else.

    With `skip`, the page has the steps and signals that precede that many of the latest ones.
    """
    if not ((skip := query.get("skip") or "0").isdecimal() and len(skip) < 10):
        raise UsageError(f"skip is {skip!r}, not a number: leave it out to see the latest steps and signals")
    target, status, client = query.get("id", "").strip(), await desk.status(), desk.client
    try:
        view, reasons = await client.examine(target, status)
    except NotFound, Refused, UsageError:
        if not (target := await client.search(target) or ""):
            raise
        view, reasons = await client.examine(target, status)
    listed = replace(view, runs=view.runs[:RUNS], dead=view.dead[:RUNS])
    runs = [*listed.runs, *listed.dead, *listed.history]
    if int(skip) or view.earlier:  # only the steps of the listed runs count
        listed = await client.run(with_steps(client.store, listed, int(skip)))
    steps = [[each for each in steps_of(listed, run) if not (int(skip) and "unstored" in each)] for run in runs]
    return {
        "view": view,
        "named": next(iter(await described(client, [view.job] if view.job else runs[:1])), None),
        "reasons": reasons,
        "runs": [(run, timeline(run, own), own) for run, own in zip(runs, steps, strict=True)],
        "most_runs": RUNS,
        "signals": listed.signals,
        "earlier": listed.earlier,
        "skip": int(skip),
        "page_size": SHOWN,
        "states": await _states(client, [*filter(None, [view.clean_up]), *map(run_id, view.parents)]),
        "stream": await _stream(client, runs[0]) if runs else None,
        **_signalling(view),
        "undecided": _undecided(view),
        "batch": await batch(client, view),
        "children": await children(client, listed),
        "gaps": None if "@" in target else await gaps(client, view.job, status),
        "target": target,
        "command": shlex.join(["rota", "show", target]),
    }


async def _states(client: Reader, targets: Sequence[str]) -> dict[str, str]:
    """The states of the jobs and runs to which the page links."""
    found = {}
    for target in targets:
        job_id, _, tick = target.partition("@")
        with suppress(NotFound):  # its history is gone
            found[target] = (await client.run(client.store.show(job_id, tick or None, 1))).state
    return found


async def _stream(client: Reader, run: Row) -> dict[str, Any]:
    """The latest values of a run, each as a short text.

    Each value gets a line, unless they are the pieces of one text, such as the tokens of a language model. Such pieces
    bring their own spaces.
    """
    values, is_part = await client.latest_values(run, STREAMED)
    texts = [cut(value, 1000) if isinstance(value, str) else brief(value, 1000) for value in values]
    pieces = all(isinstance(each, str) for each in values) and any(each != each.strip() for each in values)
    command = shlex.join(["rota", "tail", run_id(run)])
    return {"texts": texts, "lines": not pieces, "is_part": is_part, "command": command}


STREAMED = 500
"""The most values of a stream that a page shows."""
_CLAIMED = "a scheduler took it"


def _signalling(view: JobView) -> dict[str, str]:
    """The run to which the page offers to send a signal, and the signal that it awaits.

    The page offers a signal only if it has exactly one live or dead run, and that run has steps. If there are several
    runs, the user first opens one.
    """
    runs = [*view.runs, *view.dead]
    steps = steps_of(view, runs[0]) if len(runs) == 1 else []
    awaited = awaited_signals(view)
    return {"receiver": run_id(runs[0]) if steps else "", "awaited": next(iter(awaited), "")}


def _undecided(view: JobView) -> list[tuple[Row, Row]]:
    """The tool calls of the live runs that wait for an approval, each with its wait."""
    ticks = {run["scheduled_for"] for run in view.runs}
    waits = (step for step in view.steps if not step["ended_at"] and step["scheduled_for"] in ticks)
    return [(wait, call) for wait in waits for call in wait.get("calls", ()) if call["id"] and not call["verdict"]]


class Moment(NamedTuple):
    """An event in the life of a run."""

    at: str
    text: str
    bad: bool = False
    redriven: bool = False


def timeline(run: Row, steps: Sequence[Row] = ()) -> list[tuple[Moment, str]]:
    """The events of a run in their order, each with the time since the run was due."""
    attempt, owner = run["attempt"], run["owner"]
    slept = any(map(is_sleep, run["errors"] or []))
    # `ctx.sleep` and `ctx.wait_for` move `due_at` to the end of the wait. A step can move `due_at`,
    # too, and a redrive does. The timeline then starts at the scheduled time, which never moves.
    moved = slept or bool(run.get("lineage")) or bool(steps and run["begun_at"] and run["due_at"] > run["begun_at"])
    origin = run["scheduled_for"] if moved else run["due_at"]
    found = [Moment(origin, "scheduled" if moved else "due")]
    if run.get("backfill"):
        found.append(Moment(origin, run["backfill"]))
    if slept:
        found += _wake(run)
    elif run["claimed_at"]:
        found.append(Moment(run["claimed_at"], _CLAIMED))
    if run["begun_at"]:
        where = f" on worker {owner}" if owner else ""
        idle = run.get("state") in {"waiting", "held", "retrying"}
        which = "the latest attempt" if slept or idle or not attempt else f"attempt {attempt}"
        found.append(Moment(run["begun_at"], f"{which} began{where}"))  # a snoozed attempt does not keep its number
    # The store reads its clock twice, so an error can have a later time than the end or retry that it causes.
    failed = ""
    for error in run["errors"] or []:
        if is_sleep(error):
            found.append(Moment(error["at"], f"fell asleep: {error['message']}"))
        elif isinstance(error, dict) and error.get("at"):
            failed, what = error["at"], "" if error.get("interruption") else f"{error.get('type')}: "
            found.append(Moment(failed, f"{failed_part(error)}: {what}{error.get('message')}", bad=True))
    found += _breaks(run, steps)
    if run.get("retry_at") and run.get("state") != "sleeping":
        found.append(_next_attempt(run, failed))
    if end := end_of(run):
        outcome = run.get("outcome", "dead")
        found.append(Moment(end if outcome == "succeeded" else max(end, failed), outcome, bad=outcome == "dead"))
    found.sort(key=lambda each: (each.at, not each.redriven))
    return [(each, _after(seconds_between(origin, each.at))) for each in found]


def _next_attempt(run: Row, failed: str) -> Moment:
    if expires_first(run, run["retry_at"]):
        return Moment(max(run["expires_at"], failed), "it expires before its next attempt")
    return Moment(max(run["retry_at"], failed), "the next attempt starts")


def _breaks(run: Row, steps: Sequence[Row]) -> Iterator[Moment]:
    """The earlier deaths of a run with their redrives, and the begins and ends of its waits."""
    failures = [error["at"] for error in run["errors"] or [] if isinstance(error, dict) and error.get("at")]
    for redrive in run.get("lineage") or []:
        died = max([redrive["died_at"], *(at for at in failures if at < redrive["at"])])
        yield Moment(died, f"dead: {redrive['reason']}", bad=True)
        again = [at for at in (run["due_at"], run["claimed_at"]) if at and died < at]
        yield Moment(min([redrive["at"], *again]), f"redriven by {redrive['by']}", redriven=True)
    for wait in (step for step in steps if step["signals"] is not None):
        yield Moment(wait["begun_at"], f"wait {wait['step_name']!r} began")
        if wait["ended_at"]:
            yield Moment(wait["ended_at"], f"wait {wait['step_name']!r} ended")


def _wake(run: Row) -> list[Moment]:
    """The end of a run's latest sleep. A run that an earlier release has cancelled in its sleep still has its wake-up time."""
    if run.get("state") == "sleeping":
        return [Moment(at, "the wait ends")] if (at := run["retry_at"]) else []
    end, claimed = end_of(run), run["claimed_at"]
    if not claimed or (end and claimed > end):
        return []
    return [*[Moment(run["due_at"], "due again")] * (run["due_at"] <= claimed), Moment(claimed, _CLAIMED)]


def _after(span: float) -> str:
    return "" if abs(span) < 0.0005 else offset_text(span)
