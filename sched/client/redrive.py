"""Redrives and discards dead runs, for clients, the command line and AMQP. Both are plans (`sched/client/plans.py`).

They process dead runs in batches, the oldest death first, with one transaction for each batch. After an interruption,
repeating the request does the rest.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Unpack

from rota.sched.base.arguments import check_callback, check_count, check_flags, check_text, quoted
from rota.sched.base.durations import rfc3339, utc
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.base.ids import RunKey, check_target, split_run
from rota.sched.base.shell import argument
from rota.sched.client.lists import by_task_name
from rota.sched.client.members import dead_below
from rota.sched.client.plans import Plan, named
from rota.sched.client.show import naming
from rota.sched.model import request as requests
from rota.sched.model.dead import LEAST_PORTION, PORTION, DeadFilter, DeadResult, Earlier, Redrive
from rota.sched.model.edits import check_new_args
from rota.sched.model.filters import RUN_FILTERS, Which, checked
from rota.sched.model.steps import check_name
from rota.sched.store.common.redrive_rules import with_refusals
from rota.sched.store.transaction import Transaction, transaction
from rota.sched.store.views import Filter, Page, Row
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.store.protocol import Store

type Progress = Callable[[DeadResult, int], object]
"""Called after each batch with its result and the total number of dead runs to read. An exception stops the redrive."""

PAUSE = 0.05
"""The longest pause between two batches of a redrive with a rate, in seconds. It leaves room for other work in the store."""
SLOWEST, FASTEST = 0.00001, 1_000_000
"""The limits of a rate, in runs per second."""


def dead_filter(runs: Sequence[str | RunKey], *, everything: bool = False, **which: Unpack[Which]) -> DeadFilter:
    """Returns the filter for a request. Raises UsageError if the request selects no runs, or has both runs and filters."""
    check_flags(everything=everything)
    given = checked(which, [*RUN_FILTERS, "limit", "max_redrives"])
    described = everything or bool(given)
    if not runs and not described:
        raise UsageError(
            "no dead runs selected: name them (JOB@SCHEDULED_FOR), give queue, handler, tenant, error, since or until, or select all"
        )
    if runs and described:
        raise UsageError("runs cannot be combined with filters: give either the runs or filters")
    for name, least in (("limit", 1), ("max_redrives", 0)):
        if (value := which.get(name)) is not None:
            check_count(value, name, least)
            given[name] = value
    return DeadFilter(list(map(_key, runs)), **given)


def selecting(
    store: Store,
    given: Sequence[str | RunKey | JobRef],
    which: Which,
    *,
    everything: bool,
    members_of: str | JobRef | None = None,
) -> Plan[DeadFilter | None]:
    """Returns the filter for a client's request.

    `members_of` selects the dead jobs that this job waits for, and the result is None if there are none. Raises the
    same errors as `dead_filter`, except that `until` may be combined with the names of jobs.
    """
    if members_of is not None:
        if given or everything or any(value is not None for value in which.values()):
            raise UsageError(
                "members_of (--members-of) selects all dead members of a job: leave out runs, filters and limits"
            )
        check_target(named(members_of))
        runs = []
        for job in (yield from dead_below(store, named(members_of))):
            page: Page = yield store.find("dead", Filter(job=job, limit=None))
            runs += [RunKey(row["job_id"], row["scheduled_for"]) for row in page.rows]
        return replace(dead_filter(runs), members=True) if runs else None
    names: list[str | RunKey] = [named(name) for name in given]
    until = which.get("until")
    if until is not None and names and (yield from _only_jobs(store, names)):
        until, which = utc(until, "until"), {**which, "until": None}
    else:
        until = None
    chosen = dead_filter((yield from named_runs(store, names, until)), everything=everything, **which)
    return (yield from by_task_name(store, chosen))


def judging(store: Store, runs: Sequence[Row]) -> Plan[list[Row]]:
    """Adds `refusal` to each dead run: the reason why a redrive would fail now, or None (see `with_refusals`)."""
    if not runs:
        return []
    judged: list[Row] = yield transaction(reads=True)(with_refusals)(store, runs)
    return judged


def _only_jobs(store: Store, names: Sequence[str | RunKey]) -> Plan[bool]:
    for name in names:
        if isinstance(name, RunKey) or (yield from naming(store, name))[1]:
            return False
    return True


def named_runs(store: Store, names: Sequence[str | RunKey], until: datetime | None = None) -> Plan[list[RunKey]]:
    """Returns the named runs. The name of a job stands for all its runs that are dead, and have died by `until`."""
    runs: list[RunKey] = []
    for name in names:
        job, tick = name if isinstance(name, RunKey) else (yield from naming(store, name))
        if tick is not None:
            runs.append(RunKey(job, tick))
            continue
        page: Page = yield store.find("dead", Filter(job=job, until=until, limit=PORTION + 1))
        if not page.rows:
            when = "" if until is None else f" from before {rfc3339(until)}"
            raise NotFound(
                f"job {job!r} has no dead runs{when}: `rota explain {argument(job)}` says what happened to it"
            )
        if len(page.rows) > PORTION:
            raise UsageError(
                f"job {job!r} has more than {PORTION} dead runs: select them with filters, such as --handler"
            )
        runs += [RunKey(row["job_id"], row["scheduled_for"]) for row in page.rows]
    return runs


def _key(run: str | RunKey) -> RunKey:
    job, tick = run if isinstance(run, RunKey) else split_run(run)
    if tick is None:
        raise UsageError(f"{job!r} is a job, not a run: write JOB@SCHEDULED_FOR, as `rota dead` prints it")
    return RunKey(job, tick)


def how_to_redrive(  # noqa: PLR0913 - the fields of the request
    by: str,
    args: Mapping[str, Any] | None,
    per_second: float | None,
    some: Mapping[str, Any] | None = None,
    from_step: str | None = None,
    *,
    still_wanted: bool = False,
) -> Redrive:
    """Returns the options of a redrive. Raises UsageError for invalid arguments, or a rate out of range."""
    if per_second is not None and (type(per_second) not in {int, float} or not SLOWEST <= per_second <= FASTEST):
        raise UsageError(
            f"per_second is {quoted(per_second)}: give a rate from {SLOWEST:f} to {FASTEST} runs per second"
        )
    check_new_args(args, some, "set_arg")
    check_flags(still_wanted=still_wanted)
    return Redrive(
        by,
        None if args is None else requests.args_text(args),
        per_second,
        requests.args_text(some) if some else None,
        from_step=None if from_step is None else check_name(from_step, "from_step"),
        still_wanted=still_wanted,
    )


def redriving(
    store: Store, which: DeadFilter | None, how: Redrive, *, progress: Progress | None = None, dry_run: bool = False
) -> Plan[DeadResult]:
    """Runs dead runs again. Raises UsageError if no handler accepts the new arguments."""
    if which is None:
        return DeadResult()
    if rate := how.per_second:
        which = replace(which, portion=max(LEAST_PORTION, min(PORTION, round(rate * PAUSE))))
    return (yield from _walk(lambda portion: store.redrive(portion, how), which, progress, rate, dry_run=dry_run))


def discarding(  # noqa: PLR0913 - the fields of the request
    store: Store, which: DeadFilter | None, by: str, reason: str | None, *, progress: Progress | None, dry_run: bool
) -> Plan[DeadResult]:
    """Moves dead runs to history. If a run was redriven and is alive again, the live run is not affected."""
    check_text("" if reason is None else reason, "reason", requests.REASON_LIMIT)
    if which is None:
        return DeadResult()
    why = f"discarded by {by}: {reason}" if reason else f"discarded by {by}"
    return (yield from _walk(lambda portion: store.discard(portion, why), which, progress, dry_run=dry_run))


def _walk(
    take: Callable[[DeadFilter], Transaction[DeadResult]],
    which: DeadFilter,
    progress: Progress | None,
    rate: float | None = None,
    *,
    dry_run: bool,
) -> Plan[DeadResult]:
    """Processes one batch after the other, until the end, the limit, or an exception of `progress`."""
    check_flags(dry_run=dry_run)
    check_callback(progress, "progress")
    result, earlier = DeadResult(), Earlier()
    rest: DeadFilter | None = (which := replace(which, earlier=earlier))
    while rest is not None:
        portion = take(rest)
        batch: DeadResult = yield replace(portion, dry=True) if dry_run else portion
        batch.runs = [key for key in batch.runs if key not in earlier.runs]  # a user's own store may ignore `earlier`
        batch.children = [key for key in batch.children if key not in earlier.taken]
        batch.discarded = [key for key in batch.discarded if key not in earlier.taken]
        earlier.add(batch)
        _unrefuse(batch, earlier.taken.intersection(batch.left))
        _unrefuse(result, [*batch.runs, *batch.children, *batch.discarded])
        result.duplicate |= batch.duplicate and rest is which
        rest, result.total = batch.rest, result.total or batch.total
        result.runs += batch.runs
        result.left |= batch.left
        result.kinds |= batch.kinds
        result.children += batch.children
        result.discarded += batch.discarded
        result.more = result.more or batch.more
        result.misfits |= batch.misfits
        result.dropped |= batch.dropped
        if progress is not None:
            progress(batch, result.total)
        if rest is not None and rate:
            yield min(PAUSE, len(batch) / rate / 2, PAUSE * len(batch) / LEAST_PORTION)
    result.children = [key for key in result.children if key not in earlier.runs]
    if result.more:  # their parents may be beyond the limit, and then take them along in a later request
        _unrefuse(result, [key for key, kind in result.kinds.items() if kind == "with_parent"])
    if result.misfits and not result.runs and result.misfits.issuperset(result.left.values()):
        raise UsageError("; ".join(sorted(result.misfits)))
    return result


def _unrefuse(result: DeadResult, keys: Iterable[RunKey]) -> None:
    for key in keys:
        result.left.pop(key, None)
        result.kinds.pop(key, None)
