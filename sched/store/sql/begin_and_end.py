"""Attempts in the SQL store, from their begin to their end. The rules are in `rota.sched.model.run`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Begins, End, Standing
from rota.sched.model.run import Run, pause_without_handler, unknown_to_worker, with_limits
from rota.sched.store.sql import checkpoints
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.sql.replaced import without_replaced
from rota.sched.store.transaction import Query, Steps, transaction

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence


class BeginAndEnd(Base):
    """Decides whether a worker may begin a run, and whether it may store the end."""

    @transaction()
    def begin(
        self,
        member: int,
        refs: Sequence[tuple[RunKey, int]],
        handlers: Collection[str] | None = None,
        unknown_after: float = 3600.0,
    ) -> Steps[Begins]:
        """Begins runs under their dispatch numbers, if the worker has their handler."""
        yield from self.check_live(member)
        runs, locked = yield from self.free_runs_of([key for key, _ in refs])
        now = yield from self.now()
        replaced = yield from without_replaced(runs.values(), now)
        runs |= replaced
        ready, late, unknown = [], [], []
        for key, dispatch in refs:
            run = runs.get(key)
            if run is None or not run.live:
                continue
            if run.late(now):
                late.append(run.expired(now))
            elif handlers is not None and run.handler not in handlers and run.idle:
                unknown.append((run, dispatch))
            elif run.may_begin(dispatch, now):
                ready.append((yield from checkpoints.restored(run)))
        fences = (yield from self.numbers(len(ready))) if ready else []
        begun = [run.begun(member, fence, now) for run, fence in zip(ready, fences, strict=True)]
        missing = yield from self._lack(
            [run for run, dispatch in unknown if run.dispatch == dispatch], now, unknown_after
        )
        yield from self.write([*begun, *late, *missing, *replaced.values()])
        runs |= {run.key: run for run in (*begun, *late, *missing)}
        taken = {run.key for run in begun}
        refused = yield from self._standings([key for key, _ in refs if key not in taken], runs | locked, now)
        refused |= {key: refused[key]._replace(locked=True) for key in locked}
        pause = pause_without_handler(unknown_after)
        for run, _ in unknown:
            if refused[run.key].state is not None:
                refused[run.key] = refused[run.key]._replace(seconds=max(pause, refused[run.key].seconds))
        deaths = [run.to_death() for run in missing if not run.live]
        return Begins([run.to_begun() for run in begun], refused, len(late), deaths)

    @staticmethod
    def _lack(runs: Iterable[Run], now: str, after: float) -> Steps[list[Run]]:
        """Notes that a worker lacks the handlers of these runs."""
        runs, h = list(runs), t.handler.c
        if not runs:
            return []
        latest = (
            sa.select(h.name, sa.func.max(h.seen_at)).where(h.name.in_({run.handler for run in runs})).group_by(h.name)
        )
        seen: dict[str, str] = dict((yield Query(latest)))
        return [run.without_handler(seen.get(run.handler), now, after) for run in runs]

    @transaction()
    def settle(self, ends: Sequence[End]) -> Steps[dict[RunKey, Standing]]:
        """Stores the ends and the progress of attempts. Returns only the refused ones, with the current state of their runs."""
        return (yield from self._settle(ends))

    @transaction()
    def commit_checkpoint(self, end: End) -> Steps[dict[RunKey, Standing]]:
        """Like `settle` for one checkpoint, which also outlasts a redrive. A new one shows that the run is no poison."""
        refused = yield from self._settle([end])
        if not refused and (yield from checkpoints.keep(end.key, str(end.result))):
            runs = yield from self.runs_of([end.key])
            yield from self.write(run._replace(losses=0) for run in runs.values() if run.losses)
        return refused

    def _settle(self, ends: Sequence[End]) -> Steps[dict[RunKey, Standing]]:
        keys, refused = {end.key for end in ends}, []
        if any(end.waits for end in ends):
            runs, locked = (yield from self.runs_of(keys)), dict[RunKey, Run]()
        else:
            runs, locked = yield from self.free_runs_of(keys)
        if any(end.kind in {"retry", "snooze"} for end in ends):
            limits = yield from self.limits_of(runs.values())
            ends = [with_limits(end, run, limits(run)) if (run := runs.get(end.key)) else end for end in ends]
        now, before = (yield from self.now()), dict(runs)
        for end in ends:
            after = runs[end.key].settled(end, now) if end.key in runs else None
            if after is not None:
                runs[end.key] = after
            elif end.kind not in {"completed", "pardon"}:
                refused.append(end.key)
        runs |= yield from without_replaced(runs.values(), now)
        yield from self.write(run for key, run in runs.items() if run is not before[key])
        standings = yield from self._standings([*refused, *locked], runs | locked, now)
        return standings | {key: standings[key]._replace(locked=True) for key in locked}

    @transaction()
    def compare(
        self,
        member: int,
        executing: Collection[tuple[RunKey, int]],
        doubtful: Collection[RunKey] = (),
        progress: Sequence[End] = (),
    ) -> Steps[set[tuple[RunKey, int]]]:
        """Compares the worker's runs with the store's, and stores progress. Returns the runs that the worker should cancel."""
        free, locked = yield from self.free_runs_of({*doubtful, *(key for key, _ in executing)})
        runs = free | locked
        owned = {
            (key, run.fence or 0): run for key, run in runs.items() if run.state == "running" and run.owner == member
        }
        lost = {ref: run for ref, run in owned.items() if ref not in executing}
        back = [unknown_to_worker(*ref, run.attempt, run.cancel_requested) for ref, run in lost.items()]
        yield from self._settle([*back, *progress])
        return {ref for ref, run in owned.items() if run.cancel_requested and ref in executing}

    @staticmethod
    def _standings(keys: Collection[RunKey], runs: dict[RunKey, Run], now: str) -> Steps[dict[RunKey, Standing]]:
        """The current state of runs whose begin or end was refused."""
        owners = {runs[key].owner for key in keys if key in runs and runs[key].state == "running"}
        m = t.member.c
        rows = (yield Query(sa.select(m.id, m.beat_at, m.lease_s).where(m.id.in_(owners)))) if owners else []
        leases = {member: shifted(beat_at, lease) for member, beat_at, lease in rows}
        return {
            key: runs[key].standing(now, leases.get(runs[key].owner)) if key in runs else Standing(None) for key in keys
        }
