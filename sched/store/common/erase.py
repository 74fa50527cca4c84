"""The transactions of an erase (`sched/client/erase.py`). Every store uses them, and runs their SQL through `Store.query`.

The schema decides what an erase covers. The runs of a tenant have the ids of its jobs. Any other table that has a column
`tenant` loses the rows of that tenant, and any other table that has a column `job_id` loses the rows of these jobs.
"""
# ruff: noqa: S608 - only the names of tables and columns are formatted into the SQL

from collections.abc import Mapping, Sequence
from datetime import datetime
from itertools import batched
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.model.edits import Cancel
from rota.sched.model.erase_report import ERASED, Erased, without_rotation, without_rules
from rota.sched.model.limits.hours import calendars_of
from rota.sched.model.needs import OpenEdge
from rota.sched.store.common.calendars import belongs_to
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.limits.renew_gates import store_limits
from rota.sched.store.common.needs.waiters import settle
from rota.sched.store.transaction import Queries, transaction
from rota.sched.timing.calendars import tenant_of
lazy from rota.sched.store.common.changes.statements import Target
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.table_names import Table

BATCH = 250
"""The most jobs that one transaction cancels, and the most rows that one deletes."""
MOST_KEYS = 20_000
"""The most rows that one search finds. Some tables have no index for that search, so it serves many batches."""

_ENDED = ("dead", "history")
_OF_JOBS = "job_id in :values"
_OF_TENANT = "tenant = :values"


class Selection(NamedTuple):
    """The rows of a table that meet a condition, which has the parameter `values`."""

    table: Table
    condition: str
    values: str | Sequence[str]


class Erasure:
    """The transactions that erase one tenant. Each can be repeated."""

    def __init__(self, store: Store, tables: Mapping[str, Table], tenant: str) -> None:
        self._store, self._tables, self._tenant = store, tables, tenant
        self._job, self._run, self._need = (tables[name].name for name in ("job", "run", "need"))
        apart = [tables[name] for name in _ENDED if name in tables]  # the SQL store keeps all runs in one table
        self._ended = apart or [tables["run"]]
        self._is_live, self._has_ended = ("true", "true") if apart else ("ended_at is null", "ended_at is not null")

    def _of_tenant(self, sql: str) -> Queries[list[Any]]:
        return (yield self._store.query(sql, values=self._tenant))

    def _count(self, table: str, condition: str = "true") -> Queries[int]:
        ((count,),) = yield from self._of_tenant(f"select count(*) from {table} where {_OF_TENANT} and {condition}")
        return int(count)

    def _others(self) -> dict[str, Table]:
        """The tables besides those of jobs, runs and rights."""
        return {name: table for name, table in self._tables.items() if name not in {"job", "run", *_ENDED, "access"}}

    # Reads.

    @transaction(reads=True)
    def census(self) -> Queries[Erased]:
        jobs, live = (yield from self._count(self._job)), (yield from self._count(self._run, self._is_live))
        running = yield from self._count(self._run, "state = 'running'")
        dead = yield from (
            self._count(self._tables["dead"].name)
            if "dead" in self._tables
            else self._count(self._run, "state = 'dead'")
        )
        ended, other = -dead, len(without_rules((yield from self._store.known_limits()), self._tenant))
        for table in self._ended:
            ended += yield from self._count(table.name, self._has_ended)
        for each in self.labelled():
            ((count,),) = yield from self._of_tenant(f"select count(*) from {each.table.name} where {each.condition}")
            other += count
        return Erased(jobs, live, running, dead, max(ended, 0), other)

    @transaction(use_indexes=True, reads=True)
    def declared(self) -> Queries[list[tuple[str, str]]]:
        """The app and the name of a schedule that an app declares for the tenant, if there is one."""
        declared = "app is not null and name is not null"
        return (
            yield from self._of_tenant(f"select app, name from {self._job} where {_OF_TENANT} and {declared} limit 1")
        )

    @transaction(reads=True)
    def lent_calendars(self) -> Queries[list[tuple[str, str]]]:
        """Each limit that outlasts the erase and uses a calendar of the tenant, with that calendar."""
        limits = yield from self._store.known_limits()
        staying = limits | without_rules(limits, self._tenant)
        uses = ((name, calendar) for name, limit in staying.items() for calendar in calendars_of(limit))
        return sorted(use for use in uses if tenant_of(use[1]) == self._tenant)

    @transaction(use_indexes=True, reads=True)
    def uncancelled(self) -> Queries[list[Target]]:
        """The next jobs and live runs to cancel. It omits running runs that are already cancelled."""
        jobs = yield from self._of_tenant(f"select id from {self._job} where {_OF_TENANT} limit {BATCH}")
        runs = yield from self._of_tenant(
            f"select job_id, scheduled_for from {self._run} where {_OF_TENANT} and {self._is_live} "
            f"and not (state = 'running' and cancel_requested) limit {BATCH - len(jobs)}"
        )
        return [*((str(job), None) for (job,) in jobs), *((str(job), _text(tick)) for job, tick in runs)]

    @transaction(use_indexes=True, reads=True)
    def running(self) -> Queries[list[str]]:
        """The job of each running run."""
        rows = yield from self._of_tenant(f"select job_id from {self._run} where {_OF_TENANT} and state = 'running'")
        return [str(job) for (job,) in rows]

    @transaction(use_indexes=True, reads=True)
    def ended_jobs(self) -> Queries[list[str]]:
        """A batch of the jobs that have dead or ended runs."""
        for table in self._ended:
            sql = f"select job_id from {table.name} where {_OF_TENANT} and {self._has_ended} limit {BATCH}"
            if rows := (yield from self._of_tenant(sql)):
                return sorted({str(job) for (job,) in rows})
        return []

    @transaction(use_indexes=True)
    def adopt_alerts(self) -> Queries[None]:
        """Gives the tenant the `on_late` jobs of its runs, which have their arguments. They had no tenant, to escape its limits."""
        rows = yield from self._of_tenant(f"select id from {self._tables['late'].name} where {_OF_TENANT}")
        for ids in batched((str(each) for (each,) in rows), BATCH, strict=False):
            for table in dict.fromkeys((self._job, self._run, *(each.name for each in self._ended))):
                key = "id" if table == self._job else "job_id"
                sql = f"update {table} set tenant = :tenant where {key} in :ids and tenant is null"
                yield self._store.query(sql, tenant=self._tenant, ids=ids)

    # Cancels. Unlike a user's cancel, these spare a job's members and children, which may belong to another tenant.

    @transaction()
    def cancel_idle(self, targets: Sequence[Target], change: Cancel) -> Queries[set[Target]]:
        """Cancels those targets that need no lock to be waited for, and returns them."""
        idle = yield from self._store.lock_idle(targets)
        yield from self._store.end_idle([*idle], change.why)
        return idle

    @transaction()
    def cancel(self, target: Target, change: Cancel) -> Queries[None]:
        yield from self._store.cancel(*target, change)

    # Deletes.

    @transaction(use_indexes=True)
    def untie(self, jobs: Sequence[str]) -> Queries[list[str] | None]:
        """Lets other jobs go on without these ended ones, and takes back the copies of their results and errors.

        Returns the ids of the jobs' calls. None if another transaction has locked a job that needs one of them.
        """
        store = self._store
        if not (yield from self._record_ends(jobs)):
            return None
        emptied = ", ".join(f"{name} = null" for name in self._tables["need"].columns if name.startswith("result"))
        copies = "member in :values and (result is not null or reason is not null)"
        yield store.query(
            f"update {self._need} set {emptied}, reason = :reason where {copies}", values=jobs, reason=ERASED
        )
        yield from self._leave_lines(jobs)
        return [call.id for call in (yield from store.calls_of(jobs))]

    def _record_ends(self, jobs: Sequence[str]) -> Queries[bool]:
        """Tells the jobs that need these how they have ended, as a scheduler would. Returns False if one of them is locked."""
        sql = f"select waiter, place, member, regardless from {self._need} where member in :values and outcome is null"
        rows = yield self._store.query(sql, values=jobs)
        edges = [OpenEdge(str(waiter), place, str(job), bool(any_), None, None) for waiter, place, job, any_ in rows]
        dead = {row["job_id"] for row in (yield from rows_of(self._store, "dead", [edge.member for edge in edges]))}
        edges = [edge._replace(state="dead") if edge.member in dead else edge for edge in edges]
        ended = [edge for edge in edges if edge.ended]
        return not (ended and (yield from settle(self._store, ended).queries()).locked)

    def _leave_lines(self, jobs: Sequence[str]) -> Queries[None]:
        """Takes dead jobs out of their lines. Deletes the lines that are then empty, because order keys often name the tenant."""
        store, keys = self._store, set[str]()
        for table in self._ended:
            sql = f"select distinct order_key from {table.name} where {_OF_JOBS} and order_key is not null"
            keys |= {key for (key,) in (yield store.query(sql, values=jobs))}
        if not keys:
            return
        yield from store.leave_lines(jobs, dead=False)
        firsts = yield from store.first_jobs(keys)
        if empty := {first.order_key: first.last for first in firsts if first.job_id is None}:
            yield from store.drop_lines(empty)
        notes, lines = self._tables["order_note"].name, self._tables["order_line"].name
        without_line = f"not exists (select 1 from {lines} l where l.order_key = {notes}.order_key)"
        yield store.query(f"delete from {notes} where order_key in :values and {without_line}", values=sorted(keys))

    def edges_of(self, waiters: Sequence[str]) -> Selection:
        return Selection(self._tables["need"], "waiter in :values", waiters)

    def details_of(self, jobs: Sequence[str]) -> list[Selection]:
        """The rows that only the ids of their jobs tie to the tenant."""
        tables = (each for each in self._others().values() if "job_id" in each.columns and "tenant" not in each.columns)
        return [
            self.edges_of(jobs),
            Selection(self._tables["pause"], "kind <> 'limit' and substr(target, 1, 36) in :values", jobs),
            *(Selection(table, _OF_JOBS, jobs) for table in tables),
        ]

    def runs_of(self, jobs: Sequence[str]) -> list[Selection]:
        return [Selection(table, f"{_OF_JOBS} and {self._has_ended}", jobs) for table in self._ended]

    def labelled(self) -> list[Selection]:
        """The rows that have the tenant's name, besides jobs, runs and rights."""
        tables = (each for each in self._others().values() if "tenant" in each.columns)
        return [
            *(Selection(table, _OF_TENANT, self._tenant) for table in tables),
            Selection(self._tables["calendar"], belongs_to(self._tenant), self._tenant),
        ]

    @transaction(use_indexes=True, reads=True)
    def keys_of(self, rows: Selection) -> Queries[list[tuple[Any, ...]]]:
        sql = f"select {', '.join(rows.table.key)} from {rows.table.name} where {rows.condition} limit {MOST_KEYS}"
        return [*map(tuple, (yield self._store.query(sql, values=rows.values)))]

    @transaction(use_indexes=True)
    def delete(self, rows: Selection, keys: Sequence[tuple[Any, ...]], *, whole: bool) -> Queries[None]:
        """Deletes the selected rows that have these keys.

        whole: the selection has no other rows. The keys' first column then suffices, which Postgres plans much faster.
        """
        key = rows.table.key
        where, params = f"{key[0]} in :firsts", {"firsts": [*{each[0] for each in keys}], "values": rows.values}
        if key[1:] and not whole:  # with only this condition, SQLite and MariaDB would read the whole table
            where, params = f"{where} and ({', '.join(key)}) in :keys", params | {"keys": keys}
        yield self._store.query(f"delete from {rows.table.name} where {where} and {rows.condition}", **params)
        if rows.table is self._tables["key"]:
            yield from self._store.drop_guards(keys)

    @transaction(use_indexes=True)
    def finish(self) -> Queries[bool]:
        """Deletes the tenant's limits, and so ends its pause. Returns False instead if the tenant still has a job or run."""
        for table in (self._job, self._run, *(each.name for each in self._ended)):  # the order in which a job moves
            if (yield from self._of_tenant(f"select 1 from {table} where {_OF_TENANT} limit 1")):
                return False
        now, old = (yield from self._store.lock_limits()), (yield from self._store.known_limits())
        new = {
            name: without_rotation(each, self._tenant, now)
            for name, each in (old | without_rules(old, self._tenant)).items()
        }
        yield from store_limits(self._store, old, {name: each for name, each in new.items() if each != old[name]})
        return True


def _text(tick: str | datetime) -> str:
    return tick if isinstance(tick, str) else rfc3339(tick)
