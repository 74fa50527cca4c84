"""The protocol as a state machine: every possible next step of the processes, the store and the broker.

A step is one statement in the store, one action of the broker, or one event in a process. A statement is atomic. If its answer
is lost, the store may still execute it later. `Rules` has a field for each rule of the protocol, and README.md lists the code
that implements it. `explore.py` walks through the steps in every order.

Dispatch numbers, fences and watermarks come from one sequence and are only compared with each other. Each state therefore
replaces them by their ranks, and renumbers nodes in the same way. This keeps the graph finite without a limit on retries.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import combinations
from typing import Any, Literal, NamedTuple

NORMAL, USER, FAULT = 0, 1, 2
"""Kinds of steps. Only normal steps are certain to happen eventually. User requests and faults may never come."""

CRASHES = ("scheduler crashes", "worker crashes", "scheduler pauses", "worker pauses")
ANSWERS = (
    "claim lost",
    "ready lost",
    "begin lost",
    "begin late",
    "finish lost",
    "finish late",
    "fail lost",
    "fail late",
)
BROKER = ("confirm lost", "returned", "cut", "duplicate", "dead letter", "deferral lost")
WRITES = ("group lost", "group late", "portion lost", "portion late")
"""Faults in worlds with `writes` or `portions`."""
ALL = (*CRASHES, *ANSWERS, *BROKER, "release")


@dataclass(frozen=True)
class Rules:
    """The rules of the protocol, and the size of the modelled world.

    The defaults are the behaviour of the code. All other values break a rule.
    """

    # Rule 1: finish, retry and the handler's transaction.
    check_state: bool = True
    check_fence: bool = True
    recovery_fence: Literal["clear", "keep"] = "clear"
    retry_fence: Literal["clear", "keep"] = "clear"
    effect: Literal["with the finish", "before the finish"] = "with the finish"
    # Rule 2: the worker's reaction to a rejected finish or retry.
    refused: Literal["check", "ack"] = "check"
    # Rule 3: a worker releases runs that the store assigns to it but that it does not have.
    disown: bool = True
    # Rule 4: recovery of a dead scheduler's waiting runs above its watermark.
    adoption: Literal["sweep", "once"] = "sweep"
    # Rule 5: dispatching transactions and the watermark.
    one_claim: bool = True
    claim_lost: Literal["new id", "continue"] = "new id"
    watermark: Literal["confirmed", "sequence"] = "confirmed"
    # Rule 6: the state of a retrying run that gets a new dispatch number.
    new_number: Literal["waiting", "unchanged"] = "waiting"
    # Rule 7: when the reconciler assumes that a message is lost.
    reconciler: Literal["checked", "off", "hasty"] = "checked"
    # Rule 8: the collector's reaction to a dead letter.
    collector: Literal["checked", "drops", "verdict"] = "checked"
    # Rule 9: returned publishes, and confirms of deferrals.
    returned: Literal["repeated", "confirmed"] = "repeated"
    deferral: Literal["confirmed", "trusted"] = "confirmed"
    # Rule 10: numbers and heartbeats.
    begin_checks_dispatch: bool = True
    fence_column: bool = True
    late_beat: Literal["refused", "revives"] = "refused"
    # Rule 11: dead nodes.
    recovery: Literal["sweep", "once", "none"] = "sweep"
    live_claim: bool = True
    live_begin: bool = True
    begin_recovers: bool = False
    cancel_on_release: bool = True  # a release ends a run with a cancel request
    poison: int = 0  # a run is dead after this many lost workers (LOSSES_LIMIT in the code); 0 disables the rule
    # Rule 12: the runs whose writes a group executes. A group without an answer may believe that it has ended a run that is gone.
    group_executes: Literal["completed", "all", "completed or gone"] = "completed"
    other_way: bool = False  # the success of a run may also be stored like that of a run without writes
    # Rule 13: the attempt after a checkpoint's commit without an answer, and the checkpoint itself.
    unsure: Literal["stops", "repeats", "skips"] = "stops"
    portion_fence: bool = True
    redrive_keeps: bool = True

    # The size of the world.
    attempts: int = 2  # a run is dead after this many real failures
    ticks: int = 1
    recurring: bool = True
    workers: int = 2
    schedulers: int = 2
    prefetch: int = 1
    messages: int = 6  # ignore states with more messages, including unpublished ones
    guard_copies: bool = False
    writes: bool = False  # handlers have their effect by `ctx.write`
    portions: int = 0  # before that, they commit this many portions, each with a checkpoint
    faults: tuple[str, ...] = ()
    at_once: int = 1  # number of faults in one history
    cancels: int = 0
    redrives: int = 0
    suspicions: int = 0  # number of false suspicions by the reconciler


class Row(NamedTuple):
    """A row of the table `run`. The states are w(aiting), r(unning) and re(t)rying.

    `holder` and `failures` do not exist in the store. They are there to detect violations.
    """

    state: str
    dispatch: int
    fence: int = 0
    owner: int = 0
    attempt: int = 1
    scheduler: int = 0
    cancel: int = 0
    due: int = 0
    ready: int = 0
    holder: int = 0  # 1 while the attempt with this fence still owns the run
    failures: int = 0  # real failures of the handler
    losses: int = 0


class Message(NamedTuple):
    """A message in the broker. The places are Q(ueue), L(adder), D(ead-lettered by the broker) and R(ejected by a worker)."""

    tick: int
    dispatch: int
    place: str


class Sent(NamedTuple):
    """A dispatch that its scheduler still tracks. The phases are c(laim open), o(utstanding) and p(ublished)."""

    tick: int
    dispatch: int
    phase: str


class Scheduler(NamedTuple):
    """A scheduler process. The modes are u(p) and p(aused). `highest` is the highest confirmed number."""

    mode: str
    id: int
    highest: int = 0
    sent: tuple[Sent, ...] = ()


class Held(NamedTuple):
    """A delivery at a worker.

    The phases are h(eld), r(unning), w(rites pending), s(ent writes without an answer), f(ailed, not yet written), d(efer) and
    a(ck). `here` is 1 while the broker waits for this worker's acknowledgement. `portion` is the one that the handler writes next.
    """

    tick: int
    dispatch: int
    phase: str
    fence: int = 0
    here: int = 1
    portion: int = 0


class Worker(NamedTuple):
    """A worker process. The modes are u(p) and p(aused). `channel` is 1 while its channel is open."""

    mode: str
    id: int
    channel: int = 1
    held: tuple[Held, ...] = ()


class Node(NamedTuple):
    """A scheduler's row in the table `member`."""

    id: int
    live: int
    watermark: int


class Late(NamedTuple):
    """A statement whose answer was lost. The store may still execute it."""

    what: str
    node: int
    tick: int
    number: int
    portion: int = 0


class Budget(NamedTuple):
    """The number of events of each kind that may still happen."""

    faults: int
    cancels: int
    redrives: int
    suspicions: int


class State(NamedTuple):
    """The state of the store, the broker and all processes.

    `job`, `runs`, `past`, `effects`, `portions` and `checkpoints` have one item per tick. In `job`, 0 means claimed, 1 due, and 2
    not yet due. `past` is the outcome, or empty. `portions` counts those in the user's table.
    """

    job: tuple[int, ...]
    runs: tuple[Row | None, ...]
    past: tuple[str, ...]
    effects: tuple[int, ...]
    portions: tuple[int, ...]
    checkpoints: tuple[int, ...]
    messages: tuple[Message, ...]
    schedulers: tuple[Scheduler, ...]
    nodes: tuple[Node, ...]
    late: tuple[Late, ...]
    workers: tuple[Worker, ...]
    live: tuple[int, ...]  # workers whose node row is live
    budget: Budget
    top: int  # the highest number of the sequence

    @property
    def ended(self) -> bool:
        """Whether every tick has ended."""
        return all(self.past) and not any(self.runs) and not any(self.job)


class Names(NamedTuple):
    """The new names of schedulers, workers and numbers in a canonical state, by their old names."""

    schedulers: dict[int, int]
    workers: dict[int, int]
    numbers: dict[int, int]


class Step(NamedTuple):
    """A step: its description, its kind, the state after it, and the violation that it causes, if any."""

    label: str
    kind: int
    state: State
    bad: str | None


def put(row: tuple[Any, ...], i: int, value: object) -> tuple[Any, ...]:
    """Return the tuple with another value at `i`."""
    return (*row[:i], value, *row[i + 1 :])


def drop(row: tuple[Any, ...], value: object) -> tuple[Any, ...]:
    """Return the tuple without the first occurrence of a value."""
    i = row.index(value)
    return row[:i] + row[i + 1 :]


def add(row: tuple[Any, ...], *values: object) -> tuple[Any, ...]:
    """Return the tuple with more values, sorted."""
    return tuple(sorted(row + values))


def initial(rules: Rules) -> State:
    """Return the first state: all processes are up, and the first tick is due."""
    ids = range(1, rules.schedulers + 1)
    return canonical(
        State(
            job=tuple(1 if i == 0 or not rules.recurring else 2 for i in range(rules.ticks)),
            runs=(None,) * rules.ticks,
            past=("",) * rules.ticks,
            effects=(0,) * rules.ticks,
            portions=(0,) * rules.ticks,
            checkpoints=(0,) * rules.ticks,
            messages=(),
            schedulers=tuple(Scheduler("u", i) for i in ids),
            nodes=tuple(Node(i, 1, 0) for i in ids),
            late=(),
            workers=tuple(Worker("u", i + 1) for i in range(rules.workers)),
            live=tuple(range(1, rules.workers + 1)),
            budget=Budget(rules.at_once, rules.cancels, rules.redrives, rules.suspicions),
            top=0,
        )
    )[0]


def canonical(s: State) -> tuple[State, Names]:
    """Return the representative of all states that behave like `s`, and the new names in it.

    Numbers that no later step can compare are dropped, and the others are replaced by their ranks. Nodes are renumbered by
    their activity.
    """
    s = _forget(s)
    schedulers, workers = _order(s)
    nodes = _ranks([p.id for p in schedulers], {m.id for m in s.nodes} | _schedulers_named(s))
    names = _ranks([p.id for p in workers], set(s.live) | _workers_named(s))
    numbers = {0}
    for r in s.runs:
        if r:
            numbers.update((r.dispatch, r.fence))
    for p in schedulers:
        numbers.add(p.highest)
        numbers.update(x.dispatch for x in p.sent)
    numbers.update(m.watermark for m in s.nodes)
    numbers.update(x.number for x in s.late)
    z = {v: i for i, v in enumerate(sorted(numbers))}
    named = State(
        s.job,
        tuple(
            r
            and r._replace(dispatch=z[r.dispatch], fence=z[r.fence], owner=names[r.owner], scheduler=nodes[r.scheduler])
            for r in s.runs
        ),
        s.past,
        s.effects,
        s.portions,
        s.checkpoints,
        tuple(sorted(Message(m.tick, z[m.dispatch], m.place) for m in s.messages)),
        tuple(
            Scheduler(
                p.mode, nodes[p.id], z[p.highest], tuple(sorted(Sent(x.tick, z[x.dispatch], x.phase) for x in p.sent))
            )
            for p in schedulers
        ),
        tuple(sorted(Node(nodes[m.id], m.live, z[m.watermark]) for m in s.nodes)),
        tuple(
            sorted(
                x._replace(node={"claim": nodes, "begin": names}.get(x.what, _NO_NODE)[x.node], number=z[x.number])
                for x in s.late
            )
        ),
        tuple(
            Worker(
                p.mode,
                names[p.id],
                p.channel,
                tuple(sorted(Held(x.tick, z[x.dispatch], x.phase, z[x.fence], x.here, x.portion) for x in p.held)),
            )
            for p in workers
        ),
        tuple(sorted(names[w] for w in s.live)),
        s.budget,
        len(z) - 1,
    )
    return named, Names(nodes, names, z)


_NO_NODE = {0: 0}


def _forget(s: State) -> State:
    """Drop numbers that can never match a row again, and nodes without any reference."""
    dispatches = [r.dispatch if r else -1 for r in s.runs]
    fences = [r.fence if r else 0 for r in s.runs]
    used = set()
    workers = []
    for p in s.workers:
        held = []
        for x in p.held:
            fence = x.fence if x.fence == fences[x.tick] else 0
            if fence:
                used.add((x.tick, fence))
            dispatch = x.dispatch if x.dispatch == dispatches[x.tick] else 0
            held.append(Held(x.tick, dispatch, x.phase, fence, x.here, x.portion if x.phase == "r" else 0))
        workers.append(Worker(p.mode, p.id, p.channel, tuple(held)))
    late = []
    for x in s.late:
        if x.what == "claim" or (x.what == "begin" and x.number == dispatches[x.tick]):
            late.append(x)
        elif x.what in {"finish", "fail", "portion"} and x.number and x.number == fences[x.tick]:
            late.append(x)
            used.add((x.tick, x.number))
    runs = tuple(
        r._replace(fence=0) if r and r.state != "r" and r.fence and (t, r.fence) not in used else r
        for t, r in enumerate(s.runs)
    )

    compared: dict[int, set[int]] = {}
    for r in runs:
        if r:
            compared.setdefault(r.scheduler, set()).add(r.dispatch)
    for p in s.schedulers:
        compared.setdefault(p.id, set()).update(x.dispatch for x in p.sent)
    for x in late:
        if x.what == "claim":
            compared.setdefault(x.node, set()).add(x.number)

    def seen(node: int, mark: int) -> int:
        """Reduce a watermark to the highest dispatch of its node that it covers. No comparison sees more of it."""
        return max((d for d in compared.get(node, ()) if d <= mark), default=0)

    s = s._replace(
        runs=runs,
        messages=tuple(
            Message(m.tick, m.dispatch if m.dispatch == dispatches[m.tick] else 0, m.place) for m in s.messages
        ),
        schedulers=tuple(Scheduler(p.mode, p.id, seen(p.id, p.highest), p.sent) for p in s.schedulers),
        workers=tuple(workers),
        late=tuple(late),
    )
    there = {p.id for p in s.schedulers} | _schedulers_named(s)
    working = {p.id for p in s.workers} | _workers_named(s)
    return s._replace(
        nodes=tuple(Node(m.id, m.live, seen(m.id, m.watermark)) for m in s.nodes if m.id in there),
        live=tuple(w for w in s.live if w in working),
    )


def _schedulers_named(s: State) -> set[int]:
    return {r.scheduler for r in s.runs if r} | {x.node for x in s.late if x.what == "claim"}


def _workers_named(s: State) -> set[int]:
    return {r.owner for r in s.runs if r} | {x.node for x in s.late if x.what == "begin"}


def _order(s: State) -> tuple[list[Scheduler], list[Worker]]:
    """Return the processes, sorted by their activity."""
    rows = {m.id: (m.live, m.watermark) for m in s.nodes}

    def ticks(node: int, field: Literal["scheduler", "owner"]) -> tuple[int, ...]:
        return tuple(t for t, r in enumerate(s.runs) if r and getattr(r, field) == node)

    schedulers = sorted(
        s.schedulers, key=lambda p: (p.mode, p.highest, p.sent, rows.get(p.id, (9, 0)), ticks(p.id, "scheduler"), p.id)
    )
    workers = sorted(s.workers, key=lambda p: (p.mode, p.channel, p.held, p.id in s.live, ticks(p.id, "owner"), p.id))
    return schedulers, workers


def _ranks(first: list[int], then: set[int]) -> dict[int, int]:
    """Assign new ids: first to the processes in their order, then to the other nodes. 0 (no node) stays 0."""
    order = dict.fromkeys([0, *first, *sorted(then)])
    return {old: new for new, old in enumerate(order)}


def successors(s: State, rules: Rules, *, raw: bool = False) -> list[Step]:
    """Return all possible next steps. With `raw`, their states keep the names of `s`."""
    return _Successors(s, rules, raw=raw).steps()


class _Successors:
    """Collects the steps from one state, actor by actor."""

    def __init__(self, s: State, rules: Rules, *, raw: bool) -> None:
        self.s = s
        self.rules = rules
        self.raw = raw
        self.out: list[Step] = []
        self.number = s.top + 1
        """The next number of the sequence."""
        self.faults = frozenset(rules.faults if s.budget.faults else ())
        self.rows = {m.id: m for m in s.nodes}

    def steps(self) -> list[Step]:
        for i, p in enumerate(self.s.schedulers):
            self.scheduler(i, p)
        self.recovery()
        self.time_and_users()
        self.late_statements()
        self.broker()
        for i, w in enumerate(self.s.workers):
            self.worker(i, w)
        return self.out

    # Recording steps.

    def emit(self, label: str, s: State, bad: str | None = None, kind: int = NORMAL) -> None:
        if len(s.messages) + sum(len(p.sent) for p in s.schedulers) > self.rules.messages:
            return
        if any(row and past for row, past in zip(s.runs, s.past, strict=True)):
            bad = bad or "S5 a tick is in run and in history"
        self.out.append(Step(label, kind, s if self.raw else canonical(s)[0], bad))

    def fault(self, name: str, label: str, s: State, bad: str | None = None) -> None:
        if name in self.faults:
            self.emit(label, s._replace(budget=s.budget._replace(faults=s.budget.faults - 1)), bad, FAULT)

    def run(self, s: State, t: int, row: Row | None) -> State:
        return s._replace(runs=put(s.runs, t, row))

    def over(self, s: State, t: int, outcome: str) -> tuple[State, str | None]:
        """End the tick's run with an outcome."""
        bad = "S5 a second row in history" if s.past[t] else None
        if outcome == "succeeded" and not (s.effects[t] and s.portions[t] == self.rules.portions):
            bad = bad or "S9 a success without its writes"
        return self.run(s, t, None)._replace(past=put(s.past, t, outcome)), bad

    # Schedulers.

    def live(self, scheduler: int) -> bool:
        row = self.rows.get(scheduler)
        return row is not None and row.live == 1

    def watermark(self, scheduler: int) -> int:
        row = self.rows.get(scheduler)
        return row.watermark if row else 0

    def dead(self, s: State, scheduler: int) -> State:
        return s._replace(nodes=tuple(m._replace(live=0) if m.id == scheduler else m for m in s.nodes))

    def joins(self, s: State, i: int) -> State:
        """Give the scheduler at `i` a new node id."""
        named = [m.id for m in s.nodes] + [p.id for p in s.schedulers]
        new = max(named + list(_schedulers_named(s))) + 1
        return s._replace(schedulers=put(s.schedulers, i, Scheduler("u", new)), nodes=(*s.nodes, Node(new, 1, 0)))

    def claimed(self, s: State, t: int, dispatch: int, scheduler: int) -> State:
        job = put(s.job, t, 0)
        if t + 1 < len(job) and job[t + 1] == 2:
            job = put(job, t + 1, 1)
        return self.run(s._replace(job=job), t, Row("w", dispatch, scheduler=scheduler))

    def locked(self, t: int) -> bool:
        """Whether an open claim has locked the job's row."""
        return any(x.tick == t and x.phase == "c" for p in self.s.schedulers for x in p.sent) or any(
            x.what == "claim" and x.tick == t for x in self.s.late
        )

    def scheduler(self, i: int, p: Scheduler) -> None:
        s, name, alive = self.s, f"S{p.id}", self.live(p.id)

        def become(after: State, **changes: object) -> State:
            return after._replace(schedulers=put(after.schedulers, i, p._replace(**changes)))

        for x in p.sent:
            if x.phase == "c":  # the store can commit even while the process is paused
                if alive or not self.rules.live_claim:
                    after = become(s, sent=add(drop(p.sent, x), x._replace(phase="o")))
                    self.emit(
                        f"{name}'s claim of tick {x.tick} commits (dispatch {x.dispatch})",
                        self.claimed(after, x.tick, x.dispatch, p.id),
                    )
                else:
                    self.emit(f"{name}'s claim finds its node dead", become(s, sent=drop(p.sent, x)))
        if p.mode == "p":
            self.emit(f"{name} resumes", become(s, mode="u"))
            if alive:
                self.scheduler_dies(f"{name}'s lease expires", s, p.id)
        else:
            self.fault("scheduler pauses", f"{name} is paused", become(s, mode="p"))
            if alive or not self.rules.live_claim:
                self.dispatching(i, p, name)
            if alive:
                self.heartbeat(p, name)
            else:
                self.emit(f"{name} notices that it was declared dead and joins again", self.joins(s, i))
                if self.rules.late_beat == "revives" and p.id in self.rows:
                    nodes = tuple(m._replace(live=1) if m.id == p.id else m for m in s.nodes)
                    self.emit(f"{name}'s late heartbeat is accepted", s._replace(nodes=nodes))
            self.publishing(i, p, name)
        crash = s._replace(
            late=add(s.late, *(Late("claim", p.id, x.tick, x.dispatch) for x in p.sent if x.phase == "c"))
        )
        self.fault("scheduler crashes", f"{name} crashes, another starts", self.joins(crash, i))

    def dispatching(self, i: int, p: Scheduler, name: str) -> None:
        """Add the two steps that give a run a dispatch number: claims, and new dispatches of ready runs."""
        s, n = self.s, self.number
        opened = any(x.phase == "c" for x in p.sent)
        if opened and self.rules.one_claim:
            return
        for t, r in enumerate(s.runs):
            if s.job[t] == 1 and r is None and not s.past[t] and not self.locked(t):
                sent = add(p.sent, Sent(t, n, "c"))
                after = s._replace(schedulers=put(s.schedulers, i, p._replace(sent=sent)))
                self.emit(f"{name} claims tick {t}, draws dispatch {n}", after)
            if r and r.ready and (r.state == "w" or (r.state == "t" and r.due)):
                if self.rules.new_number == "waiting":
                    row = r._replace(state="w", dispatch=n, scheduler=p.id, ready=0, due=0, fence=0)
                else:
                    row = r._replace(dispatch=n, scheduler=p.id, ready=0)
                after = self.run(s, t, row)
                sent = add(p.sent, Sent(t, n, "o"))
                self.emit(
                    f"{name} gives ready tick {t} a new number (dispatch {r.dispatch} -> {n})",
                    after._replace(schedulers=put(s.schedulers, i, p._replace(sent=sent))),
                )
                lost = self.joins(self.dead(after, p.id), i)
                self.fault(
                    "ready lost", f"{name} loses the answer that tick {t} has dispatch {n} and gives up its id", lost
                )

    def heartbeat(self, p: Scheduler, name: str) -> None:
        outstanding = [x.dispatch for x in p.sent if x.phase != "c"]
        mark = min(outstanding) - 1 if outstanding else p.highest
        if not outstanding and self.rules.watermark == "sequence":
            mark = self.s.top
        if mark > self.watermark(p.id):
            nodes = tuple(m._replace(watermark=mark) if m.id == p.id else m for m in self.s.nodes)
            self.emit(f"{name} sends a heartbeat, watermark {mark}", self.s._replace(nodes=nodes))

    def publishing(self, i: int, p: Scheduler, name: str) -> None:
        s = self.s

        def become(sent: tuple[Sent, ...], highest: int = p.highest) -> State:
            return s._replace(schedulers=put(s.schedulers, i, p._replace(sent=sent, highest=highest)))

        for x in p.sent:
            t, n = x.tick, x.dispatch
            rest = drop(p.sent, x)
            if x.phase == "c":
                late = Late("claim", p.id, t, n)
                label = f"{name} loses the answer of its claim of tick {t}"
                if self.rules.claim_lost == "continue":
                    self.fault("claim lost", f"{label} and continues", become(rest)._replace(late=add(s.late, late)))
                else:
                    gone = self.dead(s, p.id)._replace(late=add(s.late, late))
                    self.fault("claim lost", f"{label} and gives up its id", self.joins(gone, i))
            elif x.phase == "o":
                after = become(add(rest, x._replace(phase="p")))
                label = f"{name} publishes tick {t} (dispatch {n})"
                self.emit(label, after._replace(messages=add(s.messages, Message(t, n, "Q"))))
                if self.rules.returned == "confirmed":
                    self.fault("returned", f"{label}: returned, counted as confirmed", after)
            else:
                self.emit(f"{name} gets the confirm of dispatch {n}", become(rest, max(p.highest, n)))
                self.fault(
                    "confirm lost",
                    f"{name} loses the confirm of dispatch {n} and will publish it again",
                    become(add(rest, x._replace(phase="o"))),
                )

    # Recovery. Each step is the duty of one scheduler, and there is always a live one.

    def scheduler_dies(self, label: str, s: State, node: int) -> None:
        s = self.dead(s, node)
        if self.rules.adoption == "once":
            for t, r in enumerate(s.runs):
                if r and self.unconfirmed(r, node):
                    s = self.run(s, t, r._replace(ready=1))
        self.emit(label, s)

    def worker_dies(self, label: str, node: int) -> None:
        s = self.s._replace(live=tuple(w for w in self.s.live if w != node))
        bad = None
        if self.rules.recovery == "once":
            for t, r in enumerate(s.runs):
                if r and r.state == "r" and r.owner == node:
                    _, s, bad = self.recovered(s, t, r)
        self.emit(label, s, bad)

    def unconfirmed(self, r: Row, node: int) -> bool:
        """Whether a run waits under a scheduler that may never have published it."""
        return r.state == "w" and not r.ready and r.scheduler == node and r.dispatch > self.watermark(node)

    def recovered(self, s: State, t: int, r: Row) -> tuple[str, State, str | None]:
        if r.cancel:
            return "cancelled", *self.over(s, t, "cancelled")
        losses = r.losses + 1 if self.rules.poison else 0
        if losses and losses >= self.rules.poison:
            return "dead as poison", *self.over(s, t, "dead")
        fence = 0 if self.rules.recovery_fence == "clear" else r.fence
        row = r._replace(state="w", owner=0, fence=fence, holder=0, losses=losses, ready=1)
        return "waiting and ready", self.run(s, t, row), None

    def recovery(self) -> None:
        s = self.s
        processes = {p.id for p in s.schedulers}
        for m in s.nodes:
            if m.id not in processes and m.live:
                self.scheduler_dies(f"the lease of S{m.id}, which is gone, expires", s, m.id)
        at_work = {w.id for w in s.workers}
        for w in s.live:
            if w not in at_work:
                self.worker_dies(f"the lease of W{w}, which is gone, expires", w)
        for t, r in enumerate(s.runs):
            if r and r.state == "r" and r.owner not in s.live and self.rules.recovery == "sweep":
                what, after, bad = self.recovered(s, t, r)
                self.emit(f"recovery: tick {t} of dead W{r.owner}: {what}", after, bad)
            if r and self.rules.adoption == "sweep" and not self.live(r.scheduler) and self.unconfirmed(r, r.scheduler):
                after = self.run(s, t, r._replace(ready=1))
                self.emit(f"recovery: waiting tick {t} of dead S{r.scheduler} (dispatch {r.dispatch}) is ready", after)
            if r and self.suspected(t, r):
                budget = s.budget._replace(suspicions=max(0, s.budget.suspicions - 1))
                after = self.run(s, t, r._replace(ready=1))._replace(budget=budget)
                self.emit(f"the reconciler finds no message for tick {t}: ready", after)

    def suspected(self, t: int, r: Row) -> bool:
        if self.rules.reconciler == "off" or r.ready or not (r.state == "w" or (r.state == "t" and r.due)):
            return False
        if self.rules.reconciler == "hasty":
            return True
        if self.live(r.scheduler) and r.dispatch > self.watermark(r.scheduler):
            return False  # it may still be on its way
        return self.s.budget.suspicions > 0 or not self.has_message(t, r.dispatch)

    def has_message(self, t: int, dispatch: int) -> bool:
        """Whether a message of this dispatch exists. The real reconciler knows because it waits long enough."""
        everywhere = [*self.s.messages]
        everywhere += [x for p in self.s.schedulers for x in p.sent]
        everywhere += [x for w in self.s.workers for x in w.held if x.here]
        return any((x.tick, x.dispatch) == (t, dispatch) for x in everywhere)

    # Time and users.

    def time_and_users(self) -> None:
        s, budget = self.s, self.s.budget
        for t, r in enumerate(s.runs):
            if r and r.state == "t" and not r.due:
                self.emit(f"tick {t}'s retry is due", self.run(s, t, r._replace(due=1)))
            if budget.cancels:
                paid = s._replace(budget=budget._replace(cancels=budget.cancels - 1))
                if s.job[t] == 1 and not self.locked(t):
                    past = tuple(
                        "cancelled" if left and not how else how for left, how in zip(s.job, s.past, strict=True)
                    )
                    self.emit("the job is cancelled", paid._replace(job=(0,) * len(s.job), past=past), None, USER)
                if r and r.state != "r":
                    self.emit(f"tick {t} is cancelled", *self.over(paid, t, "cancelled"), USER)
                elif r and not r.cancel:
                    self.emit(f"a user cancels running tick {t}", self.run(paid, t, r._replace(cancel=1)), None, USER)
            if budget.redrives and s.past[t] == "dead" and r is None:
                bad = "S4 a redrive of a tick that had its effect" if s.effects[t] else None
                after = self.run(s, t, Row("w", self.number, ready=1))  # no message has this number
                after = after._replace(past=put(s.past, t, ""), budget=budget._replace(redrives=budget.redrives - 1))
                if not self.rules.redrive_keeps:
                    after = after._replace(checkpoints=put(s.checkpoints, t, 0))
                self.emit(f"tick {t} is redriven", after, bad, USER)

    # The worker's statements.

    def begun(self, r: Row, worker: int) -> Row | None:
        """Return the row after a begin, or `None` if the run cannot begin."""
        lives = worker in self.s.live or not self.rules.live_begin
        stolen = r.state == "r" and self.rules.begin_recovers and r.owner not in self.s.live
        if not lives or not (r.state == "w" or (r.state == "t" and r.due) or stolen):
            return None
        fence = self.number
        row = r._replace(state="r", fence=fence, owner=worker, due=0, ready=0, holder=1)
        return row if self.rules.fence_column else row._replace(dispatch=fence)

    def mine(self, r: Row | None, fence: int) -> bool:
        """Whether the store accepts a write with this fence."""
        if r is None or (self.rules.check_state and r.state != "r"):
            return False
        return not self.rules.check_fence or (fence > 0 and r.fence == fence)

    def superseded(self, r: Row, fence: int) -> bool:
        return not r.holder or r.fence != fence

    def finish(self, s: State, t: int, fence: int, *, unfenced: bool = False) -> tuple[State, bool, str | None]:
        """End a run successfully, with its effect. Returns the new state, whether it was written, and a violation."""
        r = s.runs[t]
        written = self.mine(r, fence)
        bad = None
        if written or unfenced or self.rules.effect == "before the finish":
            s = s._replace(effects=put(s.effects, t, min(2, s.effects[t] + 1)))
            bad = "S1 a second effect" if s.effects[t] > 1 else None
        if written:
            bad = bad or ("S2 a finish of an attempt that had lost its run" if self.superseded(r, fence) else None)
            s, twice = self.over(s, t, "succeeded")
            bad = bad or twice
        return s, written, bad

    def portion(self, s: State, t: int, fence: int, n: int) -> tuple[State, bool, str | None]:
        """Commit portion `n` with its checkpoint. Returns the new state, whether it was written, and a violation."""
        if self.rules.portion_fence and not self.mine(s.runs[t], fence):
            return s, False, None
        bad = "S1 a portion is written twice" if n < s.portions[t] else None
        bad = "S9 a portion is left out" if n > s.portions[t] else bad
        return s._replace(portions=put(s.portions, t, n + 1), checkpoints=put(s.checkpoints, t, n + 1)), True, bad

    def fail(self, s: State, t: int, fence: int) -> tuple[State, str, str | None]:
        """End an attempt with an error. Returns the new state, what was written (empty if rejected), and a violation."""
        r = s.runs[t]
        if not self.mine(r, fence):
            return s, "", None
        bad = "S2 a retry of an attempt that had lost its run" if self.superseded(r, fence) else None
        if r.attempt >= self.rules.attempts:
            if r.failures < self.rules.attempts:
                bad = bad or f"S6 dead after {r.failures} instead of {self.rules.attempts} real failures"
            s, twice = self.over(s, t, "dead")
            return s, "dead", bad or twice
        if r.cancel:
            s, twice = self.over(s, t, "cancelled")
            return s, "cancelled", bad or twice
        fence = 0 if self.rules.retry_fence == "clear" else r.fence
        row = r._replace(state="t", attempt=r.attempt + 1, owner=0, due=0, fence=fence, holder=0)
        return self.run(s, t, row), "retrying", bad

    def late_statements(self) -> None:
        for x in self.s.late:
            s, t = self.s._replace(late=drop(self.s.late, x)), x.tick
            r = s.runs[t]
            label = f"the {x.what} of tick {t} whose answer was lost"
            self.emit(f"{label} does nothing", s)
            if x.what == "claim" and (self.live(x.node) or not self.rules.live_claim):
                self.emit(f"{label} commits (dispatch {x.number})", self.claimed(s, t, x.number, x.node))
            elif x.what == "begin" and r and r.dispatch == x.number:
                row = self.begun(r, x.node)
                if row:
                    self.emit(f"{label} is executed for W{x.node} (fence {row.fence})", self.run(s, t, row))
            elif x.what == "finish":
                after, written, bad = self.finish(s, t, x.number)
                if written:
                    self.emit(f"{label} commits (fence {x.number})", after, bad)
            elif x.what == "portion":
                after, written, bad = self.portion(s, t, x.number, x.portion)
                if written:
                    self.emit(f"{label} commits (fence {x.number})", after, bad)
            elif x.what == "fail":
                after, what, bad = self.fail(s, t, x.number)
                if what:
                    self.emit(f"{label} commits (fence {x.number}): {what}", after, bad)

    # The broker, and the collector.

    def broker(self) -> None:
        s = self.s
        for m in sorted(set(s.messages)):
            rest = s._replace(messages=drop(s.messages, m))
            what = f"tick {m.tick}'s message (dispatch {m.dispatch})"
            if m.place in "DR":
                self.dead_letter(m, rest)
                continue
            if m.place == "L":
                self.emit(
                    f"the ladder returns {what}", rest._replace(messages=add(rest.messages, m._replace(place="Q")))
                )
            else:
                dead = rest._replace(messages=add(rest.messages, m._replace(place="D")))
                self.fault("dead letter", f"the broker dead-letters {what}", dead)
            self.fault("duplicate", f"the broker duplicates {what}", s._replace(messages=add(s.messages, m)))
            self.fault("message lost", f"the broker loses {what}", rest)

    def dead_letter(self, m: Message, s: State) -> None:
        t, r = m.tick, s.runs[m.tick]
        label = f"the collector takes tick {t}'s dead letter (dispatch {m.dispatch})"
        if self.rules.collector == "verdict":
            if r is None:
                self.emit(f"{label}: nothing to do", s)
                return
            stale = r.dispatch != m.dispatch
            bad = f"S7 a dead letter of dispatch {m.dispatch} ends dispatch {r.dispatch}" if stale else None
            if r.state == "r" and r.owner in s.live:
                bad = bad or "S7 a dead letter ends a run on a live worker"
            s, twice = self.over(s, t, "dead")
            self.emit(f"{label}: its run is dead", s, bad or twice)
        elif self.rules.collector == "checked" and r and r.dispatch == m.dispatch and r.state != "r":
            self.emit(f"{label}: ready", self.run(s, t, r._replace(ready=1)))
        else:
            self.emit(f"{label}: dropped", s)

    # Workers.

    def worker(self, i: int, w: Worker) -> None:
        s, name = self.s, f"W{w.id}"
        here = tuple(x for x in w.held if x.here)
        back = s._replace(messages=add(s.messages, *(Message(x.tick, x.dispatch, "Q") for x in here)))
        kept = tuple(sorted(x._replace(here=0) for x in w.held if x.phase in "rwsf"))

        def become(after: State, **changes: object) -> State:
            return after._replace(workers=put(after.workers, i, w._replace(**changes)))

        def rejoined(after: State) -> State:
            new = max([p.id for p in s.workers] + list(s.live) + list(_workers_named(s))) + 1
            return after._replace(workers=put(after.workers, i, Worker("u", new)), live=(*after.live, new))

        self.fault("worker crashes", f"{name} crashes, another starts", rejoined(back))
        if w.mode == "p":
            self.emit(f"{name} resumes", become(s, mode="u", channel=1))
            if w.id in s.live:
                self.worker_dies(f"{name}'s lease expires", w.id)
            if w.channel and here:
                given_up = become(back, channel=0, held=kept)
                self.emit(f"the broker closes the channel of {name}: its deliveries go back", given_up)
            return
        self.fault("worker pauses", f"{name} is paused", become(s, mode="p"))
        if here:
            self.fault("cut", f"{name}'s channel is cut: its deliveries go back", become(back, held=kept))
        if w.id not in s.live:
            # The threads of its handlers and groups are still running. Their commits are late statements.
            running_on = (self.next_commit(x) for x in w.held if x.phase in "rws" and x.fence)
            self.emit(
                f"{name} notices that it was declared dead and joins again",
                rejoined(back._replace(late=add(s.late, *running_on))),
            )
            if self.rules.late_beat == "revives":
                self.emit(f"{name}'s late heartbeat is accepted", s._replace(live=tuple(sorted((*s.live, w.id)))))
        if len(here) < self.rules.prefetch:
            for m in sorted({m for m in s.messages if m.place == "Q"}):
                held = add(w.held, Held(m.tick, m.dispatch, "h"))
                after = become(s, held=held)._replace(messages=drop(s.messages, m))
                self.emit(f"{name} receives tick {m.tick}'s message (dispatch {m.dispatch})", after)
        if self.rules.disown:
            self.disown(w)
        for x in set(w.held):
            _Delivery(self, i, w, x).steps()
        pending = [x for x in w.held if x.phase in "ws"]
        for size in range(1, len(pending) + 1):
            for group in set(combinations(pending, size)):
                self.group(i, w, group)

    def next_commit(self, x: Held) -> Late:
        if x.phase == "r" and x.portion < self.rules.portions:
            return Late("portion", 0, x.tick, x.fence, x.portion)
        return Late("finish", 0, x.tick, x.fence)

    def group(self, i: int, w: Worker, group: tuple[Held, ...]) -> None:
        """Commit a group in one transaction. Without an answer, its runs stay pending, and any later group may have them."""
        s, executes, rest, bad = self.s, self.rules.group_executes, w.held, None
        after, refused = s, []
        for x in group:
            gone = executes == "completed or gone" and x.phase == "s" and s.runs[x.tick] is None
            after, written, wrong = self.finish(after, x.tick, x.fence, unfenced=executes == "all" or gone)
            rest, bad = drop(rest, x), bad or wrong
            refused += () if written else _Delivery(self, i, w, x).refused

        def holding(state: State, *held: Held) -> State:
            return state._replace(workers=put(state.workers, i, w._replace(held=add(rest, *held))))

        runs = " and ".join(f"tick {x.tick} (fence {x.fence})" for x in group)
        sent = [x._replace(phase="s") for x in group]
        self.emit(f"W{w.id} commits the group of {runs}", holding(after, *refused), bad)
        self.fault("group lost", f"W{w.id} commits the group of {runs}, the answer is lost", holding(after, *sent), bad)
        late = s._replace(late=add(s.late, *map(self.next_commit, group)))  # each by itself, which allows more orders
        self.fault("group late", f"W{w.id} loses the connection in the group of {runs}", holding(late, *sent))

    def disown(self, w: Worker) -> None:
        """Release the runs that the store assigns to this worker but that it does not have."""
        s, name = self.s, f"W{w.id}"
        known = {(x.tick, x.fence) for x in w.held if x.phase in "rwsf"}
        for t, r in enumerate(s.runs):
            if r is None or r.state != "r" or r.owner != w.id or (t, r.fence) in known:
                continue
            if r.cancel and self.rules.cancel_on_release:
                self.emit(f"{name} disowns tick {t} and cancels it", *self.over(s, t, "cancelled"))
            else:
                row = r._replace(state="w", owner=0, fence=0, holder=0, ready=1)
                self.emit(f"{name} disowns tick {t} and releases it", self.run(s, t, row))


class _Delivery:
    """Collects the steps of a worker for one delivery."""

    def __init__(self, parent: _Successors, i: int, w: Worker, x: Held) -> None:
        self.parent = parent
        self.rules = parent.rules
        self.i = i
        self.w = w
        self.x = x
        self.name = f"W{w.id}"
        self.rest = drop(w.held, x)
        self.refused = (x._replace(phase="h", fence=0),) if x.here and self.rules.refused == "check" else ()
        """The delivery after a rejected write. If the broker took the delivery back, it delivers the message again itself."""

    def steps(self) -> None:
        s, x = self.parent.s, self.x
        message = Message(x.tick, x.dispatch, "L")
        if x.phase == "h":
            self.begin()
        elif x.phase == "r":
            self.runs()
        elif x.phase in "ws":
            self.waits()
        elif x.phase == "f":
            self.fails(f"{self.name} repeats the failure of tick {x.tick} (fence {x.fence})", s)
        elif x.phase == "d":
            label = f"{self.name} puts tick {x.tick}'s message (dispatch {x.dispatch}) into the ladder"
            after = self.left(s, x._replace(phase="a"))
            self.parent.emit(f"{label}, confirmed", after._replace(messages=add(s.messages, message)))
            if self.rules.deferral == "trusted":
                self.parent.fault("deferral lost", f"{label} and acks; it never arrives", self.left(s))
        else:
            self.parent.emit(f"{self.name} acks tick {x.tick}'s message", self.left(s))

    def left(self, s: State, *held: Held) -> State:
        """Return the state in which `held` replaces the delivery."""
        w = self.w._replace(held=tuple(sorted(self.rest + held)))
        return s._replace(workers=put(s.workers, self.i, w))

    def begin(self) -> None:
        parent, x, name, s = self.parent, self.x, self.name, self.parent.s
        t, r = x.tick, self.parent.s.runs[x.tick]
        if r is None or (r.dispatch != x.dispatch and self.rules.begin_checks_dispatch):
            why = "no run" if r is None else f"the run has dispatch {r.dispatch}, the message {x.dispatch}"
            parent.emit(f"{name} begins tick {t}: {why}: drops it", self.left(s))
            return
        late = Late("begin", self.w.id, t, x.dispatch)
        parent.fault(
            "begin late", f"{name} loses the answer of its begin of tick {t}", s._replace(late=add(s.late, late))
        )
        row = parent.begun(r, self.w.id)
        if row:
            after = parent.run(s, t, row)
            label = f"{name} begins tick {t} (fence {row.fence})"
            bad = "S8 a run with a cancel request begins again" if r.cancel else None
            parent.emit(label, self.left(after, x._replace(phase="r", fence=row.fence, portion=s.checkpoints[t])), bad)
            parent.fault("begin lost", f"{label}, the answer is lost", after)
        elif (
            self.w.id in s.live or not self.rules.live_begin
        ):  # otherwise, the store rejects the begin and the worker joins again
            parent.emit(f"{name} begins tick {t}: not now: defers it", self.left(s, x._replace(phase="d")))

    def runs(self) -> None:
        parent, x, name, s = self.parent, self.x, self.name, self.parent.s
        t, fence, r = x.tick, x.fence, self.parent.s.runs[x.tick]
        again = x._replace(phase="f")
        if r and r.cancel and parent.mine(r, fence):
            after, bad = parent.over(self.left(s), t, "cancelled")
            parent.emit(f"{name} stops tick {t}: cancelled", after, bad)
        if x.portion < self.rules.portions:
            self.commits_portion()
        elif self.rules.writes:
            parent.emit(f"{name}'s handler returns with writes in tick {t}", self.left(s, x._replace(phase="w")))
        else:
            self.finishes()
        failed = self.failed(s)
        self.fails(f"{name}'s handler fails in tick {t} (fence {fence})", failed)
        late = add(s.late, Late("fail", 0, t, fence))
        parent.fault(
            "fail late",
            f"{name} loses the connection in its retry of tick {t} (fence {fence})",
            self.left(failed, again)._replace(late=late),
        )
        self.hands_back(s)

    def finishes(self) -> None:
        parent, name, s = self.parent, self.name, self.parent.s
        t, fence, again = self.x.tick, self.x.fence, self.x._replace(phase="f")
        after, written, bad = parent.finish(s, t, fence)
        label = f"{name} finishes tick {t} (fence {fence})"
        if written:
            parent.emit(label, self.left(after), bad)
            parent.fault("finish lost", f"{label}, the answer is lost", self.left(after, again), bad)
        else:
            parent.emit(f"{label}: refused", self.left(after, *self.refused), bad)
        late = add(s.late, Late("finish", 0, t, fence))
        label = f"{name} loses the connection in its finish of tick {t} (fence {fence})"
        parent.fault(
            "finish late", f"{label}: the handler raises", self.left(self.failed(s), again)._replace(late=late)
        )
        parent.fault("finish late", f"{label} and will repeat it", s._replace(late=late))

    def commits_portion(self) -> None:
        """Without an answer, the attempt can only fail. The model counts this failure, and the code does not."""
        parent, x, s = self.parent, self.x, self.parent.s
        what, on = f"portion {x.portion} of tick {x.tick} (fence {x.fence})", x._replace(portion=x.portion + 1)

        def unsure(state: State) -> State:
            if self.rules.unsure == "stops":
                return self.left(self.failed(state), x._replace(phase="f"))
            return self.left(state, x if self.rules.unsure == "repeats" else on)

        after, written, bad = parent.portion(s, x.tick, x.fence, x.portion)
        if not written:
            parent.emit(f"{self.name} commits {what}: refused", self.left(s, *self.refused))
            return
        parent.emit(f"{self.name} commits {what}", self.left(after, on), bad)
        parent.fault("portion lost", f"{self.name} commits {what}, the answer is lost", unsure(after), bad)
        late = s._replace(late=add(s.late, parent.next_commit(x)))
        parent.fault("portion late", f"{self.name} loses the connection in {what}", unsure(late))

    def waits(self) -> None:
        """Add the ways of a run with pending writes besides its group. A release races with a group that is under way."""
        parent, x, s = self.parent, self.x, self.parent.s
        self.fails(f"{self.name} gives up the writes of tick {x.tick} (fence {x.fence})", self.failed(s))
        self.hands_back(s._replace(late=add(s.late, parent.next_commit(x))))
        if self.rules.other_way and parent.mine(s.runs[x.tick], x.fence):
            label = f"{self.name} stores the success of tick {x.tick} outside a group (fence {x.fence})"
            parent.emit(label, *parent.over(self.left(s), x.tick, "succeeded"))

    def hands_back(self, s: State) -> None:
        """Add the steps that give the run or its message back before the attempt has ended."""
        parent, x, name = self.parent, self.x, self.name
        t, fence, r = x.tick, x.fence, s.runs[x.tick]
        if r and r.cancel and self.rules.cancel_on_release:
            pass  # the store rejects the release, and the worker cancels the run
        elif parent.mine(r, fence) and x.here:
            row = r._replace(state="w", owner=0, fence=0, holder=0)
            after = parent.run(self.left(s), t, row)
            after = after._replace(messages=add(s.messages, Message(t, x.dispatch, "Q")))
            parent.fault("release", f"{name} drains: releases tick {t}", after)
        if self.rules.guard_copies and x.here:
            copied = self.left(parent.s, x._replace(here=0))._replace(
                messages=add(s.messages, Message(t, x.dispatch, "L"))
            )
            parent.emit(f"{name} puts a guard copy of tick {t} into the ladder and acks", copied)

    def failed(self, s: State) -> State:
        """Count a failure of the handler, unless the attempt has already lost its run."""
        r = s.runs[self.x.tick]
        if r is None or not self.x.fence or self.parent.superseded(r, self.x.fence):
            return s
        return s._replace(runs=put(s.runs, self.x.tick, r._replace(failures=min(self.rules.attempts, r.failures + 1))))

    def fails(self, label: str, s: State) -> None:
        """Write a failure under its fence, and settle the message accordingly."""
        parent, x = self.parent, self.x
        message = Message(x.tick, x.dispatch, "L")
        after, what, bad = parent.fail(s, x.tick, x.fence)
        if not what:
            parent.emit(f"{label}: refused", self.left(after, *self.refused), bad)
            return
        if what == "retrying" and x.here:
            settled = self.left(after, x._replace(phase="d", fence=0))
        elif what == "retrying":  # the broker has already taken the delivery back, so this copy is redundant
            settled = self.left(after)._replace(messages=add(after.messages, message))
        elif what == "dead" and self.rules.collector == "verdict":
            settled = self.left(after)._replace(messages=add(after.messages, message._replace(place="R")))
        else:
            settled = self.left(after)
        parent.emit(f"{label}: {what}", settled, bad)
        parent.fault("fail lost", f"{label}: {what}, the answer is lost", self.left(after, x._replace(phase="f")), bad)
