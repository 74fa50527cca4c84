"""Handler calls, new jobs, and the results of a submit. Pure."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, InitVar, dataclass, field
from typing import Any, Literal, NamedTuple, Protocol, Self, SupportsIndex, TypedDict, Unpack

from rota.sched.base import submitter
from rota.sched.base.errors import Conflict
from rota.sched.base.shell import argument
from rota.sched.base.stored_words import REPLACES
from rota.sched.model.retry_and_policy import NO_POLICY, Deadline, Duration, Policy, Reacting, Retry
from rota.sched.model.secret_requests import differs_only_in_key
from rota.sched.timing.schedule import Once, Schedule, When
lazy from rota.sched.model.steps import NewSignal
lazy from rota.sched.model.waits import WaitsFor

KEY_SECONDS = 7 * 86_400
"""The shortest lifetime of a job key, in seconds. After it, the key holds while its job is scheduled, live or dead."""
KEY_RECHECK_SECONDS = 86_400
"""Housekeeping deletes a job key this many seconds after it has expired, unless its job is still live or dead.

In that case, housekeeping sets the key's expiry to the present, and so checks it again a day later.
"""
HISTORY_SECONDS = 14 * 86_400.0
"""A store keeps its history for this many seconds, until a scheduler stores another `history_keep`."""
FORMER_SECONDS = 14 * 86_400
"""Users can still find a schedule by its name for this many seconds after it has ended."""
ORIGIN = slice(20, None)
"""The random end of a job's id. The copies of an AMQP command with a job key share it."""

OnConflict = Literal["refuse", "keep", "replace"]
"""The action of a submit if another job has its key.

refuse: returns that job if its request was the same, and raises Conflict otherwise. This applies while the job lives,
    and for KEY_SECONDS after its end. The key of a cancelled job raises Conflict, too.
keep: returns the job if it has not ended, even if its request differs. Otherwise stores the new one.
replace: cancels that job, and stores the new one. The new job waits for a running attempt of the old job, which is
    not retried, and for its clean-up. For a schedule with a name, updates the schedule that has this name.
"""


def replacing(by: str) -> tuple[str, str]:
    """Returns the actor and the reason to record for the cancel of a replaced job.

    `by` is the id of its replacement.
    """
    return f"job {by}", REPLACES


class Options(TypedDict, total=False):
    """The options of a submit from a client, a handler's context, or AMQP. `Client.submit` documents them."""

    key: str | None
    name: str | None
    queue: str | None
    tenant: str | None
    retry: Retry | Mapping[str, Any] | None
    timeout: Duration | None
    expires: Duration | None
    expect: Duration | None
    on_conflict: OnConflict | None
    meta: Mapping[str, Any] | None
    needs: Iterable[Any] | None
    regardless: bool | None
    order_key: str | None
    release_on_dead: bool | None
    signal: str | tuple[str, Any] | None
    signal_key: str | None
    max_delay: Duration | None
    priority: int | None
    deadline: Deadline | None
    on_late: Reacting | str | None


class ResultType(Protocol):
    """Turns the stored results of a handler into the type of its return annotation."""

    handler: str

    def load_typed(self, stored: Any) -> Any: ...


class _Typed:
    """A mixin that remembers a handler's result type.

    The type is not a field, so `==`, `asdict` and `pickle` ignore it.
    """

    __slots__ = ("_returns",)

    def typed(self, returns: ResultType | None) -> Self:
        object.__setattr__(self, "_returns", returns)
        return self

    @property
    def returns(self) -> ResultType | None:
        return getattr(self, "_returns", None)


class Origin(Protocol):
    """The part of a call's `App` that a submit uses."""

    name: str
    store: str | Callable[[], str] | None
    _job_defaults: dict[str, dict[str, Any]]

    @property
    def submit_hooks(self) -> Sequence[Callable[[Call], Mapping[str, Any] | None]]: ...

    def _recipe(self, call: Call) -> tuple[Callable[..., Call], tuple[Any, ...]]: ...


class _OfApp(_Typed):
    """A mixin that also remembers the app of a call, again not as a field."""

    __slots__ = ("_app",)

    def of(self, app: Origin | None, returns: ResultType | None) -> Self:
        object.__setattr__(self, "_app", app)
        object.__setattr__(self, "_returns", returns)
        return self

    @property
    def app(self) -> Origin | None:
        return getattr(self, "_app", None)


@dataclass(frozen=True, slots=True)
class Call(_OfApp):
    """A handler and its arguments, ready to be submitted. `handler.call(...)` makes one. `Client` needs a `queue` for any other."""

    handler: str
    args: dict[str, Any]
    queue: str | None = None
    _: KW_ONLY
    _like: InitVar[Call | None] = None
    """Lets `dataclasses.replace` keep the app: it passes `original._like`, a property that returns the original."""

    def __post_init__(self, _like: Call | None) -> None:
        if _like is not None:
            self.of(_like.app, _like.returns)

    @property
    def _defaults(self) -> Mapping[str, Any]:
        """The options that the handler gives to its jobs (`Policy.with_defaults`)."""
        return {} if (app := self.app) is None else app._job_defaults.get(self.handler, {})  # noqa: SLF001

    def __reduce_ex__(self, protocol: SupportsIndex) -> Any:
        """A copy, and a pickle, belong to the same app."""
        return object.__reduce_ex__(self, protocol) if self.app is None else self.app._recipe(self)  # noqa: SLF001

    def submit(
        self, when: When | None = None, *, connection: object | None = None, **options: Unpack[Options]
    ) -> JobRef:
        """Submits the job without a client. It takes the same arguments as `Client.submit`, and raises the same errors.

            send_invoice.call(7).submit(after("5m"), key="invoice-7")

        Inside a handler this is `ctx.submit`, unless you pass `connection`, or the call's app has another store.
        While a sandbox is open, the job goes there. Otherwise it goes to `App.client`.
        """
        ref: JobRef = submitter.load().submit(self, Once() if when is None else when, connection, options)
        return ref

    async def asubmit(
        self, when: When | None = None, *, connection: object | None = None, **options: Unpack[Options]
    ) -> JobRef:
        """Submits the job from async code, as `submit` does. It works in every event loop."""
        ref: JobRef = await submitter.load().asubmit(self, Once() if when is None else when, connection, options)
        return ref


Call._like = property(lambda call: call)  # type: ignore[attr-defined]  # noqa: SLF001

SUBMITTED = {
    "queue": "text",
    "handler": "text",
    "tenant": "text",
    "submitter": "text",
    "args": "jsonb",
    "policy": "jsonb",
    "order_key": "text",
}
"""The fields of `NewJob` that its runs have, too, with their types in Postgres. docs/contributing/changes.md shows how to add one."""
INHERITED = {**SUBMITTED, "app": "text", "predecessor": "uuid", "reported_death": "text", "reported_handler": "text"}
"""The columns that a scheduler copies from a due job to its run. They are fields of `Run`, and dead runs keep them.

Both stores build their SQL statements from this table.
"""
INHERITED_BY_HISTORY = tuple(name for name in SUBMITTED if name != "policy")
"""The inherited columns that history keeps, too. A run that has ended needs no policy."""


class NewJob(NamedTuple):
    """A job to be stored.

    args: the arguments as JSON text.
    request: a hash of the request. A repeated request has the same hash. Empty if the job has neither a key nor a name.
    key, scope: make the submit idempotent while the job lives, and for KEY_SECONDS after its end.
    name: makes the submit idempotent for the lifetime of the job. Each tenant has its own keys and names.
    submitter: the AMQP user who sent the job, or "" if the message does not say. None for jobs from Python, the command line and
        handlers.
    returns: the type of the job's results, for the reference that the submit returns. It is not stored.
    needs: the members of this job's batch: new jobs, and texts that name stored jobs. `submit_jobs` stores the members,
        but a store's `submit` does not.
    joins: the id of another job. Each job that waits for that job also waits for this one (`ctx.add_members`).
    order_key, release_on_dead: as for `Client.submit`. `submit_jobs` puts the job in line behind the other jobs of its
        order key.
    continues: a running job. This job goes right behind it in the line (`rota.sched.model.order.Continuing`).
    signal, max_delay: as for `Client.submit`. The signal's key is empty unless the submit has given one.
    repeats: a job with this key stems from the same request, as from the same row of a file. So the submit returns that
        job even if it was cancelled.
    """

    id: str
    queue: str
    handler: str
    args: str
    when: When
    request: str
    tenant: str | None = None
    name: str | None = None
    key: str | None = None
    scope: str = ""
    policy: Policy = NO_POLICY
    submitter: str | None = None
    on_conflict: OnConflict = "refuse"
    returns: ResultType | None = None
    needs: tuple[Any, ...] = ()
    joins: str | None = None
    order_key: str | None = None
    release_on_dead: bool = False
    continues: str | None = None
    signal: NewSignal | None = None
    max_delay: float | None = None
    repeats: bool = False

    @property
    def waits_for(self) -> WaitsFor | None:
        """The first thing for which the job waits, without a due time. None if it waits only for its time."""
        return "jobs" if self.policy.needs else "turn" if self.order_key else None

    @property
    def family(self) -> list[NewJob]:
        """The job and all new jobs that it needs, directly or through others."""
        found, level = {self.id: self}, [self]
        while level := [each for job in level for each in job.needs if isinstance(each, NewJob)]:
            level = [found.setdefault(job.id, job) for job in level if job.id not in found]
        return list(found.values())

    @property
    def plain(self) -> bool:
        """Whether the job runs once and has no key, name, members or order key.

        It cannot be a duplicate, or wait for a job.
        """
        free = self.key is None and self.name is None and self.order_key is None
        return free and not self.needs and not isinstance(self.when, Schedule)


@dataclass(frozen=True, slots=True)
class JobRef(_Typed):
    """A reference to a stored job, as `Client.submit` returns it.

    id: the job's id.
    duplicate: the submit has returned an existing job with the same job key or name, without changing it. It is
        false if an upsert has created or changed its schedule.
    cancelled: if the existing job was cancelled, a text that says who cancelled it, when and why. That job will not run.
        Only a repetition gets such a job, as in a handler's retry. A new submit raises Conflict.
    next_ticks: the next three ticks, if an upsert has changed a schedule.
    """

    id: str
    duplicate: bool
    cancelled: str | None = None
    next_ticks: tuple[str, ...] = field(default=(), compare=False)

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self


def name_taken(job: NewJob) -> Conflict:
    """The error for a sender who has no right to the schedule with this name. It says nothing about that schedule."""
    return Conflict(f"name {job.name!r} is taken: use another name")


def crossed(job: NewJob) -> Conflict:
    """The error for a job with a tenant whose key or name a job without one has, or the reverse. It names no other tenant."""
    kind, text = ("name", job.name) if job.key is None else ("job key", job.key)
    cause = "with a tenant, but this submit has none: give its tenant"
    if job.tenant is not None:
        cause = f"without a tenant, but this submit has tenant {job.tenant!r}: leave the tenant out"
    return Conflict(f"{kind} {text!r} is in use {cause}, or use another {kind}")


def repetition(
    job: NewJob,
    known: str,
    request: str | None,
    cancelled: str | None,
    foreign: bool,  # noqa: FBT001 - a column of the answer
) -> JobRef | Conflict:
    """Returns the result of submitting a job whose key, name or id already belongs to a stored job.

    If the request is the same, the new job is a duplicate. Otherwise it is a conflict. So is a new request for a
    cancelled job, which would never run.

    known: the id of the stored job.
    request: the hash of its request. None if only the id is known.
    cancelled: who cancelled the stored job, when and why.
    foreign: whether the sender of the new job has no right to the stored one.
    """
    what = f"name {job.name!r}" if job.key is None else f"job key {job.key!r}"
    if foreign and job.name is not None:
        return name_taken(job)
    same = request in {None, job.request} or known == job.id  # with the same id, the job may have been updated since
    if not (same or differs_only_in_key(str(request), job.request, (each.args for each in job.family))):
        remedy = "use another job key, or send the same handler, args, queue, time, retry, timeout and expires"
        own = job.policy.requested
        remedy += (
            ", with the same priority, deadline and on_late" if own.priority or own.deadline or own.on_late else ""
        )
        remedy += ", with the same needs and regardless" if job.needs else ""
        remedy += ", with the same order_key and release_on_dead" if job.order_key else ""
        if job.name is not None:
            update = f"`rota update {argument(job.name or '')}`"
            remedy = f'give on_conflict="replace", change that job with {update}, or use another name'
        return Conflict(f"{what} belongs to job {known}, which has another request: {remedy}")
    if cancelled is not None and isinstance(job.when, Schedule):
        return Conflict(
            f"{what} belongs to schedule {known}, which no longer exists: {cancelled}. Use another job key, or a name, "
            "which is free again as soon as its schedule is gone"
        )
    if cancelled is not None and not (job.repeats or known[ORIGIN] == job.id[ORIGIN]):
        return Conflict(
            f"{what} belongs to job {known}, which will not run: {cancelled}. Use another job key, or give "
            'on_conflict="keep", which takes the key of an ended job'
        )
    return JobRef(known, duplicate=True, cancelled=cancelled)
