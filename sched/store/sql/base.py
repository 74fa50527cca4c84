"""The state and methods that all parts of the SQL store share: its clock, its numbers, and writes of runs."""

from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import UTC, datetime
from functools import cached_property
from types import MappingProxyType
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Superseded
from rota.sched.model.on_cancel import OUTCOMES
from rota.sched.model.run import Run
from rota.sched.store.base import BaseStore
from rota.sched.store.common.limits.next_starts import Bookmarks
from rota.sched.store.features import Watcher
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, locking, portions
from rota.sched.store.sql.large_args import brief
from rota.sched.store.transaction import Queries, Query, Transaction, transaction
from rota.sched.store.values import Event
from rota.sched.store.views import Check, Filter
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.limits.admission import Admission
lazy from rota.sched.model.urgent import Rooms
lazy from rota.sched.store.protocol import AsyncStoreConnection

CLOCKS = {
    "mysql": "select utc_timestamp(6)",
    "mariadb": "select utc_timestamp(6)",
    "postgresql": "select clock_timestamp() at time zone 'utc'",
}
"""The statement that reads the clock of each server. SQLite has no server, so its clock is that of this host."""

# Frequent statements are built once, because that takes SQLAlchemy longer than the database needs to run them.
_ALIVE = sa.select(t.member.c.id).where(t.member.c.id == sa.bindparam("node"), t.member.c.state == "live")
_CHECK_LIVE = _ALIVE.with_for_update(read=True)
_COUNT_ON = sa.update(t.number).values(last=t.number.c.last + sa.bindparam("count"))
_LAST = sa.select(t.number.c.last)
_RUNS = sa.select(*t.RUN).order_by(t.run.c.job_id, t.run.c.scheduled_for)
# The first two conditions let the database use the primary key. With only the last, SQLite and MariaDB read the whole
# table.
_IN_KEYS = sa.and_(
    t.run.c.job_id.in_(sa.bindparam("jobs", expanding=True)),
    t.run.c.scheduled_for.between(sa.bindparam("first"), sa.bindparam("last")),
    sa.tuple_(t.run.c.job_id, t.run.c.scheduled_for).in_(sa.bindparam("keys", expanding=True)),
)
_LOCK_KEYS = locking(_RUNS.where(_IN_KEYS), t.run)
_LOCK_FREE_KEYS = locking(_RUNS.where(_IN_KEYS), t.run, skip_locked=True)
_READ_KEYS = _RUNS.where(_IN_KEYS)
_BRIEF_RUNS = _RUNS.with_only_columns(*brief(t.RUN))
_BRIEF_KEYS = _BRIEF_RUNS.where(_IN_KEYS)
_LOCK_BRIEF_KEYS = locking(_BRIEF_KEYS, t.run)
_LOCK_FREE_BRIEF_KEYS = locking(_BRIEF_KEYS, t.run, skip_locked=True)
_KNOWN_KEYS = sa.select(t.run.c.job_id, t.run.c.scheduled_for).where(_IN_KEYS)
_FORGET = Delete(t.run).where(_IN_KEYS)
_INSERT = sa.insert(t.run)
_ADD_EVENTS = sa.insert(t.event)
_WITH_RECIPIENTS = sa.select(t.recipient.c.job_id).where(t.recipient.c.job_id.in_(KEYS)).distinct()


class Base(BaseStore):
    """The base class of `SqlStore`, with the attributes and methods that the functions in these modules use."""

    dialect: str
    closed: Collection[str] = ()
    """The queues whose due jobs the scheduler currently skips, because too many of their runs wait in the broker."""
    urgent_ticks: Rooms = MappingProxyType({})
    """The urgent lanes in which the latest claim has found due schedules. The next `fire` advances these first."""
    paces = True
    """Whether `begin` refuses a run that is too early for its rate.

    The check is for runs whose messages have waited in a broker. In a sandbox (`rota.testing`), a run begins as soon as
    its limits allow it, so no second check is needed.
    """
    latest_turn: str | None = None
    """When this scheduler last let the next job of an order key start. The longer ago that is, the less often it polls."""
    adjust: Callable[[datetime], datetime] = staticmethod(lambda now: now)
    """Replaces the time that the clock shows. Only for tests."""

    @cached_property
    def bookmarks(self) -> Bookmarks:
        """The state that this process's scheduler keeps between its searches for runs whose limits have room."""
        return Bookmarks()

    @staticmethod
    def end_watcher() -> Watcher:
        return Watcher()

    @staticmethod
    def without_lock_waits[T](txn: Transaction[T]) -> Transaction[T]:
        return txn

    @staticmethod
    def keep_users_tables() -> None:
        return None

    @staticmethod
    def side_effects() -> list[Check]:
        return []

    @staticmethod
    def keys_of(ids: Sequence[str]) -> Queries[dict[str, str]]:  # noqa: ARG004 - keys are stored as hashes
        yield from ()
        return {}

    @transaction(reads=True)
    def used_keys(self, keys: Sequence[str]) -> Queries[list[str]]:
        found = []
        for key in keys:
            found += [key] if (yield from self.jobs_with_key(key)) else []
        return found

    def holds(self, key: RunKey, fence: int) -> Queries[bool]:
        rows = yield from self.rows("run", Filter(job=key.job_id, tick=key.scheduled_for))
        return any(row["state"] == "running" and row["fence"] == fence for row in rows)

    def now(self) -> Queries[str]:
        """The store's time."""
        if self.dialect not in CLOCKS:
            return rfc3339(self.adjust(datetime.now(UTC)))
        ((time,),) = yield Query(sa.text(CLOCKS[self.dialect]))
        return rfc3339(self.adjust(time.replace(tzinfo=UTC)))

    @staticmethod
    def numbers(count: int) -> Queries[list[int]]:
        """The next numbers of the store's counter. Others who need numbers wait until this transaction ends.

        Each serves as a dispatch number, as a fence, or as the number of an event.
        """
        yield Query(_COUNT_ON, {"count": count})
        ((last,),) = yield Query(_LAST)
        return list(range(last - count + 1, last + 1))

    @staticmethod
    def check_live(node: int) -> Queries[None]:
        """Locks the row of the calling node, so that no scheduler declares it dead meanwhile.

        Raises Superseded if it has already been declared dead, or has left.
        """
        if not (yield Query(_CHECK_LIVE, {"node": node})):
            raise Superseded(f"process {node} was declared dead: it must join again")

    @staticmethod
    def lock_runs(*where: Any, job: str | None = None) -> Queries[list[Run]]:
        """Locks the selected runs, of all jobs or of one, in the order of their keys."""
        runs = _RUNS.where(*where)
        locked = runs.with_for_update() if job is None else locking(runs.where(t.run.c.job_id == job), t.run)
        return [Run(*row) for row in (yield Query(locked))]

    @staticmethod
    def lock_free_runs(*where: Any, whole: bool = True) -> Queries[list[Run]]:
        """Like `lock_runs`, but skips locked runs.

        A user's transaction can lock a run for as long as it likes (`on_conflict`), and must not hold up the others.
        """
        runs = _RUNS if whole else _BRIEF_RUNS
        return [Run(*row) for row in (yield Query(runs.where(*where).with_for_update(skip_locked=True)))]

    @staticmethod
    def free_runs_of(
        keys: Collection[RunKey], *, whole: bool = True
    ) -> Queries[tuple[dict[RunKey, Run], dict[RunKey, Run]]]:
        """Like `runs_of`, but does not wait. Returns the runs that it has locked, and those that another transaction has locked."""
        lock, read = (_LOCK_FREE_KEYS, _READ_KEYS) if whole else (_LOCK_FREE_BRIEF_KEYS, _BRIEF_KEYS)
        free = {run.key: run for row in (yield from _by_keys(lock, keys)) if (run := Run(*row))}
        others = yield from _by_keys(read, [key for key in keys if key not in free])
        return free, {run.key: run for row in others if (run := Run(*row))}

    @staticmethod
    def runs_of(keys: Collection[RunKey], *, whole: bool = True) -> Queries[dict[RunKey, Run]]:
        """Locks the runs with these keys. Unless `whole`, it leaves out large arguments."""
        rows = yield from _by_keys(_LOCK_KEYS if whole else _LOCK_BRIEF_KEYS, keys)
        return {run.key: run for row in rows if (run := Run(*row))}

    def write(self, runs: Iterable[Run]) -> Queries[None]:
        """Replaces the rows of changed runs. Adds an event for each that has died, and the jobs for `on_dead` and `on_cancel`."""
        runs = list(runs)
        yield from self.replace_rows(runs)
        yield from _note_ends(runs)
        if ordered := [run for run in runs if run.order_key is not None]:
            yield from self.after_ends(ordered)
        if dead := [run for run in runs if run.state == "dead"]:
            numbers = yield from Base.numbers(len(dead))
            yield Query(_ADD_EVENTS, [_death(run, number) for run, number in zip(dead, numbers, strict=True)])
            yield from self.react(dead)
        if cancelled := [run for run in runs if run.state in OUTCOMES]:
            yield from self.add_clean_ups(cancelled)

    @abstractmethod
    def async_connection(self, purpose: str, seconds: float = ...) -> AsyncStoreConnection: ...

    @abstractmethod
    def next_due(self) -> Transaction[str | None]:
        """The earliest time at which a job or a run is due."""

    @abstractmethod
    def next_starts(self, now: datetime, most: int) -> Queries[Admission]:
        """The held runs that could start now."""

    @abstractmethod
    def react(self, dead: Sequence[Run]) -> Queries[None]:
        """Stores the jobs for the `on_dead` of runs that have just died."""

    @abstractmethod
    def add_clean_ups(self, ended: Sequence[Run]) -> Queries[None]:
        """Stores the jobs for the `on_cancel` of runs that have just been cancelled, or have expired."""

    @abstractmethod
    def after_ends(self, runs: Sequence[Run]) -> Queries[None]:
        """Lets the next job of each order key start, for those of these runs that have ended (`order.py`)."""

    def dispatch(self, runs: Sequence[Run], node: int, now: str) -> Queries[list[Run]]:
        """Assigns runs to the scheduler `node` for publishing. A new dispatch number outdates earlier messages."""
        if not runs:
            return []
        numbers = yield from self.numbers(len(runs))
        given = [run.dispatched(number, node, now) for run, number in zip(runs, numbers, strict=True)]
        yield from self.write(given)
        return given

    @staticmethod
    def replace_rows(runs: Sequence[Run]) -> Queries[None]:
        """Deletes and inserts rows, because drivers insert many rows at once, but update them one by one."""
        if runs:
            yield from Base.forget([run.key for run in runs])
            yield Query(_INSERT, [run._asdict() for run in runs])

    @staticmethod
    def forget(keys: Sequence[tuple[str, str]]) -> Queries[None]:
        """Deletes runs."""
        yield from _by_keys(_FORGET, keys)

    @staticmethod
    def add(runs: Sequence[Run]) -> Queries[list[Run]]:
        """Stores new runs. Skips each whose job already has a run for the same scheduled time."""
        known = {tuple(row) for row in (yield from _by_keys(_KNOWN_KEYS, [run.key for run in runs]))}
        new = [run for run in runs if run.key not in known]
        if new:
            yield Query(_INSERT, [run._asdict() for run in new])
            yield from _note_ends(new)
        return new


def _note_ends(runs: Sequence[Run]) -> Queries[None]:
    """Stores the ends of those runs whose AMQP senders wait for a notice."""
    if jobs := (
        yield from in_portions(_WITH_RECIPIENTS, {run.job_id for run in runs if run.submitter and run.ended_at})
    ):
        yield Query(sa.insert(t.job_end), [{"job_id": job_id} for (job_id,) in jobs])


def _by_keys(statement: sa.Executable, keys: Iterable[tuple[str, str]]) -> Queries[list[Any]]:
    """Runs a statement for the runs with these keys, in the order of the keys."""
    rows = []
    for some in portions(keys):
        jobs, ticks = zip(*some, strict=True)
        rows += yield Query(statement, {"keys": some, "jobs": jobs, "first": min(ticks), "last": max(ticks)})
    return rows


def _death(run: Run, number: int) -> dict[str, Any]:
    """The event `run.dead`."""
    same = {name: getattr(run, name) for name in ("job_id", "scheduled_for", "queue", "handler", "tenant")}
    more = {"at": run.ended_at, "attempts": run.attempt, "reason": str(run.reason)[:2000]}
    return {**dict.fromkeys(Event._fields), **same, **more, "number": number, "type": "run.dead"}
