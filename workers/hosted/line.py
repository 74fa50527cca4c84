"""The messages between a host and its bridge. Each is a pickled tuple that begins with its kind. The host first sends a `Spec`.

From the bridge:

    run, number, Order     run this attempt
    cancel, number         a user has asked to stop it
    kill, number           it belongs to another worker by now
    log, name, level, text
    failed, error          the bridge cannot start
    worn                   the bridge should be replaced
    leave, value           `Spec.main` has returned this, and the host should end

From the host:

    started, number        the code of the attempt has started
    ended, number, End, noted   with `noted`, the next attempt has to know that this one has started
    retire, numbers        take no more runs, and hand back those that have not started, except these
    drain                  stop within the drain timeout
"""

from __future__ import annotations

import os
import pickle
import struct
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

    from rota.sched.member.settings import Settings
    from rota.sched.model.attempts import Begun
    from rota.sched.model.limits import Limit
    from rota.sched.model.names import HandlerRow

_LENGTH = struct.Struct(">I")


class Described(NamedTuple):
    """What a bridge has to know of a handler."""

    row: HandlerRow
    limit: Limit | None
    repeatable: bool


class Spec(NamedTuple):
    """What a bridge does.

    app: the name of the host's app.
    ahead: whether runs may begin before the host has room for them.
    loads: whether the bridge also loads `settings.app`, to run the handlers and hooks that the host does not.
    prepare: sets up the logging of a process. Without it, the bridge passes its log to the host.
    main: a coroutine function that runs the worker among other things. It gets the settings, the app, the worker and its stop.
    """

    settings: Settings
    app: str
    handlers: Sequence[Described]
    ahead: bool
    loads: bool = False
    prepare: Callable[[], None] | None = None
    main: Callable[..., Any] | None = None


class Order(NamedTuple):
    """An attempt for the host. `started` says that its code has started before, under a worker that has not ended it."""

    queue: str
    run: Begun
    started: bool
    unknown_after: float


def close_in_forks(end: socket.socket) -> None:
    """Each side notices the death of the other only if no fork keeps the socket open."""

    def close() -> None:
        if end.fileno() >= 0:
            os.close(end.detach())

    os.register_at_fork(after_in_child=close)


def encode(*message: object) -> bytes:
    body = pickle.dumps(message, pickle.HIGHEST_PROTOCOL)
    return _LENGTH.pack(len(body)) + body


def decode(received: bytearray) -> list[tuple[Any, ...]]:
    """Removes the whole messages from the bytes, and returns them."""
    messages, start = [], 0
    while len(received) >= (body := start + _LENGTH.size):
        if len(received) < (end := body + _LENGTH.unpack_from(received, start)[0]):
            break
        messages.append(pickle.loads(received[body:end]))  # noqa: S301 - only the two processes have the socket
        start = end
    del received[:start]
    return messages
