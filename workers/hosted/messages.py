"""The messages between a host and its `Bridge`.

Each message is a pickled tuple that begins with its kind. The host first sends a `Spec`.

From the bridge:

    run, number, Order     run this attempt. Later messages refer to it by the number
    cancel, number         a user has asked to stop the attempt
    kill, number           stop the attempt at once, because its run may belong to another worker by now
    log, name, level, text
    failed, error          the bridge cannot start or continue
    recycle                the bridge has reached its limit of runs or memory, and should be replaced
    leave, value           `Spec.main` has returned this value, and the host should exit

From the host:

    started, number        the code of the attempt has started
    ended, number, End, noted   the attempt's outcome. With `noted`, the bridge also records in the store that the
                           attempt's code had started, because the next attempt has to know
    retire, numbers        take no more runs, and hand back those that have not started, except these
    replaced               the next bridge is starting, and needs the port for metrics
    drain                  stop within the drain timeout
"""

import pickle
import struct
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

lazy from rota.sched.model.attempts import Begun
lazy from rota.sched.model.limits import Limit
lazy from rota.sched.model.names import HandlerRow
lazy from rota.sched.node.settings import Settings

_LENGTH = struct.Struct(">I")


class Described(NamedTuple):
    """The description of a hosted handler that the host sends to its bridge."""

    row: HandlerRow
    limit: Limit | None
    repeatable: bool


class Spec(NamedTuple):
    """The configuration of a bridge.

    app: the name of the host's app.
    ahead: whether the bridge may take runs from the store before the host has room for them.
    loads: whether the bridge also loads `settings.app`, to run the handlers and hooks that the host does not.
    prepare: sets up the logging of a process. Without it, the bridge passes its log to the host.
    main: a coroutine function to run instead of the worker alone, as `rota dev` needs. It gets the settings, the app,
        the worker and the event that stops the worker.
    """

    settings: Settings
    app: str
    handlers: Sequence[Described]
    ahead: bool
    loads: bool = False
    prepare: Callable[[], None] | None = None
    main: Callable[..., Any] | None = None


class Order(NamedTuple):
    """An attempt for the host to run.

    `started` is true if its code has already started once, under a worker that did not finish it.
    """

    queue: str
    run: Begun
    started: bool
    unknown_after: float


def encode(*message: object) -> bytes:
    body = pickle.dumps(message, pickle.HIGHEST_PROTOCOL)
    return _LENGTH.pack(len(body)) + body


def decode(received: bytearray) -> list[tuple[Any, ...]]:
    """Removes the complete messages from the start of the buffer, and returns them."""
    messages, start = [], 0
    while len(received) >= (body := start + _LENGTH.size):
        if len(received) < (end := body + _LENGTH.unpack_from(received, start)[0]):
            break
        messages.append(pickle.loads(received[body:end]))  # noqa: S301 - only the two processes have the socket
        start = end
    del received[:start]
    return messages
