"""The commands that change several stored jobs, one after the other: cancel, pause, resume, trigger, retry."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import asdict
from itertools import chain
from typing import Annotated, Any

import typer
from rota.cli.common import command, still_paused
from rota.cli.options import (
    DRY_RUN,
    OF_LIVE_RUNS,
    REASON,
    count,
    flag,
    given_keywords,
    keywords,
    repeated,
    several,
    text,
)
from rota.sched.base.durations import count_text
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import RunKey, short
lazy from rota.cli.render import output
lazy from rota.sched.client.cancel import total_of
lazy from rota.sched.client.cancel_order import in_cancel_order
lazy from rota.sched.client.client import Client
lazy from rota.sched.client.members import cancelling_families
lazy from rota.sched.model.dead import PORTION
lazy from rota.sched.model.edits import Cancel, Cancelled, PauseResult
lazy from rota.sched.model.filters import RUN_FILTERS
lazy from rota.sched.model.limits.gates import ALL_QUEUES
lazy from rota.sched.model.limits.held_runs import is_paused
lazy from rota.sched.model.names import find_handler
lazy from rota.sched.model.retry_and_policy import positive
lazy from rota.sched.store.common.changes.cancel_many import cancel_idle_named
lazy from rota.sched.store.transaction import transaction

IDS = {"ids": several("ID", "Jobs, by id, name or job key."), **REASON}
PAUSE = {
    **IDS,
    "members": flag(
        "--members", "Include all jobs that the named jobs need or have called, even if others need them, too."
    ),
    "queue": repeated("A whole queue, including jobs that are submitted later. Repeatable.", "QUEUE"),
    "everything": flag("--all", "All queues, including later ones. Pauses of single jobs and queues stay as they are."),
    "handler": text("All current jobs of a handler.", "HANDLER"),
    "tenant": text(
        "All current jobs of a tenant. With --handler, those that have both. With an ID, only that job.", "TENANT"
    ),
}
_STILL_RUNNING = "{} still running (--running stops them), and no further attempt begins"


def _each(targets: Iterable[str], do: Callable[[str], tuple[dict[str, Any], str]]) -> None:
    """Changes each target, and prints the result. Exits with code 1 if a change was rejected.

    do: changes one target, and returns the result as JSON and as text.
    """
    refused = False
    for target in targets:
        try:
            row, done = do(target)
        except Refused as error:
            refused = True
            output.report({"id": target, "error": str(error)}, str(error), write=output.complain)
        else:
            output.report({**row, "id": target}, f"{target}: {done}")
    if refused:
        raise typer.Exit(1)


@command(
    "rota cancel nightly-refresh",
    "rota cancel payroll --future-only",
    "rota cancel invoice-7 --running --reason 'wrong customer'",
    "rota cancel report-7 --members",
    "rota cancel --handler send_invoice --arg customer_id=7 --dry-run",
    options={
        "ids": several(
            "ID", "Jobs, by id, name or job key, or runs as JOB@TIME. - reads them from stdin, one on each line."
        ),
        **REASON,
        "future_only": flag("--future-only", "End schedules, and let their current runs go on."),
        "running": flag("--running", "Also ask running attempts to stop."),
        "members": flag(
            "--members", "Cancel all jobs that the named jobs need or have called, even if others need them, too."
        ),
        **OF_LIVE_RUNS,
        "state": text(
            "Only jobs that are scheduled or paused, or runs that are waiting, running, retrying, sleeping or held. "
            "With --order-key, waiting also selects the jobs that wait in that line.",
            "STATE",
        ),
        "everything": flag("--all", "Select all jobs and live runs, instead of ids or filters."),
        "schedules": flag("--schedules", "Also end the schedules that match the filters or --all."),
        "limit": count("Cancel at most this many jobs and runs. Default: all that match."),
        **DRY_RUN,
    },
)
def cancel(ids: list[str] | None, client: Client, **which: Any) -> None:
    """Cancel jobs or single runs.

    Name them, or select them with filters. Filters end no schedule, unless you give --schedules. Runs that wait, retry, sleep or
    are held end at once, with their own members and children. A running attempt continues unless you give --running, but no further one begins.
    A cancel undoes nothing: a handler with steps is not resumed, so a saga cannot undo what it has done.

    With --future-only, a schedule gets no further ticks, and its current runs go on, with their retries, sleeps and children. The runs
    of a paused schedule stay paused until you resume them.
    """
    which = keywords(which)
    if not ids:
        _cancel_matches(client, which)
        return

    taken, families = set[str](), {}
    ids = client._do(in_cancel_order(client.store, ids)) if len(ids) > 1 else ids  # noqa: SLF001 - a plan without a method
    given = {name for name, value in which.items() if value is not None and (value is not False or name in RUN_FILTERS)}
    change, idle = Cancel(client.name, which["reason"], running=which["running"]), dict[str, Cancelled]()
    if len(ids) > 1 and given - {"reason", "running"} == {"members"}:  # neither a dry run, nor filters to reject
        families = client._do(cancelling_families(client.store, ids, change))  # noqa: SLF001 - a plan without a method

    def one(target: str) -> tuple[dict[str, Any], str]:
        done = total_of(families.pop(target)) if target in families else idle.pop(target, None)
        done = done or client.cancel(target, **which)
        taken.update(done.targets, done.children, done.members)
        if done.nothing and taken and client.get(target).id in taken:
            return done.to_json(), "cancelled as a member of another named job"
        if done.nothing and which["future_only"]:
            raise Refused(f"{target}: no schedule to end, it has already ended or runs once: see `rota show`")
        if done.nothing:
            raise Refused(f"{target}: nothing to cancel, it has already ended: see `rota show`")
        row, words = done.to_json(), ", ".join([*_cancelled(done), *_children(done)])
        if which["dry_run"]:
            return row | {"dry_run": True}, f"{words} (dry run: nothing has changed)"
        return row, words + (still_paused(client, target) if done.remaining else "")

    _each(_in_batches(client, ids, change, idle) if len(ids) > 1 and given <= {"reason", "running"} else ids, one)


def _in_batches(client: Client, ids: list[str], change: Cancel, idle: dict[str, Cancelled]) -> Iterator[str]:
    """Yields the ids in their order. Cancels the idle jobs and runs among them in batches, and puts their results into `idle`."""
    at, size = 0, PORTION
    while at < len(ids):
        idle |= (done := client.run(cancel_idle_named(client.store, ids[at : at + size], change)))
        taken = min(len(done) + 1, size)  # includes the first id that was not idle
        yield from ids[at : at + taken]
        at, size = at + taken, min(2 * len(done) + 1, PORTION)


def _children(done: Cancelled) -> Iterator[str]:
    for ids, words in ((done.children, ("child", "children")), (done.members, ("member", "members"))):
        if ids:
            yield f"{count_text(len(ids), *words)} cancelled: {' '.join(ids[:10])}{' ...' * (len(ids) > 10)}"


def _cancel_matches(client: Client, which: dict[str, Any]) -> None:
    """Cancels what the filters select. Scripts get a line for each job or run, and people get the counts."""
    verb = "would be cancelled" if which["dry_run"] else "cancelled"

    def batch(done: Cancelled) -> None:
        for target in done.targets:
            output.report({"id": target, "done": verb})

    done = client.cancel(progress=batch, **which)
    runs = sum("@" in target for target in done.targets)
    lines = [f"{count_text(len(done.targets) - runs, 'job')} and {count_text(runs, 'single run')} {verb}"]
    lines += _children(done)
    if done.running > done.asked and not which["running"]:
        lines.append(_STILL_RUNNING.format(done.running - done.asked))
    lines += _remaining(done)
    if done.more:
        lines.append("more of them match: repeat the command, or give a higher --limit")
    counts = {"cancelled": len(done.targets), "more": done.more, "dry_run": which["dry_run"]}
    output.report({**done.to_json(), **counts, "left_in_line": done.left_in_line}, *lines)


def _cancelled(done: Cancelled) -> Iterator[str]:
    if len(done.targets) > 1:
        yield f"{len(done.targets):,} jobs cancelled"
    elif done.job:
        yield "job ended"
    if done.runs:
        yield f"{count_text(done.runs, 'run')} ended"
    if done.asked:
        yield f"{count_text(done.asked, 'running run is', 'running runs are')} stopping"
    elif done.running:
        yield _STILL_RUNNING.format(done.running)
    yield from _remaining(done)


def _remaining(done: Cancelled) -> list[str]:
    return [f"{count_text(done.remaining, 'current run')} not cancelled"] if done.remaining else []


@command(
    "rota pause nightly-refresh --reason 'wrong customer'",
    "rota pause report-7 --members",
    "rota pause --queue mail --reason 'SMTP is down'",
    "rota pause --all --for 2h --except alerts",
    options={
        **PAUSE,
        "span": text("With --all: the length of the pause. Default: until `rota resume --all`.", "D", "--for"),
        "spared": Annotated[
            list[str] | None,
            typer.Option("--except", metavar="QUEUE", help="With --all: a queue that goes on. Repeatable."),
        ],
    },
)
def pause(client: Client, span: str | None, spared: list[str] | None, **which: Any) -> None:
    """Pause jobs, a queue, or all queues.

    A job's own members and children are paused with it.
    No attempt starts until you resume them, even if its message is already in the broker. Running attempts continue. A
    later trigger ignores the pause of a job. So does a later redrive, unless the run was backfilled.
    """
    if _means_all(which):
        _pause_all(client, span, spared or [], which["reason"])
    elif span is not None or spared:
        raise UsageError(
            "--for and --except need --all. To pause one queue for a time, use `rota limits pause queue:NAME`"
        )
    else:
        _pause_or_resume("pause", client, **which)


@command("rota resume nightly-refresh", "rota resume --queue mail", "rota resume --all", options=PAUSE)
def resume(client: Client, **which: Any) -> None:
    """Resume jobs or a queue, or end the pause of all queues.

    The misfire policy of each schedule decides which of the missed ticks run. Late jobs that run once are due now. The members and
    children that were paused with a job are resumed with it. For a parent that was paused with --members, give --members again.
    """
    if not _means_all(which):
        _pause_or_resume("resume", client, **which)
        return
    was_paused = bool(_pause_of_all(client))
    client.resume_all(reason=which["reason"])
    words = "resumed" if was_paused else "there was no `rota pause --all` to end"
    output.report({"id": "all queues", "paused": False, "changed": was_paused}, f"all queues: {words}")


def _means_all(which: dict[str, Any]) -> bool:
    """Takes --all out of the options. Raises UsageError if they select something else, too."""
    everything: bool = which.pop("everything")
    if everything and any(value not in (None, False, []) for name, value in which.items() if name != "reason"):
        raise UsageError("--all stands for all queues: leave out ids, --members, --queue, --handler and --tenant")
    return everything


def _pause_of_all(client: Client) -> dict[str, Any]:
    return next(({**row} for row in client.limits() if row["name"] == ALL_QUEUES), {})


def _pause_all(client: Client, span: str | None, spared: list[str], reason: str | None) -> None:
    client.pause_all(positive(span, "--for"), except_queues=spared, reason=reason)
    row = _pause_of_all(client)
    until = f"{output.when(row['paused_until'])} UTC" if row.get("paused_until") else "`rota resume --all`"
    words = f"{row['rules']}: paused until {until}" if row else "all queues: the pause has already ended"
    output.report({"id": "all queues", "paused": bool(row), "until": row.get("paused_until"), "except": spared}, words)
    for queue in sorted({*spared} - {each["name"] for each in client.status().queues}) if spared else ():
        output.complain(f"there is no queue {queue!r} so far: check its spelling. `rota status` lists the queues")


def _pause_or_resume(
    verb: str, client: Client, ids: list[str] | None, queue: list[str] | None, reason: str | None, **which: Any
) -> None:
    members = which.pop("members")
    filters = given_keywords(which)
    if sum(bool(each) for each in (ids, queue, filters)) != 1:
        raise UsageError("give ids, or --queue, or --handler or --tenant, or --all")
    if members and not ids:
        raise UsageError(f"--members is for jobs that you name: give their ids, as in `rota {verb} JOB --members`")
    pausing = verb == "pause"
    job, whole = (client.pause, client.pause_queue) if pausing else (client.resume, client.resume_queue)
    if queue:
        named = {f"queue {name}": name for name in queue}
        _each(named, lambda target: _pause_result(whole(named[target], reason=reason)))
        return

    def one(target: str) -> tuple[dict[str, Any], str]:
        try:
            done = job(target, members=members, reason=reason)
            row, words = _pause_result(done)
            words += still_paused(client, done.id) if ids and not pausing else ""
            return row, words + _of_members(client, done, verb)
        except NotFound:
            if ids:
                raise
            return asdict(PauseResult(target, paused=False, changed=False)), "has ended meanwhile"

    _each(ids or _jobs_of(client, filters, verb), one)


def _of_members(client: Client, done: PauseResult, verb: str) -> str:
    """Says what has happened to the members of a job, or that they were left alone."""
    if done.members is not None:
        return f"; {count_text(done.members, 'member')} {verb}d"
    remedy = f"`rota {verb} {done.id} --members` {verb}s them"
    view = client.get(done.id)
    groups = [each for each in (view.needs, *(step.get("children") for step in view.steps)) if each]
    if done.paused:
        waits = done.waits or any(each["open"] for each in groups)
        return f"; its members go on, unless they are paused themselves: {remedy}" if waits else ""
    paused = sum(each["states"].get("paused", 0) for each in groups)
    stopped = [its for each in groups for its in map(client.get, each["open"]) if its.state == "paused"]
    if closed := next((its for its in stopped if its.job and its.job["queue_paused"]), None):
        return f"; member {short(closed.id)} is in a paused queue"
    if stopped and not paused:
        return f"; a member stays paused: {remedy}"  # the counts show a paused run in its own state, such as asleep
    return f"; {count_text(paused, 'member stays', 'members stay')} paused: {remedy}" if paused else ""


def _jobs_of(client: Client, which: dict[str, Any], verb: str) -> Iterator[str]:
    """Yields the ids of the selected jobs that can be paused or resumed.

    It reads jobs before runs, so it does not miss a job that a scheduler turns into a run in between.
    """
    if "handler" in which:
        _check_handler(client, which["handler"])
    seen: set[str] = set()
    resuming = verb == "resume"
    jobs = (row["id"] for row in client.jobs(**which) if row["paused"] == resuming)
    runs = (row["job_id"] for row in client.runs(**which) if (is_paused(row) or bool(row.get("paused_by"))) == resuming)
    for job_id in chain(jobs, runs):
        if job_id not in seen:
            seen.add(job_id)
            yield job_id
    if not seen:
        output.say(f"{' with '.join(f'{name} {value}' for name, value in which.items())} has no job to {verb}")


def _check_handler(client: Client, handler: str) -> None:
    """Raises Refused if several apps have the handler, and NotFound if no job, run or worker is known to have it."""
    try:
        find_handler(handler, client.run(client.store.handlers()))
    except NotFound:
        if not (any(client.jobs(handler=handler, limit=1)) or any(client.runs(handler=handler, limit=1))):
            raise


def _pause_result(done: PauseResult) -> tuple[dict[str, Any], str]:
    text = "paused" if done.paused else "resumed" if done.changed else "was not paused"
    if done.paused and not (done.changed or done.at):
        text = "has started or ended"
    elif done.paused and not done.changed:
        text = f"was already {output.paused_text(done.by, done.at, done.reason)}"
    return asdict(done), f"{text}; its current attempt continues, and no further one begins" if done.continues else text


@command("rota trigger nightly-refresh --reason 'requested by phone'", options=IDS)
def trigger(ids: list[str] | None, client: Client, reason: str | None) -> None:
    """Start an extra run of schedules now.

    This also works while a schedule is paused. The schedules themselves do not change. While a schedule has a live run, Rota
    refuses the trigger unless its overlap policy is allow. The run still waits for its limits, and for a paused queue.
    """
    if not ids:
        raise UsageError("give the ids or names of schedules")

    def one(target: str) -> tuple[dict[str, Any], str]:
        done = client.trigger(target, reason=reason)
        paused = ", although it is paused" if done.paused else ""
        words = f"runs {_start_of_extra_run(client, done.key)}{paused}, as {output.run_id(*done.key)}"
        return {"run": str(done.key), "paused": done.paused}, words

    _each(ids, one)


def _start_of_extra_run(client: Client, key: RunKey) -> str:
    view = client.get(key.job_id)
    if (job := view.job) is None:  # the schedule has just ended
        return "as soon as it can"
    if job["queue_paused"]:
        return f"once queue {job['queue']} is resumed"
    # No scheduler may have checked the limits yet, so this names all that apply.
    known = client.run(transaction(reads=True)(client.store.known_limits)())
    names = sorted(name for name, limit in known.items() if limit.covers(job["queue"], job["handler"], job["tenant"]))
    return f"as soon as limit {' and limit '.join(names)} {'allow' if names[1:] else 'allows'} it" if names else "now"


@command(
    "rota retry invoice-7",
    "rota retry nightly-refresh@2026-11-30T02:00:00.000000Z",
    options={"runs": several("RUN", "Runs as JOB@TIME. A job stands for all its retrying runs.")},
)
def retry(runs: list[str] | None, client: Client) -> None:
    """Start retrying or snoozed runs now.

    This does not use up an extra attempt. They still wait for their limits, and for the end of a pause.
    """
    if not runs:
        raise UsageError("give runs or their jobs: `rota runs --state retrying` lists them")
    paused = {queue["name"] for queue in client.status().queues if queue["paused"]}

    def one(target: str) -> tuple[dict[str, Any], str]:
        keys = client.retry(target)
        closed = sorted(paused & {run["queue"] for run in client.get(target).runs}) if paused else []
        text = f"{count_text(len(keys), 'run is', 'runs are')} due now"
        text += f", but queue {closed[0]} is paused" if closed else ""
        return {"runs": list(map(str, keys))}, text + still_paused(client, str(keys[0]))

    _each(runs, one)
