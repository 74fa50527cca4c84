"""Runs the jobs of each order key one at a time (`sched/model/order.py`).

Every store uses this, and provides the statements.

The jobs of a key wait in a line, in which each has a `LineEntry` with its position. Only the first job of a line is
due. When a line changes, the store notes that for the schedulers in the table `order_note`.

Each store does two things in its own statements. It removes the entry of a job that ends, and before a scheduler takes
due jobs, it makes the first job of each noted line due. The sweep repairs the lines that these statements have missed.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from rota.sched.base.errors import Refused
from rota.sched.model.job import NewJob
from rota.sched.model.order import COUNTED, GAP, LISTED, Head, LineEntry, jobs_between, stuck
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Row

SWEPT = 2000
"""The most lines that one sweep checks. The next sweep continues after them."""
ROUNDS = 50
"""The most entries that one sweep removes from a line."""
_END = 2**63 - 1


# Submits.


def reserve_places(store: Store, jobs: Sequence[NewJob]) -> Queries[list[LineEntry]]:
    """Locks the lines of new jobs until the commit, and returns the jobs' entries.

    If a job turns out to be a duplicate, its position stays unused.
    """
    ordered = [job for job in _members_first(jobs) if job.order_key is not None]
    entries = yield from _at_the_end(
        store, [LineEntry(job.id, str(job.order_key), 0, job.release_on_dead) for job in ordered]
    )
    continued = [job.continues for job in ordered if job.continues]
    running = {entry.job_id: entry for entry in (yield from store.line_entries_of(continued))} if continued else {}
    return [
        before._replace(job_id=job.id, position=before.position + 1, died=False)
        if (before := running.get(job.continues or ""))
        else entry
        for job, entry in zip(ordered, entries, strict=True)
    ]


def _at_the_end(store: Store, entries: Sequence[LineEntry]) -> Queries[list[LineEntry]]:
    left = Counter(entry.order_key for entry in entries)
    last = yield from store.lock_lines({key: number * GAP for key, number in left.items()})
    found = []
    for entry in entries:
        left[entry.order_key] -= 1
        found.append(entry._replace(position=last[entry.order_key] - left[entry.order_key] * GAP))
    return found


def _members_first(jobs: Sequence[NewJob]) -> list[NewJob]:
    """The jobs in the order of their submit, each after its new members.

    So no job ever needs a job that is behind it in its line.
    """
    found: dict[str, NewJob] = {}

    def visit(job: NewJob) -> None:
        if job.id not in found:
            for member in job.needs:
                if isinstance(member, NewJob):
                    visit(member)
            found[job.id] = job

    for each in jobs:
        visit(each)
    return list(found.values())


def refuse_later_members(
    store: Store, waiters: Collection[str], new: Sequence[NewJob], stored: Collection[str]
) -> Queries[None]:
    """Raises Refused if a job that is added to the `needs` of a batch could itself have to wait for that batch.

    Only `ctx.add_members` makes a job wait for one that was submitted later. If the later job is behind it in a line,
    neither could ever start.

    waiters: the jobs that are to wait for the added members, at all depths.
    new, stored: the added members with their own members, and the ids of the members that existed before.
    """
    ids = sorted(stored)
    may_wait = any(job.order_key for job in new) or (
        ids and ((yield from store.line_entries_of(ids)) or (yield from store.with_edges(ids)))
    )
    for entry in (yield from store.line_entries_of(sorted(waiters))) if may_wait else ():
        raise Refused(
            f"job {entry.job_id} needs this batch and has order key {entry.order_key!r}, so an added member that has an order key, "
            "or that already waits for other jobs, could close a cycle: use ctx.follow for that job, or leave out its order_key"
        )


# Dead jobs.


def is_ahead(store: Store, job_id: str, other: str) -> Queries[bool]:
    """Whether both jobs are in the same line, and `job_id` is ahead of `other`."""
    entries = {entry.job_id: entry for entry in (yield from store.line_entries_of([job_id, other]))}
    mine, its = entries.get(job_id), entries.get(other)
    return bool(mine and its and mine.order_key == its.order_key and mine.position < its.position)


def after_redrive(store: Store, keys: Mapping[str, str]) -> Queries[None]:
    """Puts redriven jobs back into their lines.

    A job that still has its entry keeps it. A job that left its line when it died goes to the end. But if other jobs
    need it, it goes just ahead of the line's first job that has `needs`, because that job might be waiting for it.

    keys: the order key of each redriven job that has one.
    """
    kept = (yield from store.revive_places(list(keys))) if keys else set()
    left = [LineEntry(job_id, key, 0, release_on_dead=True) for job_id, key in keys.items() if job_id not in kept]
    needed = {edge.member for edge in (yield from store.edges_to([entry.job_id for entry in left]))} if left else ()
    for entry in (yield from _at_the_end(store, left)) if left else ():
        position = entry.position
        if entry.job_id in needed and (waiter := (yield from store.lock_first_waiter(entry.order_key))):
            *_, before = yield from store.count_places(entry.order_key, 0, waiter)
            position = max(before + 1, waiter - GAP // 2)
        yield from store.add_line_entries([entry._replace(position=position)], redriven=True)


# Sweeps.


def sweep_lines(store: Store) -> Queries[None]:
    """Deletes empty lines, and restarts lines that are stuck because their note is missing.

    A note is missing if someone has deleted a job by hand, or in a store of an earlier release. The sweep also removes a dead
    job whose cancel or replacement committed after its death.
    """
    keys = yield from store.lines_after(store.swept_line, SWEPT)
    store.swept_line = keys[-1] if len(keys) == SWEPT else ""
    for _ in range(ROUNDS):
        if not keys:
            return
        firsts = yield from store.first_jobs(keys)
        if empty := {first.order_key: first.last for first in firsts if first.job_id is None}:
            yield from store.drop_lines(empty)
        if stalled := [first.order_key for first in firsts if first.state == "behind"]:
            yield from store.note_lines(stalled)
        over = [first for first in firsts if first.job_id and first.state in {"dead", "ended"}]
        over = [first for first in over if not (first.died and first.state == "dead")]
        for state in {first.state for first in over}:
            yield from store.leave_lines(
                [str(each.job_id) for each in over if each.state == state], dead=state == "dead"
            )
        keys = [first.order_key for first in over]


# Reading.


@transaction(reads=True, use_indexes=True)
def place_in_line(store: Store, job_id: str) -> Queries[Row | None]:
    """A job's position in its line, for the field `order` that `Client.get` returns (`JobView`)."""
    for entry in (yield from store.line_entries_of([job_id])):
        for first in (yield from store.first_jobs([entry.order_key])):
            return {
                "order_key": entry.order_key,
                "first": first.job_id or job_id,
                "ahead": jobs_between(*(yield from store.count_places(entry.order_key, 0, entry.position))),
                "behind": (yield from _behind(store, entry)),
                "release_on_dead": entry.release_on_dead,
            }
    return None


def blocked_lines(store: Store) -> Queries[Row]:
    """The lines that a dead job blocks, for the field `blocked_keys` of the status (`StatusView`)."""
    dead = yield from store.dead_line_entries(COUNTED + 1)
    longest = sorted(dead, key=lambda each: (each[0].position - each[1], each[0].order_key))[:LISTED]
    listed: list[Row] = []
    for entry, _ in longest:
        behind = yield from _behind(store, entry)
        listed.append({"order_key": entry.order_key, "job_id": entry.job_id, "behind": behind})
    listed.sort(key=lambda row: -row["behind"])
    return {"count": len(dead), "longest": listed}


def stuck_lines(store: Store, heads: Sequence[Head], now: str) -> Queries[list[Row]]:
    """The lines that have stood still longest, for the field `stuck_keys` of the status (`StatusView`)."""
    found = [(head, *cause) for head in heads if (cause := stuck(head, now))]
    listed: list[Row] = []
    for head, why, seconds in sorted(found, key=lambda each: (-each[2], each[0].order_key))[:LISTED]:
        row = {"order_key": head.order_key, "job_id": head.job_id, "why": why, "stuck_s": seconds}
        row |= {"paused_queue": head.queue} if why == "paused" and head.queue else {}
        listed.append({**row, "behind": (yield from _behind(store, head))})
    return listed


def _behind(store: Store, entry: LineEntry | Head) -> Queries[int]:
    return jobs_between(*(yield from store.count_places(entry.order_key, entry.position, _END)))
