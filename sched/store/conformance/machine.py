"""The protocol as a state machine: every tick ends and has exactly one effect, in any order of steps and failures.

hypothesis chooses the steps of schedulers, workers, users, sweeps and the broker. Processes die, freeze until their lease has
expired, lose responses and repeat statements. The store is real. This module simulates the processes and the broker, which
follow docs/explanation/protocol.md. Time passes only through `Testbed.pass_time` and `silence`, so a failure can be replayed from its
steps.

A run is `ready` while it needs a new message. A history is one sequence of steps that hypothesis has chosen.

A test module needs a fixture `new_cluster` that returns a `Cluster` with an empty store on each call:

    from rota.sched.store.conformance.machine import test_every_tick_ends_exactly_once

Set `ROTA_MACHINE_EXAMPLES` to run that many longer histories. They are different each time.
"""

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Literal, get_args

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Superseded
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Dispatch, End, Standing
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.states import LOSSES_LIMIT, TRANSITIONS, State
from rota.sched.store.watermark import Watermark
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.schedule_policies import Overlap
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.views import Row

__all__ = ["test_every_tick_ends_exactly_once"]


EXAMPLES = int(os.environ.get("ROTA_MACHINE_EXAMPLES") or 0)
SETTINGS = settings(
    max_examples=EXAMPLES or 60,
    stateful_step_count=80 if EXAMPLES else 40,
    derandomize=not EXAMPLES,
    print_blob=True,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)

LEASE = 1800.0
"""The lease in seconds. It outlasts any history, so only `Testbed.silence`, which takes an hour, lets it expire."""
DELAY = 600.0
"""The delay of retries and schedules, long enough that they become due only through `pass_time`."""
FOREVER = 1e9
"""The seconds after which a sweep takes a message for lost. That is never, as the simulated broker loses none."""
ROUNDS = 6
"""Everything must have ended after this many rounds of normal work."""
CHECK_EVERY = 5
"""Check jobs, history and dead runs after this many steps. Live runs are checked after every step."""
ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'

Fate = Literal["succeeded", "dead", "retry", "retry by the store", "snooze", "release"]
FATES: tuple[Fate, ...] = ("succeeded", "dead", "retry", "retry by the store", "snooze", "release")

OVERLAPS: tuple[Overlap, ...] = get_args(Overlap)

nth = st.integers(0, 9)
"""An index for `pick`, which wraps it around."""
rarely = st.sampled_from([False, False, False, True])


def test_every_tick_ends_exactly_once(new_cluster: Callable[[], Cluster]) -> None:
    # The function accepts any factory, but its type hint requires a class.
    run_state_machine_as_test(lambda: Protocol(new_cluster()), settings=SETTINGS)  # type: ignore[arg-type]


@dataclass
class Attempt:
    """An execution of a run, and the message that started it."""

    message: Dispatch
    fence: int
    worker: int

    @property
    def key(self) -> RunKey:
        return key_of(self.message)


@dataclass
class Scheduler:
    """A scheduler process, with the dispatches that the broker has not confirmed yet."""

    node: int
    outstanding: dict[int, Dispatch] = field(default_factory=dict)
    watermark: Watermark = field(default_factory=Watermark)

    def take(self, runs: Sequence[Dispatch]) -> None:
        self.watermark.add(d.dispatch for d in runs)
        self.outstanding.update((d.dispatch, d) for d in runs)


@dataclass
class Worker:
    """A worker process. `doubtful` has the runs that it asked the store to begin, but for which it got no response."""

    node: int
    running: list[Attempt] = field(default_factory=list)
    doubtful: list[RunKey] = field(default_factory=list)


@dataclass
class Run:
    """The expected state of a live run.

    dispatch: the number of its valid message, or 0 if there is none.
    due: the earliest time to begin it.
    held: whether it waits for another run of its job.
    last: it was cancelled during its attempt, and gets no further one.
    """

    dispatch: int
    fence: int | None = None
    owner: int | None = None
    attempt: int = 0
    losses: int = 0
    due: float = 0.0
    retrying: bool = False
    stop_requested: bool = False
    held: bool = False
    last: bool = False

    @property
    def state(self) -> State:
        if self.held:
            return "held"
        if self.owner is not None:
            return "running"
        return "retrying" if self.retrying else "waiting"

    def begun(self, fence: int, owner: int) -> None:
        before = self.state
        self.fence, self.owner, self.retrying = fence, owner, False
        self.attempt += 1
        check_move("begin", before, self.state)

    def returned(self, event: str, *, due: float | None = None) -> None:
        """An attempt has ended, but not the run."""
        before = self.state
        self.fence = self.owner = None
        self.retrying, self.due = due is not None, due or 0.0
        self.attempt -= event != "fail"
        check_move(event, before, self.state)


def check_move(event: str, origin: str, destination: str) -> None:
    """Checks that a change of an expected run's state is legal. An invariant compares these runs with the store's."""
    origins, only = TRANSITIONS[event]
    assert (origin in origins, destination) == (True, only), (
        f"TRANSITIONS has no {event} from {origin} to {destination}"
    )


def key_of(dispatch: Dispatch) -> RunKey:
    return RunKey(dispatch.job_id, dispatch.scheduled_for)


class Protocol(RuleBasedStateMachine):
    """Two schedulers, two workers, users and a broker around one store.

    The processes know only the responses that they received. `runs` and the other fields record what really happened, and every
    response is checked against them.
    """

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster
        self.store = cluster.store
        self.schedulers = [Scheduler(cluster.join("scheduler")) for _ in range(2)]
        self.workers = [Worker(cluster.join("worker")) for _ in range(2)]
        self.messages: list[Dispatch] = []
        """The broker's messages: queued, delayed, or delivered and not acknowledged. They have no order and may have copies."""
        self.steps = 0
        self.now = 0.0
        self.jobs: list[str] = []
        self.future: set[str] = set()
        self.recurring: dict[str, Overlap] = {}
        """All schedules so far. Each overlap policy has at most one live schedule."""
        self.ids = 0
        self.runs: dict[RunKey, Run] = {}
        self.dead: list[RunKey] = []
        self.past: list[RunKey] = []
        self.effects: list[RunKey] = []
        self.attempts: list[Attempt] = []
        self.silent: set[int] = set()
        self.gone: list[int] = []
        """Nodes that are no longer live."""

    def teardown(self) -> None:
        if sys.exc_info()[0] is None:
            self._end_everything()
        self.cluster.close()

    # Users.

    def _job(self, **fields: Any) -> NewJob:
        """The next job. Ids are in order, so that a store that sorts by id repeats a history exactly."""
        self.ids += 1
        return self.cluster.job(id=f"01900000-0000-7000-8000-{self.ids:010x}00", **fields)

    @rule(count=st.integers(1, 3), lost=rarely)
    def submit(self, count: int, lost: bool) -> None:
        jobs = [self._job() for _ in range(count)]
        self.cluster.submit(*jobs)
        if lost:
            self.cluster.submit(*jobs, repeated=True)
        self.jobs += [job.id for job in jobs]
        self.future.update(job.id for job in jobs)

    def schedule(self, overlap: Overlap) -> None:
        if overlap in self.recurring.values():
            return
        job = self._job(when=Schedule(every=DELAY, misfire="run_all", overlap=overlap))
        self.cluster.submit(job)
        self.jobs.append(job.id)
        self.future.add(job.id)
        self.recurring[job.id] = overlap

    @precondition(lambda self: self.jobs)
    @rule(n=nth, running=st.booleans())
    def cancel(self, n: int, running: bool) -> None:
        job_id = pick(self.jobs, n)
        job = self.cluster.shown(job_id).job
        done = self.cluster.cancel(job_id, running=running)
        mine = {key: run for key, run in self.runs.items() if key.job_id == job_id}
        idle = [key for key, run in mine.items() if run.owner is None]
        busy = [run for run in mine.values() if run.owner is not None]
        assert (done.job, done.runs, done.asked) == (job_id in self.future, len(idle), len(busy) if running else 0)
        if job is not None:
            self.future.remove(job_id)
            self.past.append(RunKey(job_id, job["scheduled_for"]))
            check_move("cancel", "job", self._place(self.past[-1]))
        for key in idle:
            self._ended(key, "cancel")
        for run in busy:
            run.stop_requested, run.last = run.stop_requested or running, True

    @precondition(lambda self: self.dead)
    @rule(n=nth, discard=rarely, lost=rarely)
    def redrive(self, n: int, discard: bool, lost: bool) -> None:
        key = pick(self.dead, n)
        if discard:
            assert self.cluster.run(self.store.discard(DeadFilter(keys=[key]), "by the machine")).runs == [key]
            self.dead.remove(key)
            self.past.append(key)
            check_move("discard", "dead", self._place(key))
            return
        again = self.store.redrive(DeadFilter(keys=[key]), Redrive("the machine"))
        assert self.cluster.run(again).runs == [key]
        if lost:
            assert self.cluster.run(again).runs == []
        self.dead.remove(key)
        self.runs[key] = Run(0)
        check_move("redrive", "dead", self.runs[key].state)

    @rule()
    def time_passes(self) -> None:
        self.cluster.testbed.pass_time(DELAY + 1)
        self.now += DELAY + 1

    # Schedulers.

    @rule(n=nth, lost=rarely)
    def claim(self, n: int, lost: bool) -> None:
        if not self.future:
            self.submit(1, lost=False)
        self._claim(pick(self.schedulers, n), lost=lost)

    def _claim(self, s: Scheduler, *, lost: bool = False) -> None:
        schedules = {job_id: self.cluster.future(job_id) for job_id in self.recurring if job_id in self.future}
        try:
            dispatches = self.cluster.claim(s.node)
        except Superseded:
            assert s.node in self.gone
            self._rejoin(s)
            return
        assert s.node not in self.gone, "dead schedulers cannot claim"
        numbers = {key_of(d): d.dispatch for d in dispatches}
        after = {job_id: self.cluster.future(job_id) for job_id in schedules}
        for job_id, job in schedules.items():
            if self.recurring[job_id] == "cancel_other" and not job["held"] and after[job_id] != job:
                self._replaced(job_id)
        held = {key_in(row) for row in self.cluster.find("run", limit=None, state="held")}
        for key in self.runs.keys() & {*numbers, *held}:
            self._passed(key, self.runs[key], numbers.pop(key, None))
        assert not numbers.keys() & self.runs.keys(), "only ready runs are published again"
        for job_id, job in schedules.items():
            start, end = (datetime.fromisoformat(row["scheduled_for"]) for row in (job, after[job_id]))
            self._ticks(job_id, _between(job_id, start, end), numbers)
        for key, number in numbers.items():
            assert key.job_id in self.future
            assert key not in {*self.runs, *self.dead, *self.past}, "a tick is claimed once"
            self.runs[key] = Run(number)
            check_move("claim", "job", self.runs[key].state)
            self.future.remove(key.job_id)
        if lost:
            self._leave(s.node)  # after a lost response, a scheduler gives up its id
            self._rejoin(s)
        else:
            s.take(dispatches)

    def _replaced(self, job_id: str) -> None:
        """A tick with overlap=cancel_other is due: the live runs of its job are cancelled."""
        for key in self._of(job_id):
            self.runs[key].stop_requested = self.runs[key].owner is not None
            if self.runs[key].owner is None:
                self._ended(key, "cancel")

    def _passed(self, key: RunKey, run: Run, number: int | None) -> None:
        """A ready run got a new dispatch number, or is held."""
        assert run.owner is None, "running runs are not dispatched"
        if number is None:
            assert run.held or self._forbids_overlap(key.job_id), "only overlap holds runs"
            assert len(self._of(key.job_id)) > 1, "it waits for another run"
        else:
            assert run.dispatch < number, "dispatch numbers rise"
        assert run.due <= self.now, "a retry waits for its time"
        before = run.state
        run.dispatch, run.held, run.retrying = number or 0, number is None, False
        if number is not None:
            check_move("admit" if before == "held" else "dispatch", before, run.state)
        elif before != "held":
            check_move("hold", before, run.state)

    def _forbids_overlap(self, job_id: str) -> bool:
        return job_id in self.future and self.recurring.get(job_id, "allow") != "allow"

    def _ticks(self, job_id: str, ticks: list[RunKey], numbers: dict[RunKey, int]) -> None:
        """Works out what a claim did with the ticks of a schedule, from its overlap policy and its live runs."""
        overlap, live = self.recurring[job_id], bool(self._of(job_id))
        assert not (ticks and live and overlap in {"wait", "cancel_other"}), "no tick is claimed while a run is alive"
        taken = {
            "allow": ticks,
            "skip": [] if live else ticks[:1],
            "wait": ticks[:1],
            "cancel_other": ticks[-1:],
        }[overlap]
        for key in taken:
            assert key not in {*self.runs, *self.dead, *self.past}, "a tick is claimed once"
            self.runs[key] = Run(numbers.pop(key))
            check_move("claim", "job", self.runs[key].state)
        left = [key for key in ticks if key not in taken]
        self.past += left[:1]  # one row covers all skipped ticks
        if left:
            check_move("skip", "job", self._place(left[0]))

    def _of(self, job_id: str, *, held: bool | None = None) -> list[RunKey]:
        mine = ((key, run) for key, run in self.runs.items() if key.job_id == job_id)
        return [key for key, run in mine if held is None or run.held == held]

    @rule(n=nth, m=nth, confirmed=st.sampled_from([True, True, False]))
    def publish(self, n: int, m: int, confirmed: bool) -> None:
        s = pick(self.schedulers, n)
        if s.outstanding:
            self._publish(s, pick(sorted(s.outstanding), m), confirmed=confirmed)

    def _publish(self, s: Scheduler, number: int, *, confirmed: bool = True) -> None:
        self.messages.append(s.outstanding[number])
        if confirmed:
            del s.outstanding[number]
            s.watermark.confirm(number)

    @rule(n=nth)
    def beats(self, n: int) -> None:
        self._beats(self._process(n))

    def _beats(self, process: Scheduler | Worker) -> None:
        mark = process.watermark.value if isinstance(process, Scheduler) else None
        if not self._beat(process.node, mark):
            self._rejoin(process)

    @rule(n=nth, dies=st.booleans(), judged=st.booleans())
    def falls_silent(self, n: int, dies: bool, judged: bool) -> None:
        """Silences a process beyond its lease. A process that was only frozen continues afterwards without noticing."""
        self._something_runs(n)
        process = self._process(n)
        self.cluster.testbed.silence(process.node)
        self.silent.add(process.node)
        if dies:
            self._rejoin(process)
        if judged:
            self.sweep()

    @rule(n=nth, in_order=st.booleans())
    def leaves(self, n: int, in_order: bool) -> None:
        process = self._process(n)
        mark = None
        if isinstance(process, Scheduler):
            for number in list(process.outstanding) if in_order else []:
                self._publish(process, number)
            mark = process.watermark.value
        else:
            for attempt in list(process.running) if in_order else []:
                self._end(process, attempt, "release")
        self._leave(process.node, mark)
        self._rejoin(process)

    def _process(self, n: int) -> Scheduler | Worker:
        everybody: list[Scheduler | Worker] = [*self.workers, *self.schedulers]
        return pick(everybody, n)

    def _beat(self, node: int, watermark: int | None = None) -> bool:
        live = self.cluster.run(self.store.beat(node, {}, watermark)) is not None
        assert live == (node not in self.gone), "a heartbeat revives no node"
        self.silent.discard(node)
        return live

    def _leave(self, node: int, watermark: int | None = None) -> None:
        self.cluster.run(self.store.leave(node, {}, watermark))
        self.gone.append(node)

    def _rejoin(self, process: Scheduler | Worker) -> None:
        """Restarts the process, or replaces it with a new one."""
        if isinstance(process, Scheduler):
            process.__init__(self.cluster.join("scheduler"))  # type: ignore[misc]
        else:
            process.__init__(self.cluster.join("worker"))  # type: ignore[misc]

    @rule()
    def sweep(self) -> None:
        for node in self.silent - set(self.gone):
            self.cluster.testbed.silence(node)  # after a long time without sweeps, the first one renews all leases
        done = self.cluster.run(self.store.sweep(LEASE, (), FOREVER))
        assert set(done.dead_nodes) <= self.silent, "only silent nodes are declared dead"
        self.gone += done.dead_nodes
        lost = {key: run for key, run in self.runs.items() if run.owner in self.gone}
        cancelled = [key for key, run in lost.items() if run.stop_requested]
        poisoned = [key for key, run in lost.items() if not run.stop_requested and run.losses + 1 >= LOSSES_LIMIT]
        requeued = [key for key in lost if key not in {*cancelled, *poisoned}]
        assert (done.cancelled, len(done.deaths), done.requeued) == (len(cancelled), len(poisoned), len(requeued))
        for key in cancelled:
            self._ended(key, "cancel")
        for key in poisoned:
            self._ended(key, "poison")
        for key in requeued:
            self.runs[key].losses += 1
            self._returned(key, "lose")

    def _something_runs(self, n: int) -> None:
        """Makes sure that there is a running attempt for the steps that need one."""
        if not any(w.running for w in self.workers):
            self.all_goes_well(n, n)

    @rule(n=nth, m=nth)
    def all_goes_well(self, n: int, m: int) -> None:
        """Submits a job and begins everything that can begin. Random single steps would rarely get this far."""
        self.submit(1, lost=False)
        s, w = pick(self.schedulers, n), pick(self.workers, m)
        self._claim(s)
        for number in list(s.outstanding):
            self._publish(s, number)
        newest = {key_of(m): m for m in self.messages}
        if newest:
            self._begin(w, list(newest.values()))

    @rule(n=nth, m=nth, overlap=st.sampled_from(OVERLAPS))
    def a_tick_comes_while_a_run_is_alive(self, n: int, m: int, overlap: Overlap) -> None:
        """Makes a tick due while an earlier run may still be alive."""
        self.schedule(overlap)
        for _ in range(2):
            self.time_passes()
            self.all_goes_well(n, m)

    # The broker.

    @precondition(lambda self: self.messages)
    @rule(n=nth, doubled=st.booleans(), lost=rarely)
    def a_message_is_dead_lettered(self, n: int, doubled: bool, lost: bool) -> None:
        """Dead-letters a message or a copy of it."""
        message = pick(self.messages, n)
        if doubled:
            self.messages.append(message)
        key, run = key_of(message), self.runs.get(key_of(message))
        if run is not None and run.owner is not None and not doubled:
            return  # the run could lose its last message, and only a much later sweep would notice
        mine = run is not None and run.state in {"waiting", "retrying"} and run.dispatch == message.dispatch
        for _ in range(1 + lost):
            assert self.cluster.run(self.store.redispatch([(key, message.dispatch)])) == int(mine)
        self.messages.remove(message)

    def _keep(self, message: Dispatch) -> None:
        """Keeps a message in the broker, as a worker does by requeuing it or by publishing it again with a delay."""
        if message not in self.messages:
            self.messages.append(message)

    def _ack(self, message: Dispatch) -> None:
        if message in self.messages:
            self.messages.remove(message)

    # Workers. The broker keeps a message until it is acknowledged, so another worker may receive it at any time.

    @precondition(lambda self: self.messages)
    @rule(n=nth, first=nth, count=st.integers(1, 3), lost=rarely)
    def begin(self, n: int, first: int, count: int, lost: bool) -> None:
        chosen = {key_of(m): m for m in (pick(self.messages, first + i) for i in range(count))}
        self._begin(pick(self.workers, n), list(chosen.values()), lost=lost)

    def _begin(self, w: Worker, messages: list[Dispatch], *, lost: bool = False) -> None:
        try:
            begins = self.cluster.begins(w.node, *messages)
        except Superseded:
            assert w.node in self.gone
            self._rejoin(w)
            return
        assert w.node not in self.gone, "dead workers cannot begin runs"
        by_key = {key_of(m): m for m in messages}
        for b in begins.begun:
            run, attempt = self.runs[b.key], Attempt(by_key.pop(b.key), b.fence, w.node)
            assert run.owner is None, "a running run does not begin again"
            assert not run.held, "held runs do not begin"
            assert run.dispatch == attempt.message.dispatch, "only the newest message begins a run"
            assert run.due <= self.now, "a retry waits for its time"
            run.begun(b.fence, w.node)
            assert (b.attempt, b.losses) == (run.attempt, run.losses)
            if lost:  # the worker does not know the fence, so it writes nothing
                w.doubtful.append(b.key)
            else:
                self.attempts.append(attempt)
                w.running.append(attempt)
        if not lost:
            for key, message in by_key.items():
                self._settle(message, begins.refused[key])

    def _settle(self, message: Dispatch, standing: Standing) -> None:
        """Settles a message by the state of its run. Keeps it if it may be the run's only message."""
        run = self.runs.get(key_of(message))
        assert standing.state == (run.state if run else None)
        if run is None or standing.dispatch != message.dispatch:
            self._ack(message)
        else:
            self._keep(message)

    @rule(n=nth, m=nth, fate=st.sampled_from(FATES), lost=rarely)
    def an_attempt_ends(self, n: int, m: int, fate: Fate, lost: bool) -> None:
        """Ends an attempt. If the response is lost, the worker will write the end again, or another one."""
        self._something_runs(n)
        w = pick([w for w in self.workers if w.running] or self.workers, n)
        if w.running:
            self._end(w, pick(w.running, m), fate, lost=lost)

    def _end(self, w: Worker, attempt: Attempt, fate: Fate, *, lost: bool = False) -> None:
        run = self.runs.get(attempt.key)
        stopping = run is not None and run.stop_requested and run.fence == attempt.fence
        refused = self._write(attempt, fate)
        if lost:
            return
        w.running.remove(attempt)
        if refused and stopping:
            self._write(attempt, "cancelled")
            self._ack(attempt.message)
        elif refused:
            self._settle(attempt.message, refused)
        elif fate in {"retry", "snooze", "release"}:
            self._keep(attempt.message)
        else:
            self._ack(attempt.message)

    @precondition(lambda self: self.attempts)
    @rule(n=nth, fate=st.sampled_from(FATES))
    def a_late_statement_is_carried_out(self, n: int, fate: Fate) -> None:
        """Writes an end for any earlier attempt, like a lost connection, a runaway thread or a process that wakes up."""
        self._write(pick(self.attempts[::-1], n), fate)

    def _write(self, attempt: Attempt, fate: Fate | Literal["cancelled"]) -> Standing | None:
        """Writes the end of an attempt. The store accepts it only from the run's current attempt.

        Returns the current state of the run if the end was refused.
        """
        key, run = attempt.key, self.runs.get(attempt.key)
        mine = run is not None and run.fence == attempt.fence
        if fate == "succeeded" or fate == "dead" or fate == "cancelled":  # noqa: PLR1714 - narrows the type
            refused = self.cluster.run(self.store.settle([End(key, attempt.fence, fate, fate)]))
            assert refused.keys() == (set() if mine else {key}), "the write is fenced"
            if mine:
                self._ended(key, {"succeeded": "succeed", "dead": "exhaust", "cancelled": "cancel"}[fate])
            if mine and fate == "succeeded":
                assert key not in self.effects, "a tick has one effect"
                self.effects.append(key)
            return refused.get(key)
        kind = "retry" if fate == "retry by the store" else fate
        seconds = 0.0 if fate == "release" else DELAY
        error = ERROR if kind == "retry" else None
        redispatch = fate == "retry by the store"
        back = End(key, attempt.fence, kind, seconds=seconds, error=error, redispatch=redispatch)
        refused = self.cluster.run(self.store.settle([back]))
        mine = mine and run is not None and not run.stop_requested
        assert refused.keys() == (set() if mine else {key}), "the write is fenced"
        if run is not None and mine:
            self._returned(
                key, "fail" if kind == "retry" else kind, due=None if fate == "release" else self.now + DELAY
            )
        return refused.get(key)

    @rule(n=nth)
    def worker_compares(self, n: int) -> None:
        self._compare(pick(self.workers, n))

    def _compare(self, w: Worker) -> None:
        """Lets a worker compare its runs with the store's, which takes back those that began without its knowledge."""
        executing = {(a.key, a.fence) for a in w.running}
        mine = {(key, run.fence): run for key, run in self.runs.items() if run.owner == w.node}
        stopping = self.cluster.run(self.store.compare(w.node, executing, w.doubtful))
        assert stopping == {key for key in executing if key in mine and mine[key].stop_requested}
        for key, run in [(key, run) for (key, fence), run in mine.items() if (key, fence) not in executing]:
            assert key in w.doubtful
            if run.stop_requested:
                self._ended(key, "cancel")
            else:
                self._returned(key, "release")
        w.doubtful.clear()

    # Invariants.

    def _returned(self, key: RunKey, event: str, *, due: float | None = None) -> None:
        self.runs[key].returned(event, due=due)
        if self.runs[key].last:
            self._ended(key, "cancel")

    def _ended(self, key: RunKey, event: str) -> None:
        place = self._place(key)
        check_move(event, self.runs.pop(key).state, place)
        (self.dead if place == "dead" else self.past).append(key)

    def _place(self, key: RunKey) -> str:
        """Where the store has a run that has ended: `dead`, or its outcome in the form `history:succeeded`."""
        ended = self.cluster.find("history", job=key.job_id, tick=key.scheduled_for)
        return f"history:{ended[0]['outcome']}" if ended else "dead"  # `all_ticks_are_as_expected` checks the dead ones

    @invariant()
    def runs_of_a_job_do_not_overlap(self) -> None:
        for job_id, overlap in self.recurring.items():
            if overlap != "allow" and job_id in self.future:
                assert len(self._of(job_id, held=False)) <= 1, "at most one of them is alive"

    @invariant()
    def live_runs_are_as_expected(self) -> None:
        rows = self.cluster.find("run", limit=None)
        for row in rows:
            if row["ready_at"] and not row["dispatch"]:
                self.runs[key_in(row)].dispatch = 0  # its message is no longer valid
        runs = {key_in(row): (row["state"], row["dispatch"], row["fence"], row["owner"]) for row in rows}
        assert runs == {key: (run.state, run.dispatch, run.fence, run.owner) for key, run in self.runs.items()}
        self.steps += 1
        if self.steps % CHECK_EVERY == 0:
            self.all_ticks_are_as_expected()

    def all_ticks_are_as_expected(self) -> None:
        assert {row["id"] for row in self.cluster.find("job", limit=None)} == self.future
        assert sorted(key_in(row) for row in self.cluster.find("dead", limit=None)) == sorted(self.dead)
        assert sorted(key_in(row) for row in self.cluster.find("history", limit=None)) == sorted(self.past)

    def _end_everything(self) -> None:
        """Lets all processes work normally, without deaths or lost responses. Everything must end within a few rounds."""
        for job_id in self.recurring:
            if job_id in self.future:
                self.cancel(self.jobs.index(job_id), running=False)
        for _ in range(ROUNDS):
            for s in self.schedulers:
                for number in list(s.outstanding):
                    self._publish(s, number)
            for s in self.schedulers:
                self._beats(s)
                self.sweep()
                self._claim(s)
                for number in list(s.outstanding):
                    self._publish(s, number)
            for w in self.workers:
                self._beats(w)
                self._compare(w)
                for attempt in list(w.running):
                    self._end(w, attempt, "succeeded")
            for message in list(self.messages):
                self._begin(self.workers[0], [message])
                for attempt in list(self.workers[0].running):
                    self._end(self.workers[0], attempt, "succeeded")
            if not self.runs and not self.future:
                break
            self.time_passes()
        self.live_runs_are_as_expected()
        self.all_ticks_are_as_expected()
        assert not self.future, "every job is claimed"
        assert not self.runs, "every run ends"


def pick[T](among: Sequence[T], n: int) -> T:
    return among[n % len(among)]


def _between(job_id: str, start: datetime, end: datetime) -> list[RunKey]:
    """The ticks of a schedule from `start` up to, but not including, `end`."""
    count = round((end - start).total_seconds() / DELAY)
    return [RunKey(job_id, rfc3339(start + timedelta(seconds=n * DELAY))) for n in range(count)]


def key_in(row: Row) -> RunKey:
    return RunKey(row["job_id"], row["scheduled_for"])
