"""Draw the plan of a chaos run from a seed: the jobs, how and when they are submitted, and the faults. Pure.

The same arguments give the same plan. Jobs and each kind of fault have random streams of their own, so leaving out one kind
of fault changes nothing else. The exact timing still depends on the machine, because each fault waits for a limited time
until there are runs in flight that it can hit.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    from collections.abc import Mapping

SHORTEST = 20
"""Minimum length of a run in seconds. A shorter run has no time for every kind of fault."""
JOBS_PER_SECOND = 12
QUEUES = ("demo", "other")
QUEUES_OLD = 9.0
"""Seconds before the first kill of a broker. RabbitMQ loses the messages of a queue declared just before a kill."""
LEASE = 4.0
"""Lease of every node in seconds."""
ACK_TIMEOUT = 15.0
"""Acknowledgement timeout of the broker and every node in seconds. Workers hold a message for a third of it, and long
handlers take more than that."""

HOLD = (0.5, 2.5)
"""Shortest and longest duration of slow handlers in seconds."""

Lane = Literal["kills", "stalls", "servers", "wire", "rules", "silences"]
"""Faults in the same lane run one after another. Faults in different lanes overlap."""
Sender = Literal["api", "amqp"]


@dataclass(frozen=True)
class Kind:
    """A kind of fault."""

    lane: Lane
    per_two_minutes: int
    bait: Mapping[str, int]
    """Jobs to submit before each fault, so that it has runs to hit: how many for each handler."""
    hold: tuple[float, float] = HOLD
    """Shortest and longest duration of the bait's slow handlers in seconds."""
    earliest: float = 2.0


WRITERS = {"written_effect": 1, "awritten_effect": 3, "portioned_effect": 1}
"""Bait that has pending writes, or is between two checkpoints, when the fault strikes."""
KINDS = {
    "kill_worker": Kind("kills", 8, {"careful_effect": 8, **WRITERS}),
    "kill_scheduler": Kind("kills", 8, {"effect": 60}),
    "deploy": Kind("kills", 2, {"careful_effect": 6, **WRITERS}),
    # The handlers are slow, so that the second attempt is still running when the frozen worker wakes up and tries to write.
    "freeze_worker": Kind("stalls", 4, {"careful_effect": 12, "awritten_effect": 4}, hold=(3.0, 5.0)),
    "freeze_scheduler": Kind("stalls", 3, {"effect": 60}),
    "clock_worker": Kind("stalls", 2, {"careful_effect": 12, "hanging_effect": 4}),
    "clock_scheduler": Kind("stalls", 2, {"effect": 60}),
    "postgres": Kind("servers", 4, {"careful_effect": 6, **WRITERS}),
    "disk_full": Kind("servers", 2, {"careful_effect": 6, "effect": 6, **WRITERS}),
    "interrupt": Kind("servers", 4, {"careful_effect": 4, **WRITERS}),
    "broker": Kind("servers", 2, {"careful_effect": 6}, earliest=QUEUES_OLD),
    "cluster": Kind("servers", 6, {"careful_effect": 6}, earliest=QUEUES_OLD),
    "failover": Kind("servers", 4, {"slow_effect": 6, "effect": 6, "written_effect": 3, "awritten_effect": 3}),
    "cut": Kind("wire", 16, {"careful_effect": 4, **WRITERS}),
    "silence": Kind("silences", 10, {"careful_effect": 4, **WRITERS}),
    "duplicate": Kind("wire", 8, {"effect": 30}),
    "delay": Kind("wire", 6, {"effect": 20}),
    "delete": Kind("rules", 20, {"effect": 10, "flaky_effect": 10, "careful_effect": 4}),
    "rule": Kind("rules", 10, {"effect": 10, "flaky_effect": 10, "careful_effect": 4}),
}

LOSING = ("delete", "rule")
"""The kinds in which the broker loses messages. With them, nodes reconcile after `RECONCILE` seconds. That would hide a message that
Rota loses by itself, so these kinds are optional."""
RECONCILE = 10.0
USUAL = tuple(kind for kind in KINDS if kind not in {"cluster", "failover", "silence", *LOSING})
"""The default kinds. `cluster` and `failover` are optional, because they install RabbitMQ 4 and Patroni, and run three nodes.
`silence` is optional, because it keeps kills, freezes and deploys away from its node until work has resumed."""
SURVIVED = ("failover", "silence", *LOSING)
"""The kinds that every node has to survive. In a run with no other kind, no job kills its worker, and any restart is a failure."""
OF_RABBITMQ = ("broker", "cluster", *LOSING)
"""The kinds that do not exist with Postgres alone."""
OF_ONE_SERVER = ("postgres", "disk_full", "interrupt", "cut", "silence")
"""The kinds that need a single Postgres, and so do not go with `failover`."""


@dataclass(frozen=True)
class Job:
    """A call of a handler in the demo app (compose/demo/app.py).

    `key` identifies the effect and makes the submission idempotent. A job that is cancelled or may expire owes either its
    effect or a history row with the reason.
    """

    key: str
    handler: str
    queue: str
    args: dict[str, Any] = field(default_factory=dict)
    after: float = 0.0
    cancel: float | None = None
    """Cancel the job this many seconds after its acknowledgement, whether it is running or not."""
    expires: float | None = None


@dataclass(frozen=True)
class Batch:
    """Jobs that one sender submits together, `at` seconds after the start."""

    at: float
    sender: Sender
    jobs: tuple[Job, ...]


@dataclass(frozen=True)
class Fault:
    """A fault that strikes `at` seconds after the start or later.

    `pick` (0 to 1) selects the target, such as one of the workers. `amount` (0 to 1) is the severity, for example the length of
    an outage.
    """

    at: float
    kind: str
    pick: float
    amount: float
    bait: Batch


@dataclass(frozen=True)
class Silence:
    """The choices of a fault of the kind `silence`."""

    node: str
    """The kind of the node."""
    store: bool
    """Whether the connections lead to Postgres, and not to the broker."""
    pick: float | None
    """Selects one of the node's connections (0 to 1). `None` selects all."""
    close_server: bool

    @classmethod
    def of(cls, fault: Fault) -> Silence:
        """Draw the choices from the fault's `amount`."""
        rng = random.Random(fault.amount)
        node = rng.choice(("worker", "worker", "scheduler"))
        return cls(node, rng.random() < 0.6, rng.choice((None, rng.random())), rng.random() < 0.5)


@dataclass(frozen=True)
class Plan:
    """All jobs and faults of a run, sorted by time."""

    seed: int
    seconds: float
    batches: tuple[Batch, ...]
    faults: tuple[Fault, ...]

    def of(self, lane: Lane) -> list[Fault]:
        """Return the faults of one lane."""
        return [fault for fault in self.faults if KINDS[fault.kind].lane == lane]


def draw(seed: int, seconds: float, jobs: int, kinds: tuple[str, ...]) -> Plan:
    """Draw a plan for `seconds` with `jobs` one-off jobs, not counting the bait."""
    faults = [fault for kind in kinds for fault in _faults(seed, seconds, kind)]
    return Plan(
        seed,
        seconds,
        _batches(seed, seconds, jobs, failover="failover" in kinds or {*kinds} <= {*SURVIVED}),
        tuple(sorted(faults, key=lambda fault: fault.at)),
    )


def _faults(seed: int, seconds: float, kind: str) -> list[Fault]:
    """Draw the faults of one kind, spread over the run: one in each of `count` equal slices."""
    rng = random.Random(f"{seed} {kind}")
    facts = KINDS[kind]
    count = max(1, round(facts.per_two_minutes * seconds / 120))
    slice_ = (seconds - facts.earliest) / count
    return [_fault(rng, kind, n, facts.earliest + slice_ * (n + rng.uniform(0.0, 0.8))) for n in range(count)]


def again(seed: int, kind: str, number: int) -> Fault:
    """Draw an extra fault of a kind, with bait of its own."""
    return _fault(random.Random(f"{seed} {kind} again {number}"), kind, -number, 0.0)


def _fault(rng: random.Random, kind: str, number: int, at: float) -> Fault:
    handlers = [handler for handler, count in KINDS[kind].bait.items() for _ in range(count)]
    jobs = tuple(_job(rng, f"{kind}-{number}-{n}", handler, KINDS[kind].hold) for n, handler in enumerate(handlers))
    sender: Sender = rng.choice(("api", "amqp"))
    return Fault(round(at, 3), kind, rng.random(), rng.random(), Batch(at, sender, jobs))


HANDLERS = {
    "effect": 26,
    "aeffect": 10,
    "written_effect": 8,
    "awritten_effect": 8,
    "miswritten_effect": 4,
    "isolated_written_effect": 1,
    "portioned_effect": 2,
    "flaky_effect": 10,
    "limited_effect": 8,
    "careful_effect": 8,
    "plain": 12,
    "broken": 2,
    "snoozing_effect": 4,
    "hanging_effect": 2,
    "ahanging_effect": 2,
    "paged_effect": 1,
    "isolated_effect": 2,
}
"""Relative frequency of each handler."""
IN_FAILOVERS = {
    **{name: share for name, share in HANDLERS.items() if name not in {"plain", "careful_effect", "portioned_effect"}},
    "slow_effect": 8,
}
"""The same for failovers, and for `SURVIVED` alone. No handler kills its worker, so each restart counts, and none has a connection of its own to wait on."""
CANCELLED = 0.06
"""Share of the jobs that are cancelled."""
EXPIRING = 0.04
"""Share of the jobs with an expiry time."""
POISON = 60
"""One job in this many seconds kills its worker."""


def _batches(seed: int, seconds: float, jobs: int, *, failover: bool) -> tuple[Batch, ...]:
    shares = IN_FAILOVERS if failover else HANDLERS
    rng = random.Random(f"{seed} jobs")
    batches: list[Batch] = []
    made = 0
    while made < jobs:
        count = min(jobs - made, rng.choice((1, 1, 5, 20, 50)))
        handlers = rng.choices(list(shares), list(shares.values()), k=count)
        chosen = tuple(_fate(rng, _job(rng, f"job-{made + n}", handler)) for n, handler in enumerate(handlers))
        made += count
        batches.append(Batch(round(rng.uniform(0, seconds), 3), rng.choice(("api", "api", "amqp")), chosen))
    for n in range(0 if failover else max(1, round(seconds / POISON))):
        job = Job(f"poison-{n}", "poison", rng.choice(QUEUES), {"key": f"poison-{n}"})
        batches.append(Batch(round(rng.uniform(0, 0.7 * seconds), 3), "api", (job,)))
    return tuple(sorted(batches, key=lambda batch: batch.at))


def _fate(rng: random.Random, job: Job) -> Job:
    """Let some jobs be cancelled or expire.

    `plain` may have two effects, `broken` has none at first, and `portioned_effect` would keep some parts, so these are exempt.
    """
    fate = rng.random()
    if job.handler in {"plain", "broken", "portioned_effect"}:
        return job
    if fate < CANCELLED:
        return replace(job, cancel=round(rng.choice((0.0, 1.0)) * rng.uniform(0, 4), 2))
    if fate < CANCELLED + EXPIRING:
        return replace(job, expires=round(rng.uniform(0.2, 5), 2))
    return job


def _job(rng: random.Random, key: str, handler: str, hold: tuple[float, float] = HOLD) -> Job:
    args: dict[str, Any] = {"key": key}
    if handler == "flaky_effect":
        args["times"] = rng.choice((1, 2))
    elif handler in {"careful_effect", "slow_effect"}:
        args |= {"hold": round(rng.uniform(*hold), 2)} | ({"pause": 1e6} if handler == "slow_effect" else {})
    elif handler == "snoozing_effect":
        args["seconds"] = round(rng.uniform(0.5, 6), 2)
    elif handler == "isolated_effect":
        args["dies"] = rng.random() < 0.5
    elif handler == "paged_effect":
        args["pages"] = rng.randint(5, 20)
        args["hold"] = 1.0
    elif handler in {"written_effect", "awritten_effect"}:
        args |= {"parts": rng.randint(1, 5), "hold": round(rng.choice((0.0, 1.0)) * rng.uniform(*hold), 2)}
    elif handler in {"miswritten_effect", "isolated_written_effect"}:
        args["parts"] = rng.randint(1, 5)
    elif handler == "portioned_effect":
        args |= {"parts": rng.randint(10, 30), "hold": 0.05, "dies_after": rng.choice((0, 5))}
    elif handler == "plain":
        args["hold"] = round(rng.choice((0.0, 0.0, 1.0)) * rng.random(), 2)
    return Job(key, handler, rng.choice(QUEUES), args, rng.choice((0.0, 0.0, 1.0, 3.0)) * round(rng.random(), 2))
