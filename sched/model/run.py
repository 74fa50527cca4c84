"""The rules that move a run from its claim to its end. Pure.

Each rule takes the run and the store's time, and returns the new run. A store locks the row of a run, reads it as a
`Run`, applies a rule, and writes the result. Times are RFC 3339 text in UTC, so comparing the texts compares the times.
The Postgres store has the same rules in SQL, because it moves hundreds of runs in one statement. The conformance suite
and its state machine check that all stores behave alike.

A live run is `waiting` for a scheduler or a worker, `running`, `retrying` later, `held` until its limits have room, or
`sleeping` in a wait of its handler.

Only the message with the run's latest dispatch number can begin an attempt. The worker's later writes have to carry the
fence of that attempt. An `End` is a worker's report on an attempt.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Literal, NamedTuple, assert_never

from rota.sched.base.durations import duration_text, seconds_between, shifted
from rota.sched.base.ids import RunKey
from rota.sched.base.sizes import for_record
from rota.sched.model.attempts import (
    AFTER_COMMIT,
    CUT_OFF,
    KEPT,
    TOGETHER,
    Begun,
    Death,
    Dispatch,
    End,
    EndKind,
    Standing,
    entry,
    with_error,
)
from rota.sched.model.job import INHERITED
from rota.sched.model.limits.gates import JOB, only_alone
from rota.sched.model.lost_messages import is_passed, queued_at
from rota.sched.model.retry_and_policy import from_columns
from rota.sched.model.states import DRAINING, STATES, Outcome, State, is_idle, is_pending, lose
from rota.sched.model.urgent import priority_of
from rota.sched.model.waits import WaitsFor
lazy from rota.sched.model.limits import StoredLimit
lazy from rota.sched.model.steps import Step

DOUBTS = 10
"""Each time that a run's message seems lost, the wait for the next message doubles, at most this many times."""
UNKNOWN_SECONDS = 60.0
"""The longest pause before a worker that lacks a run's handler tries to begin the run again."""
STEP_SECONDS = 5
"""A clock that was set back by less than this needs no correction. The schedules catch up soon enough."""
LOST_MESSAGES = {
    "adopt": "its scheduler was lost before the broker had confirmed the message",
    "missing": "its message has not reached a worker",
    "moved": "its message has stayed in the former broker",
    "given up": "the broker has lost or rejected its message",
}
"""Why a run that waits for a worker is published again."""
KILLED_IN_DRAIN = "was killed during its shutdown"
_LIVE: dict[str, State] = {state: state for state in STATES}


class Node(NamedTuple):
    """A scheduler or worker, as a sweep sees it.

    watermark: the dispatch number up to which the broker has confirmed a scheduler's messages.
    figures: its last report. Only that of a node that has ended is needed.
    """

    live: bool = False
    watermark: int = -1
    figures: Mapping[str, Any] = {}

    def has_drained(self, handler: str) -> bool:
        return handler not in self.figures.get(DRAINING, [handler])


class Run(NamedTuple):
    """The stored state of a run, live or ended. JSON values are text.

    dispatch: the number in the run's one valid message. None if it has none.
    scheduler: the scheduler that assigned the dispatch number.
    ready_at: a scheduler publishes the run at this time, with a new dispatch number. None if no publish is planned.
    waits_for: why the run has no message (`waits.py`). None if at most `ready_at` or `retry_at` delays it.
    fence, owner: the number that identifies the current or last attempt, and the worker of that attempt.
    losses: the number of workers that were lost while they executed the run.
    lineage: an entry for each redrive of the run.
    audits: how often the run's message seemed to be lost.
    unknown_since: when a worker first lacked the run's handler.
    limit_group: the limits that the run has to pass (`rota.sched.model.limits.gates`).
    backfill: who has backfilled the tick, and why it was missed.
    promoted_at: since when a held backfilled run goes before the next tick of its schedule (`planning.Beside`).
    app: the app whose code declares the run's schedule.
    predecessor: the job that this run's job has replaced, and for whose end the run waits.
    reported_death, reported_handler: for an `on_dead` job and its descendants, the run that died, and its handler.
    """

    job_id: str
    scheduled_for: str
    state: State | Outcome
    queue: str
    handler: str
    tenant: str | None
    submitter: str | None
    args: str
    policy: str | None
    due_at: str
    claimed_at: str | None
    dispatched_at: str | None = None
    expires_at: str | None = None
    catchup: bool = False
    missed: int | None = 0
    dispatch: int | None = None
    scheduler: int | None = None
    ready_at: str | None = None
    audits: int = 0
    unknown_since: str | None = None
    fence: int | None = None
    owner: int | None = None
    attempt: int = 0
    losses: int = 0
    begun_at: str | None = None
    retry_at: str | None = None
    cancel_requested: bool = False
    cancel_reason: str | None = None
    checkpoint: str | None = None
    progress: str | None = None
    errors: str | None = None
    lineage: str | None = None
    ended_at: str | None = None
    reason: str | None = None
    result: str | None = None
    limit_group: str | None = None
    backfill: str | None = None
    app: str | None = None
    predecessor: str | None = None
    reported_death: str | None = None
    reported_handler: str | None = None
    order_key: str | None = None
    waits_for: WaitsFor | None = None
    promoted_at: str | None = None

    @property
    def key(self) -> RunKey:
        return RunKey(self.job_id, self.scheduled_for)

    @property
    def live(self) -> bool:
        """Whether the run has not ended."""
        return self.state in STATES

    @property
    def live_state(self) -> State | None:
        """The state of a live run, or None if it has ended.

        Rules match on every value of this, so that mypy reports each rule that does not handle a new state.
        """
        return _LIVE.get(self.state)

    @property
    def idle(self) -> bool:
        """Whether the run waits for its message, or for its retry."""
        return is_idle(self.live_state)

    def sleeps_past(self, now: str) -> bool:
        """Whether the run sleeps, and its wait has not ended yet (`sched/model/steps.py`)."""
        return self.state == "sleeping" and (self.retry_at is None or self.retry_at > now)

    @property
    def asked_at(self) -> str:
        """The time of the run's tick, trigger or latest redrive. Steps and sleeps move `due_at`, but not this time."""
        return min(self.due_at, json.loads(self.lineage)[-1]["at"] if self.lineage else self.scheduled_for)

    def sleeping_until(self, at: str | None) -> Run:
        """Puts a run that has no message to sleep until `at`, and resets its attempts. With None, it has no timeout.

        A sleeping run does not count against its limits, so `limit_group` is cleared. It stays only if it has a gate
        with the prefix JOB, which records that the run must not overlap other runs of its job, or of a job that it
        replaced.
        """
        limit_group = self.limit_group if f'["{JOB}' in (self.limit_group or "") else None
        run = self._replace(state="sleeping", waits_for="time" if at else "signal", retry_at=at, ready_at=at)
        return run._replace(due_at=at or self.due_at, expires_at=None, attempt=0, losses=0, limit_group=limit_group)

    @property
    def _next_claim(self) -> str | None:
        """The `claimed_at` of a run that a scheduler takes again. After a sleep, its claim counts from the end of its wait."""
        return self.retry_at if self.state == "sleeping" else self.claimed_at

    def late(self, now: str) -> bool:
        """Whether it is too late to begin the run."""
        return is_pending(self.live_state) and self.expires_at is not None and self.expires_at <= now

    # From its claim to a worker.

    def dispatched(self, number: int, scheduler: int, now: str) -> Run:
        """A scheduler publishes the run. If the run was held, its claim counts from now."""
        claimed_at = now if self.state == "held" else self._next_claim
        again = self._replace(state="waiting", dispatch=number, scheduler=scheduler, dispatched_at=now, waits_for=None)
        return again._replace(
            fence=None, owner=None, retry_at=None, ready_at=None, claimed_at=claimed_at, promoted_at=None
        )

    def held(self, limit_group: str, waits_for: WaitsFor = "limit") -> Run:
        """The run waits until its limits have room, or for the end of a pause."""
        run = self._replace(state="held", waits_for=waits_for, limit_group=limit_group, claimed_at=self._next_claim)
        return run._replace(dispatch=None, fence=None, owner=None, retry_at=None, ready_at=None, promoted_at=None)

    def withdrawn(self, now: str) -> Run:
        """Invalidates the run's message. The run returns to the schedulers, and has to pass its limits again."""
        state = "waiting" if self.state == "held" else self.state
        run = self._replace(state=state, waits_for=None, promoted_at=None)
        return run._replace(dispatch=None, ready_at=max(now, self.retry_at or now), limit_group=None)

    def hastened(self, now: str) -> Run:
        """A user ends the wait for a retry. The delayed message is no longer valid, and the run passes its limits again."""
        return self._replace(
            dispatch=None, retry_at=min(now, self.retry_at or now), ready_at=min(now, self.ready_at or now)
        )

    def to_dispatch(self) -> Dispatch:
        assert self.dispatch is not None, "only a published run has a message"
        return Dispatch(self.dispatch, *self.key, self.queue, self.handler[:100], self.tenant and self.tenant[:100])

    def may_begin(self, dispatch: int, now: str) -> bool:
        """Whether the message with this dispatch number begins the run. BEGIN of the Postgres store decides the same in SQL."""
        match state := self.live_state:
            case "waiting":
                ready = True
            case "retrying":
                ready = str(self.retry_at) <= now
            case "running" | "held" | "sleeping" | None:
                ready = False
            case _:
                assert_never(state)
        return ready and self.dispatch == dispatch and not self.late(now)

    def begun(self, owner: int, fence: int, now: str) -> Run:
        """A worker begins the next attempt."""
        mine = self._replace(state="running", owner=owner, fence=fence, attempt=self.attempt + 1, begun_at=now)
        return mine._replace(retry_at=None, ready_at=None, progress=None, unknown_since=None)

    def to_begun(self) -> Begun:
        errors = json.loads(self.errors or "[]")
        failures = [error for error in errors if "interruption" not in error]
        return Begun(
            self.key,
            self.fence or 0,
            self.handler,
            self.args,
            self.tenant,
            self.attempt,
            self.losses,
            KEPT if len(errors) >= KEPT else len(failures),
            seconds_between(self.due_at, str(self.claimed_at)),
            seconds_between(str(self.claimed_at), str(self.begun_at)),
            from_columns(self),
            self.checkpoint,
            self.catchup,
            self.missed,
            any(error.get("type") == "LoopBlocked" for error in errors if isinstance(error, dict)),
            self.limit_group is not None,
            errors[-1].get("unknown_at") if errors and isinstance(errors[-1], dict) else None,
            self.errors is not None or self.backfill is not None,
            order_key=self.order_key,
            redrives=len(json.loads(self.lineage or "[]")),
            cut_off=bool(errors) and isinstance(errors[-1], dict) and errors[-1].get("type") in CUT_OFF,
            together=bool(failures) and TOGETHER in failures[-1],
        )

    def standing(self, now: str, lease_ends: str | None = None) -> Standing:
        """Describes the run to a worker whose begin or end was rejected. `lease_ends` is the end of its owner's lease.

        STANDINGS of the Postgres store does the same in SQL.
        """
        match state := self.live_state:
            case None:
                return Standing(None)
            case "retrying":
                until = self.retry_at
            case "running":
                until = lease_ends
            case "waiting" | "held" | "sleeping":
                until = None
            case _:
                assert_never(state)
        left = seconds_between(now, until) if until else 0.0
        handler, cancel = self.handler[:101], self.cancel_requested
        return Standing(state, self.dispatch, handler, self.fence, self.owner, cancel, left)

    # The end of an attempt.

    def settled(self, end: End, now: str) -> Run | None:  # noqa: PLR0911 - one for each kind of end
        """Applies a worker's report to the run. Returns None if the store has to reject the report."""
        if end.kind == "undo_loss":
            return (
                self._replace(losses=self.losses - 1) if self.live and self.losses and self.fence != end.fence else self
            )
        if self.state != "running" or self.fence != end.fence:
            return None
        if end.kind == "checkpoint":  # a new one shows progress
            return self._replace(checkpoint=end.result, losses=self.losses if end.result == self.checkpoint else 0)
        if end.kind == "step":
            return self._replace(attempt=1, losses=0, expires_at=None, due_at=now if end.redispatch else self.due_at)
        if end.kind == "progress":
            return self._replace(progress=json.dumps({**json.loads(end.result or "{}"), "at": now}))
        run = self._replace(errors=with_error(self.errors, end.error, now))
        if end.kind == "succeeded" or end.kind == "dead" or end.kind == "cancelled":  # noqa: PLR1714 - narrows the type
            reason = self.cancel_reason or end.reason if end.kind == "cancelled" else end.reason
            reason = reason or "failed" if end.kind == "dead" else reason
            return run.ended(end.kind, reason, now)._replace(result=end.result)
        if self.cancel_requested:
            return None
        again = shifted(now, end.seconds)
        run = run._replace(owner=None, fence=None, attempt=self.attempt - (end.kind != "retry"))
        if end.redispatch:
            run = run._replace(ready_at=again, dispatch=None)
        return (
            run._replace(state="waiting") if end.kind == "release" else run._replace(state="retrying", retry_at=again)
        )

    @property
    def failed_after_commit(self) -> bool:
        """Whether the handler raised after a worker of 0.6 had committed its writes."""
        return f'"{AFTER_COMMIT}": true' in (self.errors or "")

    def ended(self, outcome: Outcome, reason: str | None, now: str) -> Run:
        """Ends the run, or makes it dead.

        A sleeping run may have a wake-up time in the future as its due time, so that is reset to its latest claim.
        """
        run = self._replace(due_at=str(self.claimed_at)) if self.state == "sleeping" else self
        return run._replace(state=outcome, reason=reason, ended_at=now, waits_for=None, ready_at=None, retry_at=None)

    def expired(self, now: str) -> Run:
        """The run ends, because it did not begin in time."""
        seconds = round(seconds_between(self.due_at, str(self.expires_at)), 3)
        return self.ended(
            "expired", f"expired: it could not begin within {duration_text(seconds)} of its due time", now
        )

    def cancelled(self, why: str, now: str, *, running: bool) -> Run:
        """A user cancels the run. A running one gets no further attempt, and with `running` a stop request."""
        if is_pending(self.live_state) or not self.live:
            return self.ended("cancelled", why, now)
        return self._replace(cancel_requested=self.cancel_requested or running, cancel_reason=self.cancel_reason or why)

    # Recovery.

    def lost(self, now: str, *, drained: bool = False) -> tuple[Literal["lose", "cancel", "poison"], Run]:
        """Applies the loss of the run's worker. Returns the event (see `states.lose`) and the new run."""
        event = lose(self.losses, cancel_requested=self.cancel_requested, drained=drained)
        if event == "cancel":
            why = f"{self.cancel_reason or 'cancelled'} (its worker was lost meanwhile)"
            return event, self.ended("cancelled", why, now)
        kind, how = ("WorkerStopped", KILLED_IN_DRAIN) if drained else ("WorkerLost", "was lost")
        errors = with_error(self.errors, entry(self.attempt, kind, f"worker {self.owner} {how}"), now)
        run = self._replace(attempt=self.attempt - 1, losses=self.losses + (not drained), errors=errors)
        if event == "poison":
            return event, run.ended("dead", f"poison: {run.losses} workers were lost while they ran it", now)
        return event, run._replace(state="waiting", owner=None, fence=None, ready_at=now, dispatch=self._kept_dispatch)

    @property
    def _kept_dispatch(self) -> int | None:
        """The dispatch number to keep when the run returns to the schedulers.

        A run with limits keeps none: it no longer counts against them, so its old message must not begin it any more.
        """
        return None if self.limit_group else self.dispatch

    def recovered(
        self,
        now: str,
        nodes: Mapping[int, Node],
        empty: Collection[str],
        newest: Mapping[str, str],
        after: float,
    ) -> tuple[str, Run] | None:
        """Recovers a run that has lost its worker or its message, or is too late to begin.

        Returns the name of the event and the new run, or None if the run needs no recovery. `trouble` describes the arguments.
        """
        if self.state == "running":
            worker = nodes.get(self.owner or 0, Node())
            return None if worker.live else self.lost(now, drained=worker.has_drained(self.handler))
        trouble = self.trouble(now, nodes, empty, newest, after)
        if trouble is None:
            return None
        if trouble == "expire":
            return trouble, self.expired(now)
        return trouble, self.published_again(trouble, now)

    def trouble(
        self,
        now: str,
        nodes: Mapping[int, Node],
        empty: Collection[str],
        newest: Mapping[str, str],
        after: float,
    ) -> Literal["expire", "adopt", "missing"] | None:
        """Returns the recovery that a run needs while it is not running, or None if it needs none.

        The result is `expire` if it is too late to begin the run, `adopt` if its scheduler was lost before the broker
        confirmed the message, and `missing` if the message is overdue and seems lost.

        nodes: the schedulers and workers, by id.
        empty: the queues in which the broker has no message.
        newest: the latest `reached` of the running runs of each queue.
        after: the longest time, in seconds, that a message normally takes until its run begins. It doubles each time
            the message seems lost. Otherwise a new message could invalidate a slow one again and again.
        """
        if self.late(now):
            return "expire"
        if not self.idle or self.ready_at or self.dispatch is None:
            return None
        live, confirmed, _ = nodes.get(self.scheduler or 0, Node())
        if live and self.dispatch > confirmed:
            return None  # the scheduler may still be publishing it
        if self.state == "waiting" and self.dispatch > confirmed:
            return "adopt"
        queued = queued_at(self.sent, self.retry_at, json.loads(self.errors or "[]"), now)
        overdue = queued < shifted(now, -after * 2**self.audits)
        passed = is_passed(queued, newest.get(self.queue), after, empty=self.queue in empty)
        return "missing" if overdue and passed else None

    @property
    def sent(self) -> str:
        """The time when the run was last published."""
        return str(self.dispatched_at or self.claimed_at)

    @property
    def reached(self) -> str:
        """For a running run: its queue has delivered the messages that were published up to this time.

        A run with limits or an order key can begin ahead of its message, but only once the queue has reached its tick.
        An urgent run can begin at any time, so it proves nothing.
        """
        if priority_of(self.policy):
            return ""
        return min(self.sent, self.scheduled_for) if self.limit_group or self.order_key else self.sent

    def published_again(self, why: Literal["adopt", "missing", "given up"], now: str) -> Run:
        """The run has lost its message, so a scheduler publishes another. A retry keeps its time."""
        ready = min(filter(None, [self.ready_at, max(now, self.retry_at or now)]))
        errors = with_error(self.errors, entry(self.attempt + 1, "MessageLost", LOST_MESSAGES[why]), now)
        audits = min(self.audits + (why == "missing"), DOUBTS)
        return self._replace(ready_at=ready, dispatch=self._kept_dispatch, audits=audits, errors=errors)

    def without_handler(self, seen: str | None, now: str, after: float) -> Run:
        """A worker lacks the run's handler. The run is dead if no worker has had it for `after` seconds.

        seen: when a worker last announced the handler.

        A run with limits stops counting against them, and its message becomes invalid, as for a retry. It passes its
        limits again after `pause_without_handler`.
        """
        if self.unknown_since is not None and max(self.unknown_since, seen or "") < shifted(now, -after):
            why = f"no worker of queue {self.queue} has had handler {self.handler[:101]} for {duration_text(after)}"
            return self.ended("dead", f"unknown handler: {why}", now)
        run = self._replace(unknown_since=self.unknown_since or now)
        if self.limit_group is None or only_alone(self.limit_group):
            return run
        again = max(shifted(now, pause_without_handler(after)), self.retry_at or "")
        return run._replace(state="retrying", dispatch=None, retry_at=again, ready_at=again)

    def set_back(self, now: str) -> Run:
        """The store's clock was set back to `now`. A retry keeps its delay, counted from now. A sleep keeps its end."""
        if self.state == "sleeping":
            return self
        latest = [each for each in json.loads(self.errors or "[]") if each.get("type") != "MessageLost"][-1:]
        failed = max([str(self.begun_at), *(str(error.get("at")) for error in latest)])
        retry, ready = self.retry_at, self.ready_at
        if retry and retry > failed > now:
            retry = ready = shifted(now, seconds_between(failed, retry))
        elif ready and self.state == "waiting":
            ready = min(ready, now)
        sent = self.dispatched_at and min(self.dispatched_at, now)
        return self._replace(
            claimed_at=min(str(self.claimed_at), now), dispatched_at=sent, retry_at=retry, ready_at=ready
        )

    # After its death.

    def to_death(self) -> Death:
        return Death(self.key, str(self.reason))

    def redriven(self, by: str, args: str | None, now: str, ready: str, steps: Iterable[Step] = ()) -> Run:
        """The dead run runs again at `ready`, with all its attempts.

        A run that has stored a step or a wait must not expire half done. Its policy loses `expires`, because a store
        computes the expiry again when the run gets the turn of its order key.
        """
        policy, own = self.policy, json.loads(self.policy or "{}")
        if own.pop("expires", None) and any((step.ended_at or step.has_wait) and not step.is_timer for step in steps):
            policy = json.dumps(own, ensure_ascii=False) if own else None
        entry = {"at": now, "by": by, "died_at": self.ended_at, "reason": self.reason, "attempts": self.attempt}
        if args is not None:
            entry["args"] = for_record(self.args)
        return Run(
            *self.key,
            "waiting",
            **_inherited(self),
            due_at=ready,
            claimed_at=ready,
            expires_at=expiry(ready, policy),
            catchup=self.catchup,
            missed=self.missed,
            errors=self.errors,
            backfill=self.backfill,
            limit_group=self.limit_group,
            lineage=json.dumps([*json.loads(self.lineage or "[]"), entry]),
        )._replace(ready_at=ready, args=args or self.args, policy=policy)

    def discarded(self, why: str, now: str) -> Run:
        return self.ended("discarded", f"{why}; it died of: {self.reason}", now)


def claimed(job: Any, tick: str, due: str, now: str) -> Run:
    """A tick of a job as a new run. `job` has the columns of the job."""
    return Run(
        job.id, tick, "waiting", **_inherited(job), due_at=due, claimed_at=now, expires_at=expiry(due, job.policy)
    )


def _inherited(row: object) -> dict[str, Any]:
    return {name: getattr(row, name) for name in INHERITED}


def never_ran(job: Any, outcome: Outcome, why: str, now: str, tick: str | None = None) -> Run:
    """Returns the history row for a tick that never ran: the job's next tick, or the first `tick` of a range."""
    run = claimed(job, tick or job.scheduled_for, tick or job.next_run_at or job.scheduled_for, now)
    return run._replace(claimed_at=None).ended(outcome, why, now)


def expiry(due: str, policy: str | None) -> str | None:
    """The time after which a run may not begin, from its job's policy (JSON text)."""
    expires = json.loads(policy).get("expires") if policy else None
    return None if expires is None else shifted(due, expires)


def unknown_to_worker(key: RunKey, fence: int, attempt: int, cancel_requested: bool) -> End:  # noqa: FBT001 - a column
    """Returns the `End` for an attempt that the store has begun, but whose worker never received the store's answer."""
    kind: EndKind = "cancelled" if cancel_requested else "release"
    return End(
        key,
        fence,
        kind,
        error=entry(attempt, "AnswerLost", "its worker did not get the store's answer"),
        redispatch=True,
    )


def pause_without_handler(unknown_after: float) -> float:
    """The seconds until a worker that lacks a run's handler tries again. The run dies after `unknown_after` seconds."""
    return min(UNKNOWN_SECONDS, max(1.0, unknown_after / 20))


def with_limits(end: End, run: Run | None, limits: Iterable[StoredLimit]) -> End:
    """Sets `redispatch` in a worker's report if the run has limits and will start again.

    The run then returns to the schedulers instead of waiting in the broker, and so has to pass its limits again.
    """
    limited = run and any(each.covers(run.queue, run.handler, run.tenant) for each in limits)
    return end._replace(redispatch=True) if limited and end.kind in {"retry", "snooze", "release"} else end
