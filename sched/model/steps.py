"""Steps, sleeps and signals: their values, limits and rules (docs/guides/steps.md). Pure.

A step is a named, stored result of a part of a handler. A wait is a step that ends with a signal or a timeout. A sleep
is a wait without signals.

While a run waits it is *asleep*: its state is `retrying`, it has no message, and both `retry_at` and `claimed_at` are
its future wake-up time. The schedulers' search for lost runs reads only runs that were claimed in the past, so it skips
sleeping runs.
"""

from __future__ import annotations

import json
from typing import Any, Literal, NamedTuple

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.errors import Conflict, NotFound, Refused, UsageError
from rota.sched.base.ids import new_job_id, short
from rota.sched.base.json_schema import check_json
from rota.sched.base.least_size import least_size
from rota.sched.base.storable import for_jsonb

MOST_STEPS, MOST_SIGNALS, MOST_AWAITED = 10_000, 10_000, 100
"""The most steps of a run, the most signals of a job, and the most signals that one wait names."""
VALUE_LIMIT, RUN_LIMIT = 1024 * 1024, 32 * 1024 * 1024
"""The most bytes of JSON in one step result or signal, and in all step results of a run together."""
NAME_LIMIT = 200
FOREVER = "9999-12-01T00:00:00.000000Z"
"""The end of a wait without a timeout."""
SLEEPING = "sleeping"
"""The state that lists show for a run that is asleep."""
SHOWN, SHOWN_BYTES = 100, 2000
"""`Client.get` returns at most SHOWN of a job's latest steps and signals, and omits values above SHOWN_BYTES."""


class Step(NamedTuple):
    """A stored step. Times are RFC 3339 text, and `result` is JSON text.

    number: its place among the steps of its run.
    ended_at: None while it waits.
    until, signals: the timeout of a wait, and the signals that end it earlier. None for a step that calls a function.
    signal_name: the signal that has ended the wait. Its value is the result.
    """

    step_name: str
    number: int
    begun_at: str
    ended_at: str | None
    result: str | None = None
    until: str | None = None
    signals: list[str] | None = None
    signal_name: str | None = None


class Wait(NamedTuple):
    """A handler's request to wait.

    seconds: the timeout. None if there is none.
    renews: the end of the wait restarts the run's time limit for retries (`retry_for`).
    """

    name: str
    number: int
    signals: list[str]
    seconds: float | None
    renews: bool = False


class NewSignal(NamedTuple):
    """A signal to be stored. `value` is JSON text. A repeated request has the same `key`."""

    name: str
    value: str
    key: str
    by: str


class Signalled(NamedTuple):
    """The result of `Client.signal`.

    duplicate: the job already had this signal, under the same key.
    """

    job_id: str
    duplicate: bool


Verdict = Literal["sent", "duplicate", "conflict", "unknown", "ended", "schedule", "full"]
"""A store's answer to a signal. The function `rota.signal` of the Postgres store has the same messages as `signalled`."""


def check_name(name: object, what: str) -> str:
    """Validates a name or key.

    It may not begin or end with a space, because MariaDB and MySQL ignore trailing spaces.
    """
    check_text(name, what, NAME_LIMIT)
    if not name or name != str(name).strip():
        raise UsageError(f"{what} is {quoted(name)}: give text that is not empty, and has no spaces at its ends")
    return str(name)


def new_signal(name: str, value: Any, key: str | None, by: str) -> NewSignal:
    """Raises UsageError if the name, the value or the key is invalid."""
    what = f"the value of signal {check_name(name, 'the name of the signal')!r}"
    if (size := least_size(value, VALUE_LIMIT)) <= VALUE_LIMIT:
        check_json(value, what)
        size = len((text := json.dumps(value, ensure_ascii=False, sort_keys=True)).encode())
    if size > VALUE_LIMIT:
        raise UsageError(f"{what} has {size} bytes or more, the limit is {VALUE_LIMIT}: send a reference to the data")
    return NewSignal(name, for_jsonb(text), new_job_id() if key is None else check_name(key, "key"), by)


def signalled(verdict: Verdict, job_id: str, tick: str | None, signal: NewSignal) -> Signalled:
    """Turns a store's verdict into the result of `Client.signal`.

    Raises Refused, NotFound or Conflict for a rejection.
    """
    job = short(job_id)
    target = f"run {job}@{tick}" if tick else f"job {job}"
    refusals = {
        "conflict": Conflict(f"key {signal.key!r} belongs to another signal of job {job}: use another key"),
        "unknown": NotFound(f"there is no {target}: `rota show {job}` lists the runs of the job"),
        "ended": Refused(f"{target} has ended, so nothing would receive signal {signal.name!r}: see `rota show {job}`"),
        "schedule": Refused(
            f"job {job} is a schedule, which has many runs: send the signal to one of them, as JOB@TIME"
        ),
        "full": Refused(f"job {job} already has {MOST_SIGNALS} signals, which is the limit: continue in a new job"),
    }
    if verdict in refusals:
        raise refusals[verdict]
    return Signalled(job_id, verdict == "duplicate")
