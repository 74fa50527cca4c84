"""Finds the jobs and runs that a bulk action is for, however many they are.

The action then names each of them. So it changes what its confirmation has counted, and nothing that only matches later.
"""

import asyncio
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Any

from rota.cli.actions import ACTIONS
from rota.cli.web.action_counts import dead_parents
from rota.cli.web.filters import filled, keywords
from rota.cli.web.formats import kind, of_jobs, target
from rota.cli.web.run_lists import LISTS, list_of
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.client.cancel import is_clean_up
from rota.sched.client.cancel_order import affected_by_cancel
from rota.sched.client.lists import check_state, full_id
from rota.sched.client.members import dead_below, dead_children_of
from rota.sched.model.dead import PORTION
from rota.sched.model.filters import RUN_FILTERS, one_line
from rota.sched.model.hosted_tasks import handler_text
from rota.sched.model.waits import waits_for
from rota.sched.store.views import Filter, Row, RowKind
lazy from rota.cli.web.connections import Desk, Query

NAMED = 20
"""A confirmation lists at most this many rows by name."""
KEPT, KEPT_IDS = 200, 2_000_000
"""The console keeps this many selections, with at most this many ids besides those of the latest one."""


@dataclass
class Selection:
    """The jobs and runs of an action, and what else it changes.

    do: the name of the action.
    filters: the filters that have selected the rows. None if the user has ticked them.
    targets: the ids of the rows.
    optional: the ids of rows that the user may include: the dead runs of a cancel, or the runs that a redrive deems risky.
    states, handlers: the numbers of targets by state and by handler.
    first: the rows of the first targets, and those of all schedules.
    left_out: the numbers of rows that match but stay as they are: `schedule`, `clean-up`, or `refused` by a redrive.
    refusal: why a redrive refuses the first of these.
    risky: whether a redrive deems all targets risky.
    parts: the members and children that go with the targets.
    waiters: the jobs that cannot start any more, because they need a target.
    parents: the handlers of the dead jobs that wait for a target, and that its redrive leaves dead, by job id.
    """

    do: str
    filters: dict[str, str] | None = None
    targets: dict[str, None] = field(default_factory=dict)
    optional: list[str] = field(default_factory=list)
    states: Counter[str] = field(default_factory=Counter)
    handlers: Counter[str] = field(default_factory=Counter)
    first: list[Row] = field(default_factory=list)
    left_out: Counter[str] = field(default_factory=Counter)
    refusal: str = ""
    risky: bool = False
    parts: set[str] = field(default_factory=set)
    waiters: set[str] = field(default_factory=set)
    parents: dict[str, str] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.targets) + len(self.optional)

    async def read(self, desk: Desk, query: Query) -> None:
        """Reads the rows that a request selects. Raises UsageError if there are none."""
        async for rows in self._portions(desk, query):
            await self._add(desk, rows)
        jobs = {job_of(each) for each in self.targets}
        self.parts -= jobs
        self.waiters -= jobs | self.parts
        self.parents = {job: self.parents[job] for job in self.parents.keys() - jobs - self.parts}
        if self.refusal and not self:
            raise UsageError(f"none of these runs can be redriven. {self.refusal}")
        if self.do == "retry" and not self.targets:
            raise UsageError("none of these runs waits for a retry: select runs that are retrying")
        if not self:
            only_schedules = self.left_out["schedule"]
            raise UsageError("only schedules match: tick those that you mean" if only_schedules else "nothing matches")
        if not self.targets:
            self.do, self.risky = ("discard", False) if self.do == "cancel" else (self.do, True)
            self.targets, self.optional = dict.fromkeys(self.optional), []

    async def _portions(self, desk: Desk, query: Query) -> AsyncIterator[list[Row]]:
        """With `rows` and without `all`, the user has ticked rows of that list: each is a field `row:ID`."""
        if "members-of" in query:
            dead = await desk.client._do(dead_below(desk.client.store, query["members-of"]))  # noqa: SLF001 - a plan without a method
            for jobs in batched(dead, PORTION, strict=False):
                yield await _rows_of(desk, "dead", jobs)
        elif "rows" in query and "all" not in query:
            yield await _ticked(desk, query)
        else:
            name = query.get("rows", "dead")
            query = {**query, "state": query.get("state") or "retrying"} if self.do == "retry" else query
            self.filters = filled(query, ["state", *list_of(name).filters])
            check_state(self.filters.get("state"), list_of(name).states)
            for each in _lists(self.do, name, self.filters):
                rows: list[Row] = []
                async for row in _matching(desk, each, self.filters):
                    rows.append(row)
                    if len(rows) == PORTION:
                        yield rows
                        rows = []
                yield rows

    async def _add(self, desk: Desk, rows: Sequence[Row]) -> None:
        if ACTIONS[self.do].command == "redrive":
            rows = await desk.client.judged(rows)
        taken = [row for row in rows if self._take(row)]
        jobs = sorted({job_of(target(row)) for row in taken})
        if self.do == "cancel" and jobs:
            parts, waiters = await desk.client.run(affected_by_cancel(desk.client.store, jobs))
            self.parts.update(parts)
            self.waiters.update(waiters)
        elif self.do != "retry" and jobs:
            self.parts.update(await desk.client._do(dead_children_of(desk.client.store, jobs)))  # noqa: SLF001 - as above
        if ACTIONS[self.do].command == "redrive" and jobs:
            self.parents |= await desk.client.run(dead_parents(desk.client.store, jobs))

    def _take(self, row: Row) -> bool:
        """Notes a row. Returns whether it is a new target."""
        name, filters = target(row), self.filters
        if name in self.targets or job_of(name) in self.targets or (self.do == "retry" and row["state"] != "retrying"):
            return False
        if (self.do == "cancel" and "died_at" in row) or row.get("refusal_kind") == "risky":
            self.optional.append(name)
        elif row.get("refusal"):
            self.left_out["refused"] += 1
            self.refusal = self.refusal or f"{name}: {row['refusal']}"
        elif filters is not None and row.get("schedule") is not None:
            self.left_out["schedule"] += 1
        elif self.do == "cancel" and filters is not None and is_clean_up(row) and not {"handler", "job"} & {*filters}:
            self.left_out["clean-up"] += 1
        else:
            self.targets[name] = None
            self.states[_state(row)] += 1
            self.handlers[one_line(handler_text(row))] += 1
            self.first += [row] * (len(self.first) <= NAMED or row.get("schedule") is not None)
            return True
        return False


def _state(row: Row) -> str:
    """Where a job or run is, in words that can follow a number."""
    if "job_id" in row or row["schedule"]:
        return kind(row)
    return {"turn": "behind an order key", "limit": "held"}.get(waits_for(row) or "", "upcoming")


def _lists(do: str, name: str, filters: Query) -> list[str]:
    """The lists that an action covers. A cancel covers all that have its filters, in the order in which jobs pass them."""
    if do != "cancel":
        return [name]
    if state := filters.get("state"):  # a redriven job waits in the line of its order key as a run
        return ["upcoming", "live"] if state == "waiting" and "order_key" in filters else [name]
    return [each for each in ("upcoming", "live", "dead") if {*filters} <= {*LISTS[each].filters}]


def _matching(desk: Desk, name: str, filters: Query) -> Any:
    client, which = desk.client, keywords(filled(filters, RUN_FILTERS))
    which.update(filled(filters, ["state"]))
    if name == "dead":
        return client.dead(**which)
    return client.jobs(**which) if name == "upcoming" else client.runs(**which)


async def _rows_of(desk: Desk, of: RowKind, jobs: Sequence[str]) -> list[Row]:
    rows: list[Row] = (await desk.client.run(desk.client.store.find(of, Filter(jobs=[*jobs], limit=None)))).rows
    return rows


async def _ticked(desk: Desk, query: Query) -> list[Row]:
    """The rows that the user has ticked. A job that a scheduler has claimed since then is found by its run."""
    ticked = [name.removeprefix("row:") for name in query if name.startswith("row:")]
    if not ticked:
        raise UsageError("no row is selected: tick some")
    of, jobs = list_of(query["rows"]).kind, sorted({*map(job_of, ticked)})
    if of == "job":
        rows = [*(await of_jobs(desk.client, {"run": jobs, "job": jobs})).values()]
    else:
        rows = [row for row in await _rows_of(desk, of, jobs) if {target(row), row["job_id"]} & {*ticked}]
    if not rows:
        raise UsageError("these rows have left the list meanwhile: tick others")
    return rows


def job_of(name: str) -> str:
    """Returns the job id from the name of a row. Raises UsageError unless it is a full id."""
    if not (job := full_id(name.partition("@")[0])):
        raise UsageError(f"{name!r} is not a row of a list: tick the rows again")
    return job


class Selections:
    """The latest selections, by their tokens. A task reads each, because a large one takes longer than a request may."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[Selection, asyncio.Task[None]]] = {}

    def start(self, desk: Desk, query: Query) -> str:
        """Begins to read a selection, and returns its token."""
        while len(self._known) >= KEPT or sum(len(each) for each, _ in self._known.values()) > KEPT_IDS:
            self._known.pop(next(iter(self._known)))[1].cancel()
        token, selection = secrets.token_hex(8), Selection(query["do"])
        self._known[token] = selection, asyncio.create_task(selection.read(desk, query))
        return token

    def get(self, token: str) -> tuple[Selection, asyncio.Task[None]]:
        """A selection, and the task that reads it. Raises NotFound if the console has forgotten it."""
        if token not in self._known:
            raise NotFound("the console no longer has the rows that it has counted: select them again")
        return self._known[token]

    def close(self) -> None:
        for _, task in self._known.values():
            task.cancel()
