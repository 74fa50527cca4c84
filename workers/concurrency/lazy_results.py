"""Detects a handler that returns unfinished work, such as a generator or a future. Such a run must not count as a success."""

import asyncio
import inspect
from collections import deque
from collections.abc import AsyncIterable, Iterable, Iterator, MappingView
from concurrent.futures import Future
from dataclasses import fields, is_dataclass
from types import MappingProxyType, SimpleNamespace
from typing import Any

from rota.sched.handlers.exceptions import NoRetry
from rota.sched.handlers.round_trip import has_fields

PLAIN = frozenset({type(None), bool, int, float, str})
"""The types of most results. They need no check."""
_DEPTH = 8
"""The depth of nested lists, dictionaries and objects down to which `refuse` searches."""


def awaitable(value: object) -> bool:
    """Whether `awaited` has to wait for a value."""
    return type(value) not in PLAIN and (inspect.isawaitable(value) or isinstance(value, Future))


async def awaited(value: Any) -> Any:
    """Waits for a coroutine, task or future, and for any other that it returns. Returns the last value."""
    while awaitable(value):
        before, value = value, await (asyncio.wrap_future(value) if isinstance(value, Future) else value)
        if value is before:  # the clients and models of some libraries return themselves
            break
    return value


def refuse(handler: str, value: object) -> None:
    """Raises NoRetry if a result is a lazy iterator, or contains one, a coroutine or a pending future."""
    level = [value]
    for _ in range(_DEPTH + 1):
        inside: dict[int, object] = {}
        for each in level:
            if (parts := _parts(each)) is not None:
                inside.update({id(part): part for part in parts if type(part) not in PLAIN})
            elif remedy := _remedy(each):
                what = type(each).__name__ if each is value else f"{type(value).__name__} with a {type(each).__name__}"
                raise NoRetry(f"handler {handler} returned a {what}, whose work is not done: {remedy}")
        if not (level := list(inside.values())):
            return


def _parts(value: Any) -> Iterable[object] | None:
    """The values in a container, dataclass or model. None for any other object, because looking into it could run its code."""
    if isinstance(value, dict | MappingProxyType):
        return value.values()
    if isinstance(value, list | tuple | set | frozenset | deque | MappingView):
        return value  # type: ignore[return-value]  # each kind of view can be iterated
    if isinstance(value, Iterator | AsyncIterable):
        return None
    if is_dataclass(type(value)):
        return [getattr(value, each.name, None) for each in fields(value)]
    if has_fields(value) or isinstance(value, SimpleNamespace):
        return [*vars(value).values(), *(getattr(value, "__pydantic_extra__", None) or {}).values()]
    return None


def _remedy(value: Any) -> str | None:
    if inspect.iscoroutine(value) or ((asyncio.isfuture(value) or isinstance(value, Future)) and not value.done()):
        return "wait for it in the handler"
    if type(value).__module__ == "multiprocessing.pool" and hasattr(value, "successful"):
        return None if value.ready() and value.successful() else "call its get() in the handler"
    if type(value).__module__ == "contextlib" and hasattr(value, "gen"):
        return "use it in a `with` block in the handler"
    # Cursors and files are iterators as well, but the statement or write that returned them is done.
    if isinstance(value, Iterator | AsyncIterable) and not (hasattr(value, "fetchall") or hasattr(value, "read")):
        return "loop over it in the handler, or return a list"
    return None
