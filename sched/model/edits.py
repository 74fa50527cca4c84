"""Changes to stored jobs and queues: the requests, their results, and the updated definition of a job. Pure.

A change names only the fields that it changes. An update or trigger has an id, so it takes effect once even if it is sent again after a
lost response. An `Update` can name the version of the job that it was written for. If the job has another version, the update is
rejected.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from datetime import datetime, timedelta
from itertools import islice
from typing import Any, NamedTuple, cast

from rota.sched.base.arguments import check_count, check_flags, check_text
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Conflict, UsageError
from rota.sched.base.ids import RunKey, check_name, new_job_id, split_run
from rota.sched.base.masks import mask_json
from rota.sched.base.sizes import ARGS_LIMIT, HIGHEST_LIMIT, LEFT_OUT, for_record
from rota.sched.base.storable import loads, same
from rota.sched.model import request as requests
from rota.sched.model.hosted_tasks import ENVELOPES, changed_names, find_task
from rota.sched.model.retry_and_policy import OWN, Policy, given
from rota.sched.timing.advice import warn_of_exclusions
from rota.sched.timing.schedule import KINDS, Once, Schedule, When, in_local_time, when_from_json
from rota.sched.timing.schedule_policies import warn_about
from rota.sched.timing.ticks import ticks_from
from rota.sched.timing.zones import zone
lazy from rota.sched.model.access import Sender

_POLICY = frozenset(OWN)
_SCHEDULE = frozenset(f.name for f in fields(Schedule)) - {"local", "anchor", "days"}


# Results.


@dataclass(frozen=True, slots=True)
class Edited:
    """The result of `Client.update`.

    version: the new version of the job.
    changed: False if the job already had these values, and `run_now` was not set.
    next, due: the job's next tick, and the time when it is due. `due` is None while the job waits for other jobs or for its turn.
    runs: the number of ticks that were already due before the change and still run.
    skipped: the number of ranges of consecutive ticks that are skipped: they were already due, or their period has had its run.
    run: the extra run that `run_now` added.
    dropped: the names of the stored arguments that `args` has left out.
    next_ticks: the next three ticks of a schedule, the first of which is `next`.
    """

    job_id: str
    version: int
    changed: bool
    next: str
    due: str | None
    runs: int = 0
    skipped: int = 0
    run: str | None = None
    dropped: tuple[str, ...] = ()
    next_ticks: tuple[str, ...] = ()


def next_ticks(when: When | None, cursor: datetime, left: int | None) -> tuple[str, ...]:
    """The ticks that the answer to an edit names."""
    return tuple(map(rfc3339, islice(ticks_from(when, cursor, left), 3))) if isinstance(when, Schedule) else ()


class Paused(NamedTuple):
    """Whether a queue or job is paused, by whom, when and why.

    `by` is None if a scheduler has paused the job, because it could not compute the job's schedule.
    """

    paused: bool
    by: str | None = None
    at: str | None = None
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class PauseResult:
    """The result of pausing or resuming a job or queue. `Held` is another name for this class.

    paused: whether the job or queue is paused now.
    changed: False if it was already in this state.
    by, at, reason: who paused it, when and why. `by` is None if a scheduler paused the job because it cannot compute the
        schedule.
    waits: whether the job waits for other jobs, its members.
    members: the number of members that were paused or resumed with the job, including children. None if it has no such members.
    continues: the job runs once, and its attempt has begun. The pause stops only later attempts.
    """

    id: str
    paused: bool
    changed: bool
    by: str | None = None
    at: str | None = None
    reason: str | None = None
    waits: bool = False
    members: int | None = None
    continues: bool = False


Held = PauseResult


@dataclass(frozen=True, slots=True)
class Triggered:
    """The result of `Client.trigger`: the new run. If the job is paused, `paused` is true, but the run starts anyway."""

    key: RunKey
    paused: bool = False


@dataclass(frozen=True, slots=True)
class Cancelled:
    """The result of `Client.cancel`.

    job: whether any schedule or unclaimed job has ended. A one-off job that a scheduler has claimed counts only as a run.
    runs: the number of runs that have ended.
    asked: the number of running runs that received a stop request.
    running: the number of runs that are still running. They get no further attempt.
    targets: with filters or `members`, the ids of the jobs and the single runs (`JOB@TIME`) that were cancelled or asked to stop.
    more: whether more of them match beyond the limit.
    left_in_line: whether matching jobs stay in the lines of their order keys, because the state "waiting" did not select them.
    forbidden: with `members`, the number of unfinished members that go on, because the user of a `BrokerClient` may not change them.
    children: the ids of the jobs that were cancelled along, because they exist only for a `ctx.call` of a cancelled run. The numbers
        above do not count them.
    members: the same for the jobs that exist only for the `needs` of a cancelled job, at all depths.
    remaining: with `future_only`, the number of live runs that the cancel has left alone.
    """

    job: bool
    runs: int
    asked: int
    running: int
    targets: tuple[str, ...] = ()
    more: bool = False
    left_in_line: bool = False
    forbidden: int = 0
    children: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    remaining: int = 0

    def to_json(self) -> dict[str, Any]:
        """The keys are job, runs, asked and running, and children, members and remaining if there are any."""
        counts = {"job": self.job, "runs": self.runs, "asked": self.asked, "running": self.running}
        counts |= {"remaining": self.remaining} if self.remaining else {}
        return counts | {name: [*ids] for name in ("children", "members") if (ids := getattr(self, name))}

    @property
    def nothing(self) -> bool:
        """Whether there was nothing to cancel, because the job or run had ended."""
        return not (self.job or self.runs or self.asked or self.running)


# Requests.


@dataclass(frozen=True, slots=True)
class Change[T]:
    """A change to a stored job or queue. `T` is the type of its result. Raises UsageError for text that cannot be stored.

    by, reason: who requests the change and why, for the job's record.
    id: identifies the change. If it is sent twice with the same id, it takes effect once.
    sender: the AMQP user who sent the change. None for Python and the command line, which may change everything.
    from_code: the change stores what an app declares, so no deploy undoes it.
    """

    by: str
    reason: str | None = None
    id: str = field(default_factory=new_job_id)
    sender: Sender | None = None
    from_code: bool = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        check_text("" if self.reason is None else self.reason, "reason", requests.REASON_LIMIT)
        check_text(self.by, "by", requests.SCOPE_LIMIT)


class Trigger(Change[Triggered]):
    """Starts an extra run of a schedule now. Its ticks do not change."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Pause(Change[PauseResult]):
    """Pauses a job, or with `queue` a whole queue. Schedulers do not claim paused jobs.

    members: pause all jobs that this job waits for, and not only those that exist only for it
        (`rota.sched.client.members.pausing`).
    """

    queue: bool = False
    members: bool = False


@dataclass(frozen=True, slots=True)
class Resume(Change[PauseResult]):
    """Resumes a job, or with `queue` a whole queue. `members` is as for `Pause`."""

    queue: bool = False
    members: bool = False


@dataclass(frozen=True, slots=True)
class Cancel(Change[Cancelled]):
    """Cancels a job and its live runs, or a single run (JOB@T). `running` also stops running runs.

    own_members: also cancel the members that exist only for the job. False if the caller cancels all members itself.
    future_only: end a schedule, and leave its live runs alone.
    """

    running: bool = False
    own_members: bool = True
    future_only: bool = False

    def __post_init__(self) -> None:
        Change.__post_init__(self)
        check_flags(running=self.running, future_only=self.future_only)
        self.refuse_with_future_only(running=self.running)

    def refuse_with_future_only(self, **given: bool) -> None:
        """Raises UsageError if the cancel has `future_only`, and one of these options is set."""
        if self.future_only and (name := next(filter(given.get, given), None)):
            raise UsageError(f"future_only lets current runs go on, but {name} cancels their work: give one of them")

    @property
    def why(self) -> str:
        """The reason that history records."""
        return f"cancelled by {self.by}: {self.reason}" if self.reason else f"cancelled by {self.by}"


@dataclass(frozen=True, slots=True)
class Update(Change[Edited]):
    """Changes the definition of a job.

    when: a new schedule with all its policies, or a new time for a job that runs once.
    parts: new values for single fields of Schedule and Policy, and for `queue`. None restores the default.
    args: all new arguments.
    arg: new values for some arguments.
    version: the version of the job that this change was written for. None accepts any version.
    run_now: also start an extra run now.
    checked: the caller has validated `args` against the handler's code. The store then skips its own check, because the
        signature that workers have announced may be older.
    digest: a short hash of its AMQP message, which distinguishes a copy from another update with the same id.
    dry_run: give the answer, and change nothing.
    implied: those of `parts` that come from the handler (`Policy.implied`).
    """

    when: When | None = None
    parts: Mapping[str, Any] = field(default_factory=dict)
    args: Mapping[str, Any] | None = None
    version: int | None = None
    run_now: bool = False
    checked: bool = False
    arg: Mapping[str, Any] | None = None
    digest: str | None = None
    dry_run: bool = False
    implied: Sequence[str] = ()

    def __post_init__(self) -> None:
        Change.__post_init__(self)
        _check_parts(self.parts, self.when)
        warn_about(self.parts.get("catchup_limit"))
        if self.version is not None:
            check_count(self.version, "version")
        check_flags(run_now=self.run_now, dry_run=self.dry_run)
        check_new_args(self.args, self.arg)
        if self.when is None and not self.parts and self.args is None and not self.arg and not self.run_now:
            raise UsageError("nothing to change: give a schedule, a policy, a queue, args or run_now")


def check_new_args(args: Mapping[str, Any] | None, some: Mapping[str, Any] | None, name: str = "arg") -> None:
    """Raises UsageError unless the new arguments of an update or redrive can be stored. `name` is the keyword of `some`."""
    if args is not None and some is not None:
        raise UsageError(f"args and {name}: args replaces all arguments, and {name} changes some, so give one of them")
    for values in (args, some):
        if values is not None:
            requests.args_text(values)


def with_args(old: str, some: Mapping[str, Any]) -> str:
    """Returns the stored arguments with `some` of them replaced, as JSON text.

    Arguments that already exceed the default size limit were submitted under a raised limit. They may stay large, even
    if this process has not raised its limit.
    """
    return requests.args_text({**loads(old), **some}, HIGHEST_LIMIT if len(old.encode()) > ARGS_LIMIT else ARGS_LIMIT)


def dropped_args(stored: Iterable[str], args: Mapping[str, Any] | None) -> tuple[str, ...]:
    """Returns the names of the stored arguments that `args` lacks.

    Raises UsageError if a hosted task would lose its envelope, the argument that holds its id and its next steps.
    """
    dropped = tuple(name for name in stored if args is not None and name not in args)
    if envelope := next((name for name in dropped if name in ENVELOPES), None):
        raise UsageError(
            f"args replaces all arguments, including {envelope}, which holds the task's id and its next steps: "
            "change individual arguments with `update --arg` or `redrive --set-arg`"
        )
    return dropped


def _check_parts(parts: Mapping[str, Any], when: When | None) -> None:
    """Raises UsageError for unknown fields, and for fields that contradict each other."""
    known = _SCHEDULE | _POLICY | {"queue"}
    if unknown := set(parts) - known:
        names = ", ".join(sorted(known))
        raise UsageError(f"a job has no field {min(unknown)!r} to change: use when, args, {names}")
    if when is not None:
        requests.check_when(when)
        if twice := sorted(set(parts) & _SCHEDULE):
            raise UsageError(
                f"{twice[0]} cannot be combined with when, which replaces the whole schedule: put {twice[0]} into it"
            )
    if len(kinds := [kind for kind in KINDS if kind in given(parts)]) > 1:
        raise UsageError(
            f"{' and '.join(kinds)}: a schedule has either a cron expression, an interval or a rule, give one of them"
        )
    if "queue" in parts:
        check_name(parts["queue"], "queue")


def split_target(target: str, change: Change[Any]) -> tuple[str, str | None]:
    """Splits a target, `JOB` or the run `JOB@TIME`, into the job and the time.

    Raises UsageError for a run unless the change is a cancel that applies to runs.
    """
    job, tick = split_run(target)
    if tick is not None and not isinstance(change, Cancel):
        raise UsageError(f"{target!r} is a run, but only its job can be changed: give {job!r}")
    if tick is not None and isinstance(change, Cancel) and change.future_only:
        raise UsageError(f"{target!r} is a run, but future_only ends a schedule: give {job!r}")
    return job, tick


# The definition of a job, before and after an update.


@dataclass(frozen=True, slots=True)
class Definition:
    """The definition of a stored job. `when` is None if its schedule cannot be computed."""

    handler: str
    queue: str
    tenant: str | None
    args: str
    when: When | None
    policy: Policy

    @property
    def request(self) -> str:
        """The hash of this definition. A submit with the job's key or name is a duplicate if it has the same hash."""
        assert self.when is not None
        return requests.request_hash(self.handler, self.args, self.queue, self.tenant, self.when, self.policy)

    def to_json(self) -> dict[str, Any]:
        """Returns the fields by name, in the form of the job's record of changes."""
        when = {} if self.when is None else self.when.to_json()
        return {**when, **replace(self.policy, implied=None).to_json(), "args": loads(self.args), "queue": self.queue}


def revised(job_id: str, old: Definition, update: Update, now: datetime, cursor: datetime) -> Definition:
    """Returns the definition of a job after an update at `now`. Raises UsageError if the update is impossible.

    cursor: the job's next tick.
    """
    args = old.args if update.args is None else requests.args_text(update.args)
    new = replace(
        old,
        args=with_args(args, update.arg) if update.arg else args,
        queue=update.parts.get("queue", old.queue),
        when=_anchored(old.when, _revised_when(job_id, old.when, update, now), now, cursor),
        policy=_revised_policy(old.policy, update),
    )
    requests.check_policy(new.policy, new.when)
    if new.when != old.when:
        requests.check_when(new.when)
        warn_of_exclusions(job_id, new.when, now)
    return new


def _revised_policy(old: Policy, update: Update) -> Policy:
    own = {name: value for name, value in update.parts.items() if name in _POLICY}
    if isinstance(own.get("retry"), dict):
        own["retry"] = given({**(old.retry or {}), **own["retry"]}) or None
    implied = sorted({*(old.implied or ())} - own.keys() | {*update.implied}) or None
    return Policy.from_json(given({**old.to_json(), **own, "implied": implied})) if own else old


def _revised_when(job: str, old: When | None, update: Update, now: datetime) -> When:
    parts = {name: value for name, value in update.parts.items() if name in _SCHEDULE}
    if isinstance(old, Once) and (parts or isinstance(update.when, Schedule)):
        raise UsageError(
            f"job {job} runs once, and an update cannot change that: give at or after, or submit a schedule"
        )
    if isinstance(update.when, Once):
        if not isinstance(old, Once):
            raise UsageError(
                f"job {job} has a schedule, and an update cannot remove it: give cron or every, or submit another job"
            )
        return Once(at=update.when.at or now + timedelta(seconds=update.when.after or 0.0))
    when = update.when or (_rescheduled(old, parts) if parts else old)
    if when is None:
        raise UsageError(f"the schedule of job {job} cannot be computed: give a complete one with cron or every")
    return when


def _with_anchor(old: When | None, new: When) -> When:
    """Gives a schedule the anchor of the one that it replaces, if it is of the same kind. A `start` takes an anchor's place."""
    if not (isinstance(old, Schedule) and isinstance(new, Schedule)) or old.anchor is None or new.anchor is not None:
        return new
    same_kind = all((getattr(old, kind) is None) == (getattr(new, kind) is None) for kind in KINDS)
    return replace(new, anchor=old.anchor) if same_kind else new


def _anchored(old: When | None, new: When, now: datetime, cursor: datetime) -> When:
    """Returns the new times as the store keeps them. An interval that gets its first anchor keeps the phase of its cursor."""
    if not isinstance(new := _with_anchor(old, new), Schedule):
        return new
    if isinstance(old, Schedule) and old.every and new.every and new.by_dates:
        step = timedelta(seconds=new.every)
        now = cursor.astimezone(zone(new.tz)) - step * max(1, (cursor - now) // step + 2)  # in local time
    return new.anchored(now)


def _kept(old: When | None, parts: Mapping[str, Any]) -> dict[str, Any]:
    """The fields of a schedule that remain next to these new ones."""
    new, gone = given(parts), {"anchor"}
    if new.keys() & KINDS:
        gone |= {*KINDS}
    if "every" in new and not Schedule(every=new["every"]).whole_days:
        gone |= {"exclude", "tz", "dst_gap", "dst_overlap"}
    if isinstance(rule := new.get("rrule"), str) and "DTSTART" in rule.upper():
        gone |= {"start", "tz"} if "TZID" in rule.upper() else {"start"}
    if new.keys() & {"roll", "business_day"} or ("calendar" in parts and "calendar" not in new):
        gone |= {"roll", "business_day"}
    return {} if old is None else {name: value for name, value in old.to_json().items() if name not in gone}


def _rescheduled(old: When | None, parts: Mapping[str, Any]) -> Schedule | None:
    """Returns the schedule with some fields replaced. None if there is neither an old schedule nor a complete new one."""
    if old is None and not given(parts).keys() & KINDS:
        return None
    kept = _kept(old, parts)
    if not parts.keys() & {*KINDS, "tz", "start"}:
        return Schedule.from_json(given({**kept, **parts}))
    local = kept.pop("local", None)
    value = given({**kept, **parts})
    if "rrule" in value and "tz" not in parts:  # a rule without a zone takes that of a new start
        return cast("Schedule", when_from_json(value))
    new = Schedule.from_json(value)
    if "tz" in parts:
        return in_local_time(new)
    if local == "start" and new.whole_days:  # a new start may name another zone
        moved = in_local_time(replace(new, tz="UTC"), parts.get("start"))
        return moved if moved.local else replace(new, local="start")
    return in_local_time(new, parts.get("start"))


# The record of changes.


def differences(old: Definition, new: Definition) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the fields that differ, with their old and new values. None stands for a field that a definition does not have."""
    before, after = old.to_json(), new.to_json()
    names = {name for name in {*before, *after} if before.get(name) != after.get(name)}
    names |= set() if same(before["args"], after["args"]) else {"args"}
    before["args"], after["args"] = for_record(old.args), for_record(new.args)
    return {name: before.get(name) for name in sorted(names)}, {name: after.get(name) for name in sorted(names)}


def stale(job_id: str, version: int, expected: int, changes: Sequence[Mapping[str, Any]]) -> Conflict:
    """Returns the error for an update of an old version. It says who changed which fields since, but shows no values."""
    since = [c for c in changes if c["did"] == "changed" and c["version"] > expected]
    listed = "; ".join(f"changed by {c['by']} at {c['at']}: {', '.join(sorted(c['to']))}" for c in since[-3:])
    remedy = f"check it with `rota show {job_id}`, then give version {version}"
    return Conflict(f"job {job_id} is at version {version}, not {expected}{f' ({listed})' if listed else ''}: {remedy}")


def change_text(change: Mapping[str, Any]) -> str:
    """Describes an entry in a job's record of changes for people: who made the change, when, and why."""
    before, after = change.get("from") or {}, change.get("to") or {}
    parts = [_difference(name, before.get(name), after[name]) for name in sorted(after)]
    what = f", {', '.join(parts)}" if parts else ""
    run = f", run {change['run']}" if change.get("run") else ""
    why = f": {change['reason']}" if change.get("reason") else ""
    return f"{change['did']} by {change['by']} at {change['at']}{what}{run}{why}"


def _difference(name: str, before: Any, after: Any) -> str:
    if name == "args" and (find_task(before) or find_task(after)):  # the sender may have hidden their values
        return "args" if LEFT_OUT in (before, after) else f"args {' and '.join(changed_names(before, after))}"
    return f"{name} from {_brief(before)} to {_brief(after)}"


def _brief(value: Any) -> str:
    return "the default" if value is None else mask_json(value, 80)
