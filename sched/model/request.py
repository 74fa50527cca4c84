"""Validates a submit before any I/O, and builds the job to store. Pure.

Some values would make the database reject a whole batch, or could never be published. This module rejects them first: NUL
characters and lone surrogates, which Postgres cannot store, numbers that JSON cannot express, arguments that are too long, and
invalid names.
"""

import hashlib
import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, date, datetime
from functools import lru_cache, partial
from typing import Any, TypedDict, Unpack, get_args

from rota.sched.base.arguments import check_filled, check_text, quoted
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import NAME, check_name, new_job_id, new_job_ids
from rota.sched.base.json_schema import check_json, is_simple
from rota.sched.base.sealing import blanked, seal
from rota.sched.base.sizes import ARGS_LIMIT, args_limit, refuse_far_too_large, too_large
from rota.sched.base.tracing import current
from rota.sched.model.inheritance import INHERITANCE, carried
from rota.sched.model.job import Call, NewJob, OnConflict
from rota.sched.model.job import Options as Options  # noqa: PLC0414 - other modules import it from here
from rota.sched.model.job_graph import JobGraph, Known
from rota.sched.model.order import order_fields
from rota.sched.model.retry_and_policy import (
    NO_POLICY,
    OWN,
    Deadline,
    Duration,
    Policy,
    Reacting,
    Retry,
    given,
    policy,
    positive,
)
from rota.sched.model.secret_requests import stamped
from rota.sched.model.steps import check_name as check_signal_name
from rota.sched.model.steps import new_signal
from rota.sched.model.submission import Submission as Submission  # noqa: PLC0414 - as `Options`
from rota.sched.model.submission import Submittable as Submittable  # noqa: PLC0414 - as `Options`
from rota.sched.model.submission import check_known
from rota.sched.timing.advice import warn_of_exclusions
from rota.sched.timing.schedule import Misfire, Once, Schedule, When, as_given
lazy from rota.sched.timing.calendars import Calendar
lazy from rota.sched.timing.schedule_policies import DstGap, DstOverlap, Overlap, Roll

SCOPE_LIMIT = 600
REASON_LIMIT = 500
"""The longest reason or note, in characters."""


canonical = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), sort_keys=True, allow_nan=False).encode
_as_given = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False, default=seal).encode


class Parts(TypedDict, total=False):
    """The single fields that `Client.update` changes, for type checkers. None restores the default."""

    cron: str | Sequence[str] | None
    every: Duration | None
    rrule: str | None
    calendar: str | Calendar | None
    roll: Roll | None
    business_day: int | None
    tz: str | None
    misfire: Misfire | None
    catchup_limit: int | None
    catchup_window: Duration | None
    grace: Duration | None
    overlap: Overlap | None
    jitter: Duration | None
    start: datetime | str | None
    end: datetime | str | None
    exclude: Iterable[date | str] | None
    max_runs: int | None
    dst_gap: DstGap | None
    dst_overlap: DstOverlap | None
    retry: Retry | Mapping[str, Any] | None
    timeout: Duration | None
    expires: Duration | None
    expect: Duration | None
    priority: int | None
    deadline: Deadline | None
    on_late: Reacting | str | None
    queue: str | None


def new_job(
    call: Call,
    when: When,
    *,
    scope: str = "",
    submitter: str | None = None,
    app: str | None = None,
    **options: Unpack[Options],
) -> NewJob:
    """Returns the job to store for a call. Raises UsageError if it is invalid.

    scope: the scope in which the key is unique.
    submitter: as in `NewJob`.
    app: the app whose code declares this schedule.
    """
    plain = type(call) is Call and type(when) is Once and not options and scope == "" and app is None
    if plain and _named(call) and not _carries(call):
        check_when(when)
        own = replace(NO_POLICY, trace=trace) if (trace := current()) else NO_POLICY
        return _plain_job(new_job_id(), call, when, own, submitter)
    check_known(options)
    if options.get("needs") is not None or options.get("regardless") is not None:
        return JobGraph(partial(new_job, scope=scope, submitter=submitter), _member_request).waiter(call, when, options)
    _check_kinds(call, when)
    check_name(call.handler, "handler")
    key, name, queue, inherited = options.get("key"), options.get("name"), options.get("queue"), INHERITANCE.get()
    tenant = options.get("tenant", inherited.tenant if inherited and app is None else None)
    queue = call.queue if queue is None else queue
    if queue is None:
        raise UsageError(f"the call of {call.handler!r} has no queue: give one, or use handler.call(...)")
    check_name(queue, "queue")
    if tenant is not None:
        check_name(tenant, "tenant")
    _check_identity(key, scope, name, when)
    on_conflict = "refuse" if (chosen := options.get("on_conflict")) is None else chosen
    _check_conflict(on_conflict, options, when)
    args = args_text(call.args)
    own = policy(**{name: value for name, value in options.items() if name in OWN})  # type: ignore[arg-type]
    if app is not None:
        own = replace(own, app=app)
    check_policy(own, when)
    if isinstance(when, Schedule) and when.exclude:
        warn_of_exclusions(name or f"of {call.handler}", when, datetime.now(UTC))
    order = order_fields(options.get("order_key"), options.get("release_on_dead"), when)
    order |= _of_key(options, on_conflict)
    whole = _with_context(_with_defaults(own, call, when), call, when, options.get("meta"))
    identity = ("", tenant, name, key, scope)
    job = NewJob(
        new_job_id(), queue, call.handler, args, when, *identity, whole, submitter, on_conflict, call.returns, **order
    )
    if not (key or name):
        return job
    if app is None and isinstance(retry := options.get("retry"), Retry):
        own = replace(own, retry=retry.numbers())  # equal objects make equal requests, as in the hashes of 0.6
    return job._replace(request=request_of(job, own))


def _of_key(options: Options, on_conflict: OnConflict) -> dict[str, Any]:
    """The fields of a `NewJob` for the options `signal`, `signal_key` and `max_delay`."""
    signal, key = options.get("signal"), options.get("signal_key")
    delay = positive(options.get("max_delay"), "max_delay")
    if delay is not None and (on_conflict != "replace" or options.get("order_key") is not None):
        raise UsageError(
            'max_delay limits how long submits can postpone a job: give on_conflict="replace", and no order_key'
        )
    if delay is not None and options.get("expires") is not None:
        raise UsageError("with max_delay, the latest submit would expire with the first: give no expires")
    if signal is None:
        if key is not None:
            raise UsageError(f"signal_key {quoted(key)} identifies a signal: give signal, too, or leave it out")
        return {"max_delay": delay}
    if on_conflict == "refuse":
        raise UsageError(
            'a signal goes to the job that has the job key of the submit: give a key and on_conflict="keep"'
        )
    if not (isinstance(signal, str) or (isinstance(signal, tuple | list) and len(signal) == 2)):
        raise UsageError(f"signal is {quoted(signal)}: give its name and its value, as in signal=('message', text)")
    name, value = (signal, None) if isinstance(signal, str) else signal
    own = "" if key is None else check_signal_name(key, "signal_key")
    return {"max_delay": delay, "signal": new_signal(name, value, None, "")._replace(key=own)}


def request_of(job: NewJob, own: Policy) -> str:
    """Returns the `request_hash` of a job. `own` is its policy without context such as the trace and `meta`."""
    order = None if job.order_key is None else (job.order_key, job.release_on_dead)
    return request_hash(job.handler, job.args, job.queue, job.tenant, job.when, own, order)


def _member_request(job: NewJob) -> str:
    return request_of(job, Policy(**{name: getattr(job.policy, name) for name in (*OWN, "implied", "needs")}))


def _with_defaults(own: Policy, call: Call, when: When) -> Policy:
    """Adds the options of the call's handler, and to a job that runs once the priority of the submitting run."""
    inherited = INHERITANCE.get() if isinstance(when, Once) else None
    defaults = {"priority": inherited and inherited.priority, **call._defaults}  # noqa: SLF001
    if call.app is None and own.priority == 0:  # the handler is not known yet, and may have a priority to override
        return own
    return own.with_defaults(defaults)


def _with_context(own: Policy, call: Call, when: When, meta: object) -> Policy:
    """Adds the trace, `meta` and inherited values of the submitting code to a job's policy.

    They are not part of the request hash. Schedules do not get them.
    """
    if not isinstance(when, Once):
        if meta is not None:
            raise UsageError(f"meta {quoted(meta)} is for jobs that run once: for a schedule, use arguments instead")
        return own
    inherited = INHERITANCE.get()
    context = given(
        {"trace": current(), "meta": carried(call, meta), "after_cancel": inherited and inherited.after_cancel}
    )
    if inherited and inherited.dead:
        context |= {
            "dead": inherited.dead,
            "dead_handler": inherited.dead_handler,
            "after_alert": inherited.after_alert,
        }
    return replace(own, **context) if context else own


def _carries(call: Call) -> bool:
    """Whether a submit hook, the handler or the submitting run may add values to a job that has no options."""
    if INHERITANCE.get() is not None:
        return True
    return (app := call.app) is not None and (bool(app.submit_hooks) or call.handler in app._job_defaults)  # noqa: SLF001


def _named(call: Call) -> bool:
    """Whether a call has a valid handler and a valid queue."""
    return type(call.handler) is str and type(call.queue) is str and _are_names(call.handler, call.queue)


@lru_cache(maxsize=1024)
def _are_names(handler: str, queue: str) -> bool:
    return bool(NAME.fullmatch(handler) and NAME.fullmatch(queue))


def _plain_job(job_id: str, call: Any, when: When, own: Policy, submitter: str | None = None) -> NewJob:
    """The job for a call without options, whose names have been checked."""
    args = args_text(call.args)
    return NewJob(
        job_id,
        call.queue,
        call.handler,
        args,
        when,
        "",
        None,
        None,
        None,
        "",
        own,
        submitter,
        "refuse",
        call.returns,
    )


def graph(known: Known) -> JobGraph:
    """Returns a builder for the jobs of one call in a handler, such as `ctx.follow`.

    `known` has the submissions of the run's other calls, so that a submission in several calls becomes one job.
    """
    return JobGraph(new_job, _member_request, known)


def new_jobs(
    items: Iterable[Submittable],
    shared: JobGraph | None = None,
    originals: Iterable[object] = (),
    tenant: str | None = None,
) -> list[NewJob]:
    """Returns the jobs of a `submit_many`, in order. Raises UsageError for the first invalid item, with its position.

    shared: one builder for all items, so that a job which several of them need is built only once. Without it, each
        item is built separately.
    originals: the items as the user gave them, if `items` are copies.
    tenant: the tenant of the items that name none. Not together with `shared`.
    """
    if not isinstance(items, Iterable) or isinstance(items, str | bytes | dict):
        raise UsageError(f"items is {quoted(items)}: give a list of handler.call(...)")
    jobs: list[NewJob] = []
    submissions = {item: n for n, item in enumerate(originals) if isinstance(item, Submission)}
    members: list[tuple[int, Submission]] = []
    now, last, ids = Once(), None, new_job_ids()
    for n, item in enumerate(items):
        options: Options = {}
        if isinstance(item, Submission):
            call, when, options = item.call, item.when, item.options
            submissions[item] = n
        else:
            call, when = item if isinstance(item, tuple) and len(item) == 2 else (item, now)
        options = {**options, "tenant": tenant} if tenant and options.get("tenant") is None else options
        # Most jobs differ from the one before only in their arguments. They need no other check.
        plain = isinstance(call, Call) and not options and not _carries(call)
        same = (call.handler, call.queue, id(when), current()) if plain else None
        try:
            if shared is not None and isinstance(item, Submission):
                jobs.append(shared.job_of(item))
            elif same is not None and same == last:
                jobs.append(_plain_job(next(ids), call, when, jobs[-1].policy))
            elif options.get("needs") is None:
                jobs.append(new_job(call, when, **options))
            else:
                jobs.append((its_graph := JobGraph(new_job, _member_request)).waiter(call, when, options))
                members += [(n, member) for member in its_graph.made]
            last = same
        except UsageError as error:
            raise UsageError(f"item {n}: {error}") from None
    for n, member in members:
        if (other := submissions.setdefault(member, n)) != n:
            raise UsageError(
                f"items {other} and {n} need the same submission of {member.call.handler}, which would run twice: submit that job first, "
                "and give its reference in needs"
            )
    return jobs


def args_text(args: Mapping[str, Any], allowed: int = ARGS_LIMIT) -> str:
    """Returns arguments as JSON without spaces, and encrypts their secrets. Raises UsageError if they are not JSON or too long.

    allowed: arguments up to this many bytes always pass. Larger ones pass only if the configured limit allows them.
    """
    if not isinstance(args, dict):
        raise UsageError(f"args {quoted(args)} are not an object: give one that maps argument names to values")
    if (text := _simple_text(args, allowed)) and len(text) <= allowed:
        return text
    refuse_far_too_large(args, allowed)
    try:
        text = _as_given(args)
    except TypeError, ValueError, RecursionError:
        text = ""  # check_json finds the invalid value
    size = len(text.encode(errors="surrogatepass"))
    if size > allowed and size > (limit := args_limit()):  # before check_json, which takes ten times as long
        raise too_large(size, max(limit, allowed))
    check_json(args, "args", secrets=True)
    if not text:
        raise UsageError("a secret in args contains a lone surrogate, which is not valid Unicode: use SecretBytes")
    return text


def stored_text(args: Mapping[str, Any]) -> str:
    """As `args_text`, but with sorted keys and without a limit, to compare arguments with those that the store has."""
    return canonical(json.loads(args_text(args, sys.maxsize)))


_string = json.JSONEncoder(ensure_ascii=False).encode


def _simple_text(args: Mapping[str, Any], room: int) -> str:
    """The fast path of `args_text`, for simple values that need no other check.

    Returns "" for others, or above `room`.
    """
    properties = []
    for name, value in args.items():
        if type(name) is not str or (room := room - len(name) - (len(value) if type(value) is str else 0)) < 0:
            return ""
        if not is_simple(name) or not is_simple(value):
            return ""
        properties.append(f"{_string(name)}:{_string(value) if type(value) is str else value}")
    return f"{{{','.join(properties)}}}"


def request_hash(  # noqa: PLR0913, PLR0917 - the whole request
    handler: str,
    args: str,
    queue: str,
    tenant: str | None,
    when: When,
    own: Policy = NO_POLICY,
    order: tuple[str, bool] | None = None,
) -> str:
    """Returns a hash that is the same for a repeated request, and different for any other request.

    It is the SHA-256 of the handler, its args with sorted keys, queue, tenant and time, and of the job's own policy and order key if it has any.
    """
    when, own = as_given(when) if isinstance(when, Schedule) else when, own.requested
    request = [handler, queue, tenant, when.to_json(), *([own.to_json()] if own else []), *([order] if order else [])]
    text = canonical([request, json.loads(args)])
    return stamped(hashlib.sha256(blanked(text).encode()).hexdigest(), [args])


def _check_kinds(call: object, when: object) -> None:
    if not isinstance(call, Call):
        what = getattr(call, "name", None) or getattr(call, "__name__", None)
        remedy = f"submit({what}.call(...))" if what else "submit(handler.call(...))"
        raise UsageError(f"{quoted(call)} is not a call of a handler: write {remedy}")
    check_when(when)


def check_when(when: object) -> None:
    """Raises UsageError unless a value is a time or schedule that a user may give."""
    if not isinstance(when, (Once, Schedule)):
        raise UsageError(f"when is {quoted(when)}: give at(...), after(...), cron(...) or every(...)")
    if isinstance(when, Schedule):
        when.check_for_job()


def check_policy(own: Policy, when: When | None) -> None:
    """Raises UsageError if a job that runs once has an `expect`, or a schedule has a time as its deadline."""
    if isinstance(own.deadline, str) and isinstance(when, Schedule):
        raise UsageError(
            f"deadline {own.deadline} is a time, but each run of a schedule needs its own: give a duration from the tick, such as 1h"
        )
    if own.expect is not None and isinstance(when, Once):
        raise UsageError(
            f"expect {duration_text(own.expect)} is for schedules, but this job runs once: leave it out, or use expires to "
            "limit how late the job may start"
        )


def _check_identity(key: str | None, scope: str, name: str | None, when: When) -> None:
    if key is not None:
        check_text(key, "key", 200)
        check_filled(key, "key")
    check_text(scope, "scope", SCOPE_LIMIT)
    if name is None:
        return
    check_name(name, "name")
    if isinstance(when, Once):
        raise UsageError(
            f"name {name!r} is for schedules, but this job runs once: give a job key to make the submit idempotent"
        )
    if key is not None:
        raise UsageError(
            f"name {name!r} and key {key!r}: the name already makes the submit idempotent, leave out the key"
        )


def _check_conflict(on_conflict: OnConflict, options: Options, when: When) -> None:
    if on_conflict == "refuse":
        return
    if on_conflict not in get_args(OnConflict):
        raise UsageError(f"on_conflict is {quoted(on_conflict)}: use {', '.join(get_args(OnConflict))}")
    if isinstance(when, Schedule):
        if on_conflict != "replace" or options.get("name") is None:
            raise UsageError(
                f'on_conflict={on_conflict} with a schedule: to create or update it, give a name and on_conflict="replace"'
            )
        if once := next((each for each in ("signal", "max_delay") if options.get(each) is not None), None):
            raise UsageError(f"{once} is for jobs that run once, and this is a schedule: leave it out")
    elif options.get("key") is None:
        raise UsageError(f"on_conflict={on_conflict} needs a job key to find the job that it conflicts with: give one")
