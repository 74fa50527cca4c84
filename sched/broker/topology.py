"""Defines every exchange, queue and binding of Rota, as data. Pure.

    rota.jobs ──direct──> rota.q.<queue> ──dead letters──> rota.dead (fanout) ──> rota.dead
                               ^
    rota.delay.v1.17 ──> rungs ──> rota.delay.v1.due ──(unbound)──> rota.parked (fanout) ──> rota.stray ──> rota.parked

A ladder of queues delays a message for a number of seconds. Rung k is a queue whose messages all expire after 2**k
seconds, so no message waits behind one with a longer delay. The routing key contains the delay as 18 binary digits,
followed by the queue's name.

- Exchange k evaluates the digits k to 0. It sends the message straight to the rung of the highest set digit.
- That rung dead-letters the message to exchange k-1, and so on, until no set digit is left.
- Then `rota.delay.v1.due` routes it by the full name of the queue. The binding is a star per digit and that name.
- If the queue is not bound, the alternate exchange moves the message to `rota.parked`. Otherwise 32 undeliverable messages would
  stop a rung for everyone.

A message keeps the routing key of the ladder, so the dead-letter exchange of the work queues is a fanout.

The arguments of an existing queue cannot be changed, so the names of the ladder contain a version. Every queue has a delivery
limit that is never reached. Without it, RabbitMQ 4 discards messages after its default limit. A limit of -1 makes RabbitMQ 3.10
discard them.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from rota.sched.base.durations import duration_text
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
lazy from rota.sched.broker.messages import Outgoing

OWN = "rota."
"""The prefix of all names of Rota's exchanges and queues."""
JOBS = "rota.jobs"
DEAD = "rota.dead"
PARKED = "rota.parked"
SUBMIT = "rota.submit"
STRAY = "rota.stray"
"""Passes a command with an unknown routing key to the schedulers, which answer it, and all else to the queue `rota.parked`."""
EVENTS = "rota.events"
CONTROL = "rota.control"

COMMAND_QUEUE = "rota.commands"
"""The queue in which commands wait for a scheduler. A command is another service's request, such as `job.submit`."""
OLD_COMMAND_QUEUE = "rota.submit"
"""The queue in which commands waited before version 0.1.0. `rota migrate` moves them (`parked.move_old_commands`)."""
COMMANDS = (
    "job.submit",
    "job.cancel",
    "job.redrive",
    "job.update",
    "job.pause",
    "job.resume",
    "job.trigger",
    "job.signal",
    "job.get",
    "job.discard",
)
"""The routing keys of commands."""

WORK_PREFIX = "rota.q."
DELAY_PREFIX = "rota.delay.v1."
RUNGS = 18
DELAY_DUE = DELAY_PREFIX + "due"
MAX_DELAY: int = 2 ** (RUNGS - 1)
"""The longest delay of the ladder in seconds, about 36 hours. Runs with longer delays wait in the store.

It is the delay of the top rung, so rounding up a shorter delay never exceeds it.
"""
DELAY_BITS = 6
"""The precision of delays: only the six highest bits are kept. So a delay grows by at most 1/32, and takes at most six rungs."""
DELIVERY_LIMIT = 1_000_000

Arguments = Mapping[str, str | int]


@dataclass(frozen=True, slots=True)
class Exchange:
    """A durable exchange."""

    name: str
    kind: str
    arguments: Arguments = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Queue:
    """A durable queue."""

    name: str
    arguments: Arguments = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Binding:
    """A binding from exchange `source` to the queue `target`, or with `to_exchange` to another exchange."""

    source: str
    target: str
    key: str = ""
    to_exchange: bool = False


@dataclass(frozen=True, slots=True)
class Unbinding:
    """A binding of an earlier release, from exchange `source` to the queue `target`. To declare it is to remove it."""

    source: str
    target: str
    key: str = ""


Part = Exchange | Queue | Binding | Unbinding
Topology = tuple[Part, ...]
"""Exchanges, queues and bindings, in the order in which to declare them."""


@lru_cache(maxsize=4096)
def work_queue(queue: str) -> str:
    """Returns the broker's name of a work queue: `rota.q.mail` for `mail`. Raises UsageError for an invalid name."""
    return WORK_PREFIX + check_name(queue, "queue")


def queue_of(name: str) -> str | None:
    """Returns Rota's name of a work queue: `mail` for `rota.q.mail`. None for any other queue."""
    return name.removeprefix(WORK_PREFIX) if name.startswith(WORK_PREFIX) else None


def delay_seconds(seconds: float) -> int:
    """Returns the actual delay that the ladder provides for `seconds`. It is a whole number, and at least 1.

    The delay is rounded up to whole seconds, and then to its six highest bits, which adds at most 1/32. Raises
    UsageError if `seconds` is not finite or exceeds MAX_DELAY.
    """
    if not math.isfinite(seconds) or seconds > MAX_DELAY:
        raise UsageError(
            f"a delay of {duration_text(seconds)} does not fit the delay ladder, which ends at {duration_text(MAX_DELAY)}: "
            "keep the run in the store and set its ready time"
        )
    whole = max(1, math.ceil(seconds))
    unit = 1 << max(0, whole.bit_length() - DELAY_BITS)
    return -(-whole // unit) * unit


def delay_route(seconds: float, queue: str) -> tuple[str, str]:
    """Returns the exchange and routing key that deliver a message to a work queue after `delay_seconds(seconds)`.

    If you send a received message on this route, do not copy its headers. RabbitMQ 3.10 would mistake its `x-death`
    header for a dead-letter cycle, and keep the message forever.
    """
    digits = format(delay_seconds(seconds), f"0{RUNGS}b")
    return rung(RUNGS - 1), ".".join(digits) + "." + work_queue(queue)


def delayed_queue(key: str) -> str | None:
    """Returns Rota's name of the queue in a routing key of the delay ladder. None for any other key."""
    digits = key.split(".", RUNGS)
    return queue_of(digits[-1]) if len(digits) == RUNGS + 1 else None


def destination(exchange: str, key: str) -> tuple[str | None, int]:
    """Emulates the bindings, for a broker that has no exchanges. Returns a message's queue or None, and its delay."""
    if exchange.startswith(DELAY_PREFIX):
        *digits, queue = key.split(".", RUNGS)
        return queue, int("".join(digits), 2)
    command = COMMAND_QUEUE if key in COMMANDS else PARKED
    return {JOBS: key, "": key, SUBMIT: command, DEAD: DEAD, PARKED: PARKED}.get(exchange), 0


def check_exchange(message: Outgoing) -> None:
    if message.exchange not in EXCHANGES:
        raise UsageError(f"{message!r} cannot be sent: its exchange is not one of Rota's")


def rung(k: int) -> str:
    """Returns the name of the rung of 2**k seconds, which its exchange and its queue share."""
    return f"{DELAY_PREFIX}{k:02d}"


def _quorum(**more: str | int) -> Arguments:
    arguments = {key.replace("_", "-"): value for key, value in more.items()}
    return {"x-queue-type": "quorum", "x-delivery-limit": DELIVERY_LIMIT, **arguments}


def _dead_lettering(exchange: str, **more: str | int) -> Arguments:
    """Arguments for at-least-once dead-lettering. RabbitMQ applies it only together with reject-publish."""
    return _quorum(
        x_dead_letter_exchange=exchange,
        x_dead_letter_strategy="at-least-once",
        x_overflow="reject-publish",
        **more,
    )


def _rung_bindings(k: int) -> Topology:
    """The bindings of exchange k: to the rung of the highest set digit up to k, or to the end of the ladder if none is set."""
    passed = ["*"] * (RUNGS - 1 - k)
    to_rungs = [Binding(rung(k), rung(j), ".".join([*passed, *["0"] * (k - j), "1", "#"])) for j in range(k, -1, -1)]
    due = Binding(rung(k), DELAY_DUE, ".".join([*passed, *["0"] * (k + 1), "#"]), to_exchange=True)
    return (*to_rungs, due)


def entrance() -> Topology:
    """The exchange to which services publish commands, with its bindings.

    Declare these after the queues. While the exchange is missing, RabbitMQ rejects a publish, so the sender notices. If
    the exchange existed without its bindings, RabbitMQ would park the command, and the sender would never get an
    answer.
    """
    bindings = [Binding(SUBMIT, COMMAND_QUEUE, command) for command in COMMANDS]
    return (Exchange(SUBMIT, "direct", {"alternate-exchange": PARKED}), *bindings)


@lru_cache(maxsize=1)
def shared_topology() -> Topology:
    """The topology that exists once in each vhost: everything except the work queues.

    The command queue has no dead-lettering, because senders choose the headers of commands. In RabbitMQ 3.10, dead-lettering a
    message with a malformed `x-death` header crashes. With at-least-once dead-lettering, that stops the dead-lettering of the
    whole node, and with it all retries. With at-most-once, it stops the queue.
    """
    order = range(RUNGS - 1, -1, -1)
    return (
        Exchange(PARKED, "fanout"),
        Exchange(DEAD, "fanout"),
        Exchange(JOBS, "direct"),
        Exchange(EVENTS, "topic"),
        Exchange(STRAY, "topic"),
        Exchange(CONTROL, "fanout"),
        Exchange(DELAY_DUE, "topic", {"alternate-exchange": PARKED}),
        *(Exchange(rung(k), "topic") for k in order),
        Queue(PARKED, _quorum()),
        Queue(DEAD, _quorum()),
        Queue(COMMAND_QUEUE, _quorum(x_overflow="reject-publish")),
        *(Queue(rung(k), _dead_lettering(rung(k - 1) if k else DELAY_DUE, x_message_ttl=1000 * 2**k)) for k in order),
        Binding(PARKED, STRAY, to_exchange=True),
        *(Binding(STRAY, COMMAND_QUEUE, key) for key in ("*", "*.*", "*.*.*")),
        # Rota itself parks with the empty key, and the keys of the delay ladder are long. A command with a known key
        # comes this way only while its queue is missing or not bound.
        *(Binding(STRAY, PARKED, key) for key in ("", "*.*.*.*.#", *COMMANDS)),
        Unbinding(PARKED, PARKED),
        Binding(DEAD, DEAD),
        *(binding for k in order for binding in _rung_bindings(k)),
        *entrance(),
    )


def work_topology(queue: str) -> Topology:
    """The work queue of `queue`, with its two bindings. Declare it before you publish to it."""
    name = work_queue(queue)
    return (
        Queue(name, _dead_lettering(DEAD)),
        Binding(JOBS, name, name),
        Binding(DELAY_DUE, name, "*." * RUNGS + name),
    )


def event_queue(name: str) -> Queue:
    """The durable queue of events that all readers with this name share. Raises UsageError for an invalid name."""
    return Queue(f"{EVENTS}.reader.{check_name(name, 'name')}", _quorum())


def event_keys(types: Sequence[str], queue: str | None, handler: str | None) -> list[str]:
    """Returns the binding keys that select events. No `types` means all. Raises UsageError for an invalid name."""
    queue = "*" if queue is None else check_name(queue, "queue")
    handler = "#" if handler is None else check_name(handler, "handler")
    return [f"{each}.{queue}.{handler}" for each in types or ["*.*"]]


EXCHANGES = frozenset(thing.name for thing in shared_topology() if isinstance(thing, Exchange)) | {""}
"""The exchanges to which Rota publishes.

A publish to an unknown exchange would close the channel, and interrupt all other publishes on it.
"""
