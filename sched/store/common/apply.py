"""Changes the stored schedules of an app to match its code, in one transaction. Workers and `rota apply` use this.

A schedule that has a row in `job` is compared with the code. A schedule without a row is new, has ended or was
cancelled. It gets a new job if its declaration still allows a tick before its `end` and within `max_runs`
(`schedule_jobs.py`).

An app and a name identify a declared schedule, so it keeps its count when the code gives it another tenant.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from rota.sched.base.errors import Conflict, Refused
from rota.sched.model.declared_schedules import (
    CALENDAR,
    Applied,
    Memory,
    calendar_difference,
    difference,
    memories,
    memories_text,
    next_run,
    owner,
    runs_so_far,
    update_to,
    with_stored_ticks,
)
from rota.sched.model.edits import Cancel, Pause, next_ticks
from rota.sched.store.common.calendars import bound, read_calendars, stored_bound, write_calendar
from rota.sched.store.common.calls_by_name import completed, unchecked
from rota.sched.store.common.changes import LockedJob, note_declared
from rota.sched.store.common.large_args import whole
from rota.sched.store.common.schedule_jobs import after_end, continue_at, end_locked, memory_of, retimed, schedule_of
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.views import Filter, Row
from rota.sched.timing.edit import Exhausted
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries
lazy from rota.sched.timing.calendars import Calendar


def apply_calendars(
    store: Store, calendars: Sequence[Calendar], keeps: Collection[tuple[str, str]] = ()
) -> Queries[list[Applied]]:
    """Stores declared calendars, and returns what differed. It removes none, because any schedule may use them.

    keeps: the stored versions that have to stay, each as `calendar NAME` and its stamp.
    """
    if not calendars:
        return []
    yield from store.lock_declarations()
    stored, done = (yield from read_calendars(store, {each.name for each in calendars})), []
    for new in sorted(calendars, key=lambda each: each.name):
        old = stored.get(new.name)
        if not (old and (CALENDAR + old.name, old.stamp) in keeps) and (step := calendar_difference(old, new)):
            yield from write_calendar(store, new)
            done.append(step)
    return done


def apply_schedules(  # noqa: PLR0913 - the whole request
    store: Store, app: str, jobs: Sequence[NewJob], by: str, *, prune: bool, keeps: Callable[[Row], bool] | None = None
) -> Queries[list[Applied]]:
    """Stores the declared schedules `jobs`, and returns what differed. Raises Conflict if a name belongs to another schedule.

    prune: also end the app's other schedules.
    keeps: selects the stored schedules of this app that have to stay as they are.
    """
    yield from store.lock_declarations()
    jobs = yield from completed(store, jobs, unchecked(jobs))
    ids = yield from store.declared_jobs(app, [str(job.name) for job in jobs])
    named, tenants = {}, {job.name: job.tenant for job in jobs}
    for brief in (yield from store.rows("schedule", Filter(jobs=ids, limit=None))) if ids else ():
        if row := (yield from whole(store, "schedule", brief)):
            in_the_way = row["name"] not in named and row["tenant"] == tenants.get(row["name"])
            if owner(row["policy"]) == app or in_the_way:
                named[row["name"]] = row
    kept = {name for name, row in named.items() if keeps and owner(row["policy"]) == app and keeps(row)}
    jobs, named = [job for job in jobs if job.name not in kept], {n: row for n, row in named.items() if n not in kept}
    applying = _Apply(store, app, by, (yield from store.clock()))
    yield from applying.recall([str(job.name) for job in jobs])
    done = []
    for job in jobs:
        step = yield from applying.declare(job, named.pop(job.name, None))
        done += [step] if step else []
    yield from applying.finish()
    done = [step._replace(next_ticks=applying.ticks[step.name]) if step.what == "changed" else step for step in done]
    for name, row in sorted(named.items()):
        if prune and owner(row["policy"]) == app and (stored := (yield from store.lock_job(row["id"], None))):
            cancel = Cancel(by, f"no longer in the code of app {app}", from_code=True)
            yield from end_locked(store, row["id"], stored, cancel)
            done.append(Applied(name, "removed", {}, {}))
    return done


@dataclass
class _Apply:
    """The state of an apply.

    known: the stored records (`Memory`) of the declared schedules, by name and app.
    learned: the memories of this app that have changed.
    new: the jobs to store.
    before: by name, the old job of each schedule that gets another handler or tenant. The new job continues at the
    old job's next tick.
    ticks: by name, the next ticks of each schedule that is changed.
    """

    store: Store
    app: str
    by: str
    now: datetime
    known: dict[str, dict[str, Memory]] = field(default_factory=dict)
    learned: dict[str, Memory] = field(default_factory=dict)
    new: list[tuple[NewJob, Memory]] = field(default_factory=list)
    before: dict[str, LockedJob] = field(default_factory=dict)
    ticks: dict[str, tuple[str, ...]] = field(default_factory=dict)

    @property
    def reason(self) -> str:
        return f"declared by app {self.app}"

    def recall(self, names: Sequence[str]) -> Queries[None]:
        texts = yield from self.store.declarations(names)
        self.known |= {name: memories(texts.get(name)) for name in names}

    def _memory(self, job: NewJob) -> Memory | None:
        return self.known[str(job.name)].get(self.app)

    def _learn(self, job: NewJob, memory: Memory) -> None:
        memory = memory._replace(request=job.request)
        if memory != self._memory(job):
            self.learned[str(job.name)] = memory

    def declare(self, job: NewJob, row: Row | None) -> Queries[Applied | None]:
        """Creates, changes or ends one schedule to match its declaration `job`.

        `row` is the stored schedule with that name.
        """
        job = job._replace(when=(yield from bound(self.store, schedule_of(job), job.tenant)))
        if row is None or owner(row["policy"]) != self.app:
            return (yield from self._without_row(job, row))
        job = with_stored_ticks(job, row)
        step, memory = difference(row, job), self._memory(job) or Memory()
        if step is not None:
            return (yield from self._change(job, row["id"], step))
        # The memory is missing or outdated if an earlier release of Rota has stored the job.
        if (memory.job, memory.request) != (row["id"], job.request):
            cursor = datetime.fromisoformat(row["scheduled_for"])
            runs = runs_so_far(row["schedule"], row["runs_left"], None)
            schedule = yield from stored_bound(self.store, row["schedule"])
            self._learn(job, memory.of_job(row["id"], schedule, cursor, runs))
        return None

    # A schedule that has a row.

    def _change(self, job: NewJob, job_id: str, step: Applied) -> Queries[Applied | None]:
        """Updates a stored job, or ends it. A change of the handler or the tenant ends the job and plans a new one."""
        row = yield from self.store.lock_job(job_id, None)
        if row is None:  # it has just ended
            yield from self.recall([step.name])
            return (yield from self._without_row(job, None))
        memory = yield from note_declared(self.store, job_id, row)
        self.known[step.name][self.app] = memory
        cancel = Cancel(self.by, self.reason, from_code=True)
        try:
            if (row.handler, row.tenant) == (job.handler, job.tenant):
                edited = yield from self.store.change(job_id, update_to(job, self.by, self.reason)).queries()
                yield from self.recall([step.name])
                self._learn(job, self._memory(job) or memory)
                self.ticks[step.name] = edited.next_ticks
                return step if edited.changed else None
            before = self.before[step.name] = yield from retimed(self.store, job_id, row, job, self.by)
        except Exhausted:
            yield from end_locked(self.store, job_id, row, cancel)
            self._learn(job, memory.cancelled(row.paused_by, row.paused_reason))
            return step._replace(what="ended")
        memory = yield from memory_of(self.store, memory, job_id, before.row)
        yield from self.store.change(job_id, cancel).queries()
        goes_on = self._add(job, memory.cancelled(row.paused_by, row.paused_reason))
        return step if goes_on else step._replace(what="ended")

    # A schedule without a row.

    def _without_row(self, job: NewJob, other: Row | None) -> Queries[Applied | None]:
        """Declares a schedule for which this app has no row.

        `other` is a schedule with the same name from another app or a submit.
        """
        memory = yield from after_end(self.store, job, self.known[str(job.name)], self.app)
        if not self._add(job, memory):
            news = memory.request not in {"", job.request} or (memory.job is None and not memory.request)
            return Applied(str(job.name), "ended", {}, {}) if news else None
        if other is not None:
            whose = f"app {owner(other['policy'])}" if owner(other["policy"]) else "a submit"
            raise Conflict(
                f"schedule {job.name!r} comes from {whose}: give yours another name, or cancel the other one first"
            )
        return difference(None, job)

    def _add(self, job: NewJob, memory: Memory) -> bool:
        """Plans a new job for `finish` to store, unless the schedule has ended. Returns whether it has planned one."""
        schedule = memory.continued(schedule_of(job)).anchored(self.now)
        first = next_run(schedule, memory.runs, self.now)
        if first is None:
            self._learn(job, memory)
            return False
        self.new.append((job._replace(when=schedule), memory))
        self._learn(job, memory.of_job(job.id, schedule, first, memory.runs))
        return True

    def finish(self) -> Queries[None]:
        """Stores the new jobs and the changed memories.

        A new job inherits the run count and the pause of the job that it replaces.
        """
        answers = (yield from submit_jobs(self.store, [job for job, _ in self.new]).queries()) if self.new else []
        for (job, memory), answer in zip(self.new, answers, strict=True):
            if isinstance(answer, Refused):
                raise answer
            if memory.runs or job.name in self.before:
                row = yield from continue_at(self.store, job, answer.id, memory.runs, self.before.get(str(job.name)))
                self._learn(job, (yield from memory_of(self.store, memory, answer.id, row)))
                when = yield from stored_bound(self.store, row.schedule)
                self.ticks[str(job.name)] = next_ticks(when, row.scheduled_for, row.runs_left)
            if pause := memory.pause or (yield from _pause_of_runs(self.store, memory.job)):
                yield from self.store.change(answer.id, Pause(*pause)).queries()
        changed = {name: memories_text({**self.known[name], self.app: memory}) for name, memory in self.learned.items()}
        if changed:
            yield from self.store.write_declarations(changed)


def _pause_of_runs(store: Store, job_id: str | None) -> Queries[list[Any] | None]:
    """The user who has paused the runs of an ended schedule, and the reason."""
    runs = (yield from store.rows("run", Filter(job=job_id, limit=None))) if job_id else []
    return next(([run["paused_by"], run["paused_reason"]] for run in runs if run.get("paused_by")), None)
