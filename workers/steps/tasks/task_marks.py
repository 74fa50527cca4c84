"""Recognises a task by its item, and a lock by its place in the code (`lock_order.py`).

Numbers alone would mislead a resume that gets its items in another order, or that skips a lock because of a warm cache.
"""

from __future__ import annotations

import linecache
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE
from itertools import islice
from pathlib import PosixPath, PurePosixPath
from types import CoroutineType, FrameType, MemberDescriptorType
from typing import TYPE_CHECKING, Any
from uuid import UUID

from rota.sched.handlers.callables import is_of_app

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_FIELDS, _LETTERS, _DEPTH = 8, 200, 3


def item_of(value: Any, depth: int = _DEPTH) -> object:
    """The texts, numbers and dates in a new coroutine's arguments, and in their first fields. It runs no code of the app.

    It leaves out floats, which may be clocks.
    """
    kind = type(value)
    parts: Iterable[object] = ()
    if kind in (str, bytes):
        return value[-_LETTERS:]
    if kind in (int, UUID):
        return hash(value)
    if kind in (date, datetime, Decimal, PosixPath, PurePosixPath):
        return str(value)
    if (
        kind is CoroutineType
        and depth >= _DEPTH - 1
        and not (value.cr_running or value.cr_suspended)
        and (frame := value.cr_frame)
    ):
        variables = frame.f_locals
        parts, depth = (variables[name] for name in frame.f_code.co_varnames if name in variables), _DEPTH
    elif depth and issubclass(kind, tuple):
        parts = tuple.__iter__(value)
    elif depth and not str(kind.__module__).startswith(("rota.", "asyncio.")):
        parts = value if kind is list else (value if kind is dict else attributes(value) or _slots(value)).values()
    return [item_of(each, depth - 1) for each in [*islice(parts, _FIELDS)]]


def _slots(value: object) -> dict[str, object]:
    found, members = {}, vars(type(value))
    for name, member in [*members.items()] if "__slots__" in members else ():
        if type(member) is MemberDescriptorType:
            with suppress(AttributeError):
                found[name] = member.__get__(value)
    return found


def attributes(value: object) -> Mapping[str, object]:
    """Reads them without the object's own hooks, which may load data."""
    try:
        return dict(object.__getattribute__(value, "__dict__"))
    except Exception:  # noqa: BLE001 - it has none, or is a proxy
        return {}


def place_of(frame: FrameType | None) -> str:
    """The text of the app's lines that have led to a call. Unlike their numbers, it outlasts most deploys."""
    lines = []
    while frame:
        if (code := frame.f_code).co_flags & (CO_COROUTINE | CO_ASYNC_GENERATOR) and is_app(frame):
            lines.append(linecache.getline(code.co_filename, frame.f_lineno).strip() or frame.f_lineno)
        frame = frame.f_back
    return repr(lines)


def is_app(frame: FrameType) -> bool:
    return is_of_app(frame.f_code) and not frame.f_globals.get("__name__", "").startswith("rota.")
