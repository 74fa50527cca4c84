"""Updates, pauses, resumes and triggers a job that has not ended.

Changes and claims both lock the job's row, so they never overlap. A due tick was either claimed before the change, or
the change itself turns it into a run or skips it. The job's row keeps a record of its latest changes.
"""

import sys
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Conflict, Refused, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.base.storable import loads
from rota.sched.base.user_warnings import warn_user
from rota.sched.handlers.signature import check_args
from rota.sched.model import edits
from rota.sched.model.declared_schedules import (
    SUBMITTED,
    Memory,
    memories,
    memories_text,
    owner,
    stored_schedule,
    undone_by_deploy,
)
from rota.sched.model.edits import (
    Cancel,
    Change,
    Definition,
    Edited,
    Pause,
    Paused,
    PauseResult,
    Resume,
    Trigger,
    Triggered,
    Update,
)
from rota.sched.model.former_times import retimings
from rota.sched.model.planning import TickPlan
from rota.sched.model.request import args_text
from rota.sched.model.retry_and_policy import DEFAULTS, Policy
from rota.sched.store.common.calendars import bound_and_locked, stored_bound
from rota.sched.store.common.calls_by_name import announced, handler_of
from rota.sched.store.common.limits.held import pause_ticks, resume_ticks, revise_ticks
from rota.sched.store.common.receipts import lock_receipt, write_receipt
from rota.sched.store.common.watches import watch_again, watch_runs
from rota.sched.timing.calendars import meanings
from rota.sched.timing.due_ticks import Advance
from rota.sched.timing.edit import Amended, Switch, TimingState, amend
from rota.sched.timing.recompute import corrected, zone_mark
from rota.sched.timing.schedule import Once, Schedule, When
lazy from rota.sched.store.common.changes.statements import StoredJob
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

CHANGES = 20
"""The number of changes that a job's record keeps."""


def note_declared(store: Store, job_id: str, row: StoredJob, *, cancelled: bool = False) -> Queries[Memory]:
    """Updates and returns the memory of a locked schedule. If it has none and no app declares it, it gets an empty one."""
    if row.name is None:
        return Memory()
    app = owner(row.policy) or SUBMITTED
    tenant = row.tenant if app == SUBMITTED else None  # an app can give its schedule another tenant
    known = memories((yield from store.declarations([row.name], tenant)).get(row.name))
    if app == SUBMITTED and app not in known:
        return Memory()
    memory = known.get(app, Memory())
    memory = Memory() if app == SUBMITTED and memory.job != job_id else memory
    memory = memory.of_job(job_id, (yield from stored_bound(store, row.schedule)), row.scheduled_for, row.runs_so_far)
    if cancelled:
        memory = memory.cancelled(row.paused_by, row.paused_reason)
    if memory != known.get(app):
        yield from store.write_declarations({row.name: memories_text({**known, app: memory})}, tenant)
    return memory


def warn_if_declared(row: StoredJob, change: Update | Cancel) -> None:
    """Warns a user who is about to change a declared schedule by hand."""
    if not change.from_code and (text := undone_by_deploy(row.name, row.policy, cancel=isinstance(change, Cancel))):
        warn_user(text)


def _set_pause(store: Store, name: str, change: Pause | Resume) -> Queries[PauseResult]:
    """Pauses or resumes a locked job. A second pause changes nothing."""
    found = yield from store.lock_pause(name, queue=False)
    assert found is not None
    now, old = found
    if isinstance(change, Pause):
        state = old if old.paused and old.by else Paused(True, change.by, rfc3339(now), change.reason or None)
    else:
        state = Paused(False) if old.paused else old
    if state is not old:
        yield from store.write_pause(name, state, queue=False)
    return PauseResult(name, state.paused, state is not old, state.by, state.at, state.reason)


def _definition(row: StoredJob) -> Definition:
    when = Once(at=row.scheduled_for) if row.schedule is None else stored_schedule(row.schedule)
    policy = Policy.from_json(row.policy)
    return Definition(row.handler, row.queue, row.tenant, args_text(row.args, sys.maxsize), when, policy)


def _timing(row: StoredJob) -> TimingState:
    last = next(reversed(retimings(row.changes)), None)
    return TimingState(
        row.scheduled_for,
        row.next_run_at or row.scheduled_for,
        datetime.fromisoformat(last["at"]) if last else row.created_at,
        paused=row.paused and row.paused_by is not None,
        live=row.live,
        runs=row.runs_so_far,
        missed=row.missed,
        ahead=row.ahead,
        switch=Switch.from_json(last["switch"]) if last and "switch" in last else None,
    )


@dataclass(frozen=True, slots=True)
class LockedJob:
    """A job whose row is locked, with its definition and its position in its schedule (`timing`)."""

    store: Store
    id: str
    row: StoredJob
    old: Definition
    timing: TimingState

    @classmethod
    def of(cls, store: Store, job_id: str, row: StoredJob) -> LockedJob:
        return cls(store, job_id, row, _definition(row), _timing(row))

    def bound(self) -> Queries[LockedJob]:
        """Returns the job with its calendar, and with the cursor that `recompute_cursors.py` would give it."""
        if not isinstance(self.old.when, Schedule) or self.old.when.calendar is None:
            return self
        row, timing = self.row, self.timing
        if schedule := (yield from stored_bound(self.store, row.schedule)):
            with suppress(UsageError, ValueError, TypeError):  # an update has to be able to mend a damaged row
                tick, due, mark = corrected(
                    schedule, self.id, timing.cursor, timing.due, row.now, row.zone_data, back=False
                )
                row = row._replace(scheduled_for=tick, next_run_at=due, zone_data=mark)
        return LockedJob(self.store, self.id, row, replace(self.old, when=schedule), _timing(row))

    def carry_out(self, change: Change[Any]) -> Queries[Any]:
        if isinstance(change, Update):
            done = yield from (yield from self.bound())._update(change)  # noqa: SLF001 - the same class
            yield from write_receipt(
                self.store, self._receipt(change), done.version, done.run, done.changed, change.digest
            )
            return done
        if isinstance(change, Trigger):
            return (yield from self._trigger(change))
        assert isinstance(change, Pause | Resume)
        return (yield from self._pause(change))

    def _receipt(self, change: Change[Any], kind: type | None = None) -> str | None:
        """Only AMQP commands get receipts, because their copies can arrive after any number of other changes."""
        counts = change.sender and not (isinstance(change, Update) and change.dry_run)
        return f"{(kind or type(change)).__name__} {self.id} {change.id}" if counts else None

    def _done(self, change: Change[Any], *did: str) -> Queries[dict[str, Any] | None]:
        """The receipt or record of this change, if it has already been carried out as one of the kinds `did`."""
        if receipt := (yield from lock_receipt(self.store, self._receipt(change))):
            done = dict(zip(("version", "run", "changed", "digest"), receipt, strict=False))
            if not isinstance(change, Update) or done["digest"] == change.digest:
                return done
            if done["changed"] or done["run"]:
                raise Conflict(f"another update of job {self.id} has already used this message_id: use a new one")
        other = Trigger if isinstance(change, Update) else Update
        if (yield from lock_receipt(self.store, self._receipt(change, other))):
            return None  # the record with this id belongs to that command
        return next((c for c in self.row.changes if c["id"] == change.id and c["did"] in did), None)

    def _record(self, change: Change[Any], did: str, **more: Any) -> Queries[None]:
        at, reason = rfc3339(self.row.now), change.reason or None
        entry = {"id": change.id, "did": did, "by": change.by, "reason": reason, "at": at, **more}
        yield from self.store.note(self.id, entry, CHANGES)

    def _pause(self, change: Pause | Resume) -> Queries[PauseResult]:
        waits = bool(self.old.policy.needs)
        whole = waits and isinstance(change, Resume) and (yield from self.store.paused_waiters([self.id])).get(self.id)
        state = yield from _set_pause(self.store, self.id, change)
        if waits and state.paused and change.members:
            yield from self.store.note_members_paused(self.id)
        if state.changed:
            yield from self._record(change, "paused" if state.paused else "resumed", version=self.row.version)
            if self.timing.live:
                yield from (pause_ticks if state.paused else resume_ticks)(self.store, self.id)
            if not state.paused:
                yield from self.store.wake(self.id, at_once=bool(self.timing.live))
        return replace(state, waits=waits, members=0 if whole else None)

    # Extra runs.

    def _trigger(self, change: Trigger) -> Queries[Triggered]:
        """Adds an extra run, scheduled for now. Raises Refused if the overlap policy forbids it next to a live run."""
        done = yield from self._done(change, "triggered")
        if done is not None:
            return Triggered(RunKey(self.id, done["run"]), self.timing.paused)
        self._refuse_if_waiting()
        self._check_overlap(self.old.when)
        run = yield from self._run_now(self.old.policy)
        yield from self._record(change, "triggered", version=self.row.version, run=run)
        yield from write_receipt(self.store, self._receipt(change), self.row.version, run)
        yield from self.store.wake(self.id, at_once=True)
        return Triggered(RunKey(self.id, run), self.timing.paused)

    def _refuse_if_waiting(self) -> None:
        if self.old.policy.needs:
            remedy = f"`rota explain {self.id}` lists them. Pause this job, or cancel it and submit it again"
            raise Refused(f"job {self.id} waits for other jobs, so its time cannot change: {remedy}")

    def _run_now(self, policy: Policy) -> Queries[str]:
        yield from self.store.add_run(self.id, self.row.now)
        yield from watch_runs(self.store, self.id, policy.to_json(), [rfc3339(self.row.now)], self.row.now)
        return rfc3339(self.row.now)

    def _check_overlap(self, when: When | None) -> None:
        """Raises Refused for a one-off job, and if the overlap policy forbids a second run next to a live one."""
        if isinstance(when, Once):
            remedy = f"`rota update {self.id} --in 0s` makes it due now"
            raise Refused(f"job {self.id} runs once, and only schedules can have extra runs: {remedy}")
        if self.timing.live and isinstance(when, Schedule) and when.overlap != "allow":
            raise Refused(
                f"a run of job {self.id} is alive, and overlap={when.overlap} allows no second one: wait for it to end "
                f"(`rota runs --job {self.id}`), or cancel it"
            )

    # Updates.

    def _update(self, change: Update) -> Queries[Edited]:
        """Changes a job's definition, and computes its next tick.

        First runs or skips the ticks that were due under the old definition.
        """
        done = yield from self._done(change, "changed", "triggered")
        if done is not None:
            return self._unchanged(done["version"], changed=done.get("changed", True), run=done.get("run"))
        old, version = self.old, self.row.version
        new = edits.revised(self.id, old, change, self.row.now, self.timing.cursor)
        new = yield from self._with_defaults(new, change)
        if isinstance(new.when, Schedule):
            new = replace(new, when=(yield from self._with_calendar(new.when)))
        if new.when != old.when or change.run_now:
            self._refuse_if_waiting()
        yield from self._check_update(new, change)
        if new == old and not change.run_now:
            return self._unchanged(version, changed=False)
        if change.version is not None and change.version != version:
            raise edits.stale(self.id, version, change.version, self.row.changes)
        if change.run_now:
            self._check_overlap(new.when)
        dropped = edits.dropped_args(self.row.args, change.args)
        plan, version = (yield from self._amended(new)), version + (new != old)
        if new != old:
            warn_if_declared(self.row, change)
        run = None if change.dry_run else (yield from self._store(change, new, version, plan))
        settled = plan.settled
        assert settled.next is not None
        assert settled.due is not None
        return Edited(
            self.id,
            version,
            changed=True,
            next=rfc3339(settled.next),
            due=rfc3339(settled.due) if self.row.next_run_at else None,
            runs=len(settled.fire),
            skipped=len(settled.skipped),
            run=run,
            dropped=dropped,
            next_ticks=edits.next_ticks(new.when, settled.next, plan.left),
        )

    def _with_defaults(self, new: Definition, change: Update) -> Queries[Definition]:
        """Gives the job its handler's priority or deadline if the update has removed its own."""
        removed = [name for name in DEFAULTS if name in change.parts and not change.parts[name]]
        if change.from_code or not removed:
            return new
        row = handler_of(new, (yield from announced(self.store, [new.handler])))
        defaults = {name: row.options.get(name) for name in removed} if row else {}
        return replace(new, policy=new.policy.with_defaults(defaults))

    def _with_calendar(self, new: Schedule) -> Queries[Schedule]:
        """Binds the new schedule. If it keeps its calendar, it gets the very definition that the old one has."""
        old, names = self.old.when, meanings(new.own_calendar, self.old.tenant) if new.own_calendar else ()
        if isinstance(old, Schedule) and old.days is not None and old.calendar in names:
            return new.using(old.days)
        return (yield from bound_and_locked(self.store, new, self.old.tenant))

    def _store(self, change: Update, new: Definition, version: int, plan: Amended) -> Queries[str | None]:
        """Carries out the plan of an update. Returns the extra run, if it adds one."""
        old = self.old
        revising = bool(self.timing.live) and replace(new, when=old.when) != old
        if plan.settled.fire or plan.settled.skipped:
            yield from self._settle(plan, new.when)
        columns = self._columns(new, version, plan)
        yield from self.store.redefine(self.id, columns)
        yield from watch_again(self.store, self.id, old.policy, new.policy, columns["scheduled_for"], self.row.now)
        if new.when != old.when:
            moved = {name: columns[name] for name in ("schedule", "scheduled_for", "runs", "runs_left")}
            yield from note_declared(self.store, self.id, self.row._replace(**moved))
        if revising:
            yield from revise_ticks(self.store, self.id, plan.settled.fire)
        run = (yield from self._run_now(new.policy)) if change.run_now else None
        before, after = edits.differences(old, new)
        more: dict[str, Any] = {"from": before, "to": after} | ({"run": run} if run else {})
        more |= {"switch": plan.switch.to_json()} if plan.switch else {}
        yield from self._record(change, "triggered" if new == old else "changed", version=version, **more)
        yield from self.store.wake(self.id, at_once=bool(plan.ready or run or revising))
        return run

    def _check_update(self, new: Definition, change: Update) -> Queries[None]:
        """Rejects arguments that the handler cannot take, and changes to a job that the sender may not submit.

        Does not check arguments if no worker has announced the handler, or if several apps have it.
        """
        old = self.old
        if (change.args is not None or change.arg) and not change.checked:
            row = (yield from self.store.known_handlers([new.handler])).get(new.handler)
            if row is not None and not row.rivals:
                check_args(row.schema, change.args or loads(new.args), new.handler)
        if change.sender is not None and (new.args, new.queue) != (old.args, old.queue):
            job = (change.sender.user, new.handler, new.queue, new.tenant)
            refusals = yield from self.store.unsubmittable([job])
            if refusals:
                raise refusals[0]

    def _amended(self, new: Definition) -> Queries[Amended]:
        timing, now = self.timing, self.row.now
        if isinstance(new.when, Once):
            at = new.when.at
            assert at is not None
            return Amended(Advance((), (), at, timing.due if at == timing.cursor else max(at, now), timing.missed))
        assert new.when is not None
        old = self.old.when if isinstance(self.old.when, Schedule) else None
        if old and timing.missed != 0 and (passed := timing.passed(old)):
            tick = rfc3339(passed)
            rows = yield from self.store.recorded(self.id, tick, tick, glance=True)
            timing = replace(timing, backfilled=any(row.state != "skipped" for row in rows))
        return amend(old, new.when, self.id, replace(timing, paused=self.row.paused), now)

    def _settle(self, plan: Amended, new: When | None) -> Queries[None]:
        """Turns ticks that were due under the old definition into runs and history, as a claim does."""
        assert isinstance(new, Schedule)  # a one-off job has nothing to settle
        ticks = TickPlan(self.row.now)
        ticks.take(self.id, plan.settled, new)
        cancels = isinstance(self.old.when, Schedule) and self.old.when.overlap == "cancel_other"
        if cancels and plan.settled.runs and self.timing.live:
            ticks.replaced.append((self.id, plan.settled.runs[0].at))
        yield from self.store.settle_ticks(self.id, ticks, dict(zip(plan.settled.fire, plan.ready, strict=True)))

    def _columns(self, new: Definition, version: int, plan: Amended) -> dict[str, Any]:
        zone_data = self.row.zone_data
        if isinstance(new.when, Schedule) and plan.settled.next is not None and plan.switch:
            zone_data = zone_mark(new.when, plan.settled.next)
        return {
            "queue": new.queue,
            "args": new.args,
            "schedule": new.when.to_json() if isinstance(new.when, Schedule) else None,
            "policy": new.policy.to_json() if new.policy else None,
            "version": version,
            "request": new.request if self.row.name is not None else None,
            "scheduled_for": plan.settled.next,
            "next_run_at": plan.settled.due,
            "runs": self.timing.runs + len(plan.settled.fire) or None,
            "runs_left": plan.left,
            "zone_data": zone_data,
        }

    def _unchanged(self, version: int, *, changed: bool, run: str | None = None) -> Edited:
        cursor, due = self.timing.cursor, rfc3339(self.timing.due) if self.row.next_run_at else None
        ticks = edits.next_ticks(self.old.when, cursor, self.row.runs_left)
        return Edited(self.id, version, changed, rfc3339(cursor), due, run=run, next_ticks=ticks)
