"""Looks for signs that the asyncio tasks of a handler watch each other (`step_shifts.py`). It cannot see global variables."""

from __future__ import annotations

import dis
import inspect
from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from rota.workers.running.task_tree import is_app

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from types import CodeType, FrameType

    from rota.workers.running.task_tree import Branch, Tree

_COLLECTORS = ("gather.", "TaskGroup.", "_release_waiter")
_CHANNELS = ("Event", "Queue", "Condition", "SendStream", "ReceiveStream")
_POLLS = {"done", "cancelled", "is_set", "empty", "full", "qsize", "get_nowait"}
_MOST_TASKS = 20


class Ties(NamedTuple):
    """The ways in which other tasks may have led the current one to its step.

    polls: its code asks a task, an event or a queue for its state.
    shares: another task has woken it, or both have an object that can change.
    """

    polls: bool
    shares: bool


def is_fanned_out(branch: Branch) -> bool:
    """Whether a task has no unfinished tasks, watches no others, and a `gather`, task group or `wait_for` awaits it."""
    tasks = [each for each in branch.lineage() if each.parent]
    if branch.has_tasks() or not all(each.watchers(*_COLLECTORS) for each in tasks):
        return False
    return not (tasks and any(map(_watches, {*_frames(tasks), *_callers()})))


def _watches(frame: FrameType) -> bool:
    """Whether a function polls, assigns to a variable of others, or has an event or a queue, also as an attribute."""
    if _assigns_outside(frame.f_code) or _POLLS.intersection(frame.f_code.co_names):
        return True
    values = [*frame.f_locals.values()]
    owners = [_attributes(each) for each in values if _can_change(type(each))]
    used = (each.get(name) for each in owners for name in frame.f_code.co_names)
    return any(map(_is_channel, (*values, *used)))


def ties_of(branch: Branch, last: Branch | None, tree: Tree) -> Ties | None:
    """`branch` is the current task, and `last` has got the latest outcome. Returns None if the handler has no other task."""
    if not (branch.parent or branch.has_tasks()):
        return None
    line = [*branch.lineage()]
    own = [*_frames(line), *_callers()]
    live = (each for task, each in tree.branches.items() if each is not branch and not task.done())
    others = [*_frames(islice(live, _MOST_TASKS))]
    in_line = last is None or last in line or (branch in last.lineage() and not branch.has_tasks())
    common = _objects([*_callers()] or own) & _objects(others)
    shares = not in_line or bool(common) or any(_assigns_outside(each.f_code) for each in others)
    return Ties(any(_POLLS.intersection(each.f_code.co_names) for each in own), shares)


def _frames(branches: Iterable[Branch]) -> Iterator[FrameType]:
    """The app's functions with which tasks have begun."""
    frames = (getattr(task.get_coro(), "cr_frame", None) for each in branches if (task := each.task()))
    return (frame for frame in frames if frame and is_app(frame))


def _callers() -> Iterator[FrameType]:
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if frame.f_code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR) and is_app(frame):
            yield frame


def _objects(frames: Iterable[FrameType]) -> set[int]:
    return {id(each) for frame in frames for each in frame.f_locals.values() if _can_change(type(each))}


def _can_change(kind: type) -> bool:
    return kind in {list, dict, set} or kind.__module__.partition(".")[0] not in {
        "builtins",
        "rota",
        "datetime",
        "decimal",
        "uuid",
    }


def _attributes(value: object) -> Mapping[str, object]:
    """Reads them without the object's own hooks, which may load data."""
    try:
        return dict(object.__getattribute__(value, "__dict__"))
    except Exception:  # noqa: BLE001 - it has none, or is a proxy
        return {}


def _is_channel(value: object) -> bool:
    return type(value).__module__.startswith(("asyncio.", "anyio")) and type(value).__name__.endswith(_CHANNELS)


@lru_cache(1000)
def _assigns_outside(code: CodeType) -> bool:
    """Whether code assigns to a `nonlocal` variable, or a method assigns to an attribute."""
    method = "self" in (*code.co_varnames, *code.co_freevars)
    return any(
        (each.opname == "STORE_DEREF" and each.argval in code.co_freevars) or (method and each.opname == "STORE_ATTR")
        for each in dis.get_instructions(code)
    )
