"""Steps, sleeps and signals: their values, limits and rules (docs/guides/steps.md). Pure.

The store keeps a wait as a step that ends with a signal or a timeout, and a sleep as a wait without signals.

A row whose name begins with a space is not a result or a wait. Users cannot give such a name. It is one of these:

- One call of a step's function that has no result (`call_name`). It has the step's checkpoint, and its latest error.
  Once the handler has acted on that error, or on the call's cancellation, the row has ended, and is the outcome of the
  call.
- The timers of asyncio that have rung after one outcome (`timer_name`).
- A note with the deadline of such a timer, or an answer of `ctx.patched`. It is named like a timer, but has not ended.
- The notes CHECKPOINTED and BY_NAME, which say what a resume may leave out.
- A note of 0.6 or 0.7 that a step has begun in an `except` block. It has the name of call 0, and only a redrive reads it.

While a run waits, its state is `sleeping`, and it has no message. It wakes at its `retry_at`. Without a timeout, it has none, and its
`waits_for` is `signal`. Otherwise that is `time`. The schedulers' search for lost runs skips the runs that have a `waits_for`.
"""

import hashlib
import json
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Literal, NamedTuple

from rota.sched.base import plain_json
from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.durations import shifted
from rota.sched.base.errors import Conflict, NotFound, Refused, UsageError
from rota.sched.base.ids import new_job_id
from rota.sched.base.json_schema import check_json
from rota.sched.base.storable import for_jsonb

MOST_STEPS, MOST_SIGNALS, MOST_AWAITED = 10_000, 10_000, 100
"""The most steps of a run, the most signals of a job, and the most signals that one wait names."""
RECOUNT = 1000
"""A new signal gets the `number` of its job's latest one, plus one. After each multiple of this, the store counts them instead.

That corrects for signals that were moved, deleted, or sent at the same time. It divides MOST_SIGNALS, so only a count refuses one.
"""
VALUE_LIMIT, RUN_LIMIT = 1024 * 1024, 32 * 1024 * 1024
"""The most bytes of JSON in one step result or signal, and in all step results of a run together."""
NAME_LIMIT = 200
KEPT_KEYS, EARLIER = 200, " earlier job"
"""A successor gets copies of this many signals that its predecessors have taken. EARLIER is their `taken_by`."""
CANCELLED = "cancelled"
"""The error that a job's view shows for a step or wait which the handler has cancelled."""
SHOWN, SHOWN_BYTES = 100, 2000
"""`Client.get` returns at most SHOWN of a job's latest steps and signals, and omits values above SHOWN_BYTES."""


class Step(NamedTuple):
    """A stored step. Times are RFC 3339 text, and `result` is JSON text.

    number: its place in the order in which the run's steps have begun.
    ended_at: None while it waits.
    until, signals: the timeout of a wait, and the signals that end it earlier. None for a step that calls a function.
    waits_for: `signal` for a wait without a timeout, which has no `until`. Otherwise None.
    signal_name: the signal that has ended the wait. Its value is the result.
    outcome_number: its place in the order in which the handler gets the outcomes. None in a row of version 0.5.
    after_outcome: the highest outcome number that the handler had got when the step began. Later outcomes cannot have
        affected the step.
    call_of: in the row of a call, the name of its step.
    error, attempts: the latest error of a call, as masked text, and how often the function has failed. A stored error
        has its data in `result`. A call that has ended without an error was cancelled.
    checkpoint: the checkpoint of a call, or the request of a wait for approvals (`approvals.py`).
    call_id, fingerprints: for `ctx.call`, its id on the edges to its children, and their checksums (`children.py`).
    timed_out: the call's timeout has cancelled children. `until` cannot say that, because a redrive restarts it.
    """

    step_name: str
    number: int
    begun_at: str
    ended_at: str | None
    result: str | None = None
    until: str | None = None
    signals: list[str] | None = None
    signal_name: str | None = None
    outcome_number: int | None = None
    after_outcome: int | None = None
    call_of: str | None = None
    error: str | None = None
    attempts: int | None = None
    checkpoint: str | None = None
    call_id: str | None = None
    fingerprints: str | None = None
    timed_out: bool | None = None
    waits_for: Literal["signal"] | None = None

    def waiting(self, begun_at: str, timeout: float | None) -> Step:
        """The step as a wait whose timeout counts from `begun_at`."""
        if timeout is None:
            return self._replace(until=None, waits_for="signal")
        return self._replace(until=shifted(begun_at, timeout), waits_for=None)

    @property
    def has_wait(self) -> bool:
        """Whether it waits or has waited, with or without a timeout. The result of a function has not."""
        return bool(self.until or self.waits_for)

    def is_over(self, now: str) -> bool:
        """Whether its timeout has passed."""
        return self.until is not None and self.until <= now

    @property
    def name(self) -> str:
        """The name that the handler has given the step."""
        return self.call_of or self.step_name

    @property
    def is_timer(self) -> bool:
        return self.step_name[0] == " " and self.call_of is None

    @property
    def is_cancelled(self) -> bool:
        return bool(self.ended_at and self.call_of and self.error is None)

    @property
    def is_note(self) -> bool:
        return self.step_name.startswith(" 0 ")

    @property
    def is_call(self) -> bool:
        """Whether a resume has to meet it. An open wait without `signals` is dormant: the run has gone to sleep without it."""
        is_dormant = self.has_wait and self.signals is None and not (self.call_of or self.ended_at)
        return not (self.is_timer or self.is_note or is_dormant)

    @property
    def seen_at(self) -> int:
        """Its outcome number, or its `number` if it has none."""
        return self.number if self.outcome_number is None else self.outcome_number


def call_name(name: str, occurrence: int) -> str:
    """The name of the row of a call. A handler may call a step again after an error, so calls are counted by name."""
    return f" {occurrence} {hashlib.sha256(name.encode()).hexdigest()[:32]}"


CHECKPOINTED = " checkpointed"
"""The note of the calls before the handler's checkpoint: those with numbers `up_to` one. A resume may leave them out."""
BY_NAME = " by name"
"""The note of a stopped run that is still wanted. A resume may leave out the calls `up_to` a number, unless it has `met` them since."""


def leaving_out(name: str, up_to: int, **fields: object) -> Step:
    """The row CHECKPOINTED or BY_NAME. It has no number, so no redrive deletes it."""
    return Step(name, 0, "", None, json.dumps({"up_to": up_to, **fields}), after_outcome=0)


def timer_name(number: int) -> str:
    return f" timer {number}"


def in_outcome_order(steps: Iterable[Step]) -> list[Step]:
    """The outcomes that a resume returns, in order. A row without an outcome number follows all that ended earlier."""
    latest, keyed = 0, []
    outcomes = [step for step in steps if step.ended_at and (step.error or step.call_of is None)]
    for n, step in enumerate(sorted(outcomes, key=attrgetter("ended_at", "number"))):
        latest = max(latest, step.outcome_number or 0)
        number = step.outcome_number
        keyed.append((latest if number is None else number, number is None, n, step))
    return [each[-1] for each in sorted(keyed)]


class Wait(NamedTuple):
    """A handler's request to wait.

    seconds: the timeout. None if there is none.
    renews: the end of the wait restarts the run's time limit for retries (`retry_for`).
    outcome_number, after_outcome: as in `Step`.
    over: the worker itself has waited for the whole timeout. That matters in a sandbox, whose clock stands still.
    """

    name: str
    number: int
    signals: list[str]
    seconds: float | None
    renews: bool = False
    outcome_number: int | None = None
    after_outcome: int | None = None
    over: bool = False


class NewSignal(NamedTuple):
    """A signal to be stored. `value` is JSON text. A repeated request has the same `key`.

    start: the request of the submit that has sent it, as JSON text (`sched/store/common/start_signals.py`).
    founder: that submit has started the job that gets it.
    """

    name: str
    value: str
    key: str
    by: str
    start: str | None = None
    founder: bool = False


class Unread(NamedTuple):
    """The start signals that a job has not taken.

    name, start: the name and the request of the latest, which was sent at `sent_at`.
    ignored: the job was started for one of them, and has taken no signal at all. So another job would not take them either.
    """

    name: str
    start: str
    sent_at: str
    ignored: bool


class Signalled(NamedTuple):
    """The result of `Client.signal`.

    duplicate: the job already had this signal, under the same signal key.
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


def new_signal(name: str, value: object, key: str | None, by: str) -> NewSignal:
    """Raises UsageError for an invalid name or key, and for a value that an argument without an annotation could not have."""
    what = f"the value of signal {check_name(name, 'the name of the signal')!r}"

    def checked() -> object:
        check_json(value, what)
        plain_json.check_classes({}, value, what)
        return value

    text = plain_json.as_text(value, what, VALUE_LIMIT, checked)
    return NewSignal(name, for_jsonb(text), new_job_id() if key is None else check_name(key, "key"), by)


def signalled(verdict: Verdict, job_id: str, tick: str | None, signal: NewSignal) -> Signalled:
    """Turns a store's verdict into the result of `Client.signal`.

    Raises Refused, NotFound or Conflict for a rejection.
    """
    target = f"run {job_id}@{tick}" if tick else f"job {job_id}"
    refusals = {
        "conflict": Conflict(f"signal key {signal.key!r} belongs to another signal of job {job_id}: use another one"),
        "unknown": NotFound(f"there is no {target}: `rota show {job_id}` lists the runs of the job"),
        "ended": Refused(
            f"{target} has ended, so nothing would receive signal {signal.name!r}: see `rota show {job_id}`"
        ),
        "schedule": Refused(
            f"job {job_id} is a schedule, which has many runs: send the signal to one of them, as JOB@TIME"
        ),
        "full": Refused(f"job {job_id} already has {MOST_SIGNALS} signals, which is the limit: continue in a new job"),
    }
    if verdict in refusals:
        raise refusals[verdict]
    return Signalled(job_id, verdict == "duplicate")


def deal(waits: Iterable[tuple[Sequence[str], str | None]], signals: Sequence[tuple[str, str]]) -> list[int | None]:
    """Gives each wait the oldest signal that earlier waits have left. Returns the index of each wait's signal.

    waits: the signal names and the timeout of each open wait, in the order in which they have begun.
    signals: the name and the time of each unread signal, oldest first.
    """
    left = defaultdict[str, deque[int]](deque)
    for n, (name, _) in enumerate(signals):
        left[name].append(n)
    dealt: list[int | None] = []
    for names, until in waits:
        oldest = min((left[name][0] for name in names if left[name]), default=None)
        if oldest is None or (until and signals[oldest][1] > until):
            dealt.append(None)
        else:
            dealt.append(left[signals[oldest][0]].popleft())
    return dealt
