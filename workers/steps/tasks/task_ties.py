"""Looks for signs that the asyncio tasks of a handler watch each other (`step_shifts.py`)."""

from __future__ import annotations

import dis
import inspect
from collections import deque
from functools import lru_cache
from itertools import islice, takewhile
from typing import TYPE_CHECKING, NamedTuple

from rota.workers.steps.tasks.task_marks import attributes, is_app

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from types import CodeType, FrameType

    from rota.workers.steps.tasks.task_tree import Branch, Tree

_COLLECTORS = ("gather.", "TaskGroup.", "_release_waiter")
_CHANNELS = ("Event", "Queue", "Condition", "SendStream", "ReceiveStream")
_POLLS = {"done", "cancelled", "is_set", "empty", "full", "qsize", "get_nowait", "locked"}
_ADDS = {"append", "appendleft", "add", "extend", "insert", "update", "remove", "discard", "clear"}
_TAKES = {"pop", "popleft", "popitem", "setdefault"}
_CONTAINERS = (list, dict, set, deque)
_FIXED = {"builtins", "rota", "datetime", "decimal", "uuid"}
_MOST_TASKS = 20


class Ties(NamedTuple):
    """The ways in which other tasks may have led the current one to its step.

    polls: its code asks a task, an event or a queue for its state.
    shares: another task has woken it, or both have an object that can change.
    place: the calls in the app's code that have led to it.
    """

    polls: bool
    shares: bool
    place: tuple[object, ...]


class FanOut:
    """The objects that the tasks of one replay use."""

    def __init__(self) -> None:
        self._users: dict[int, tuple[object, set[Branch], set[Branch]]] = {}
        """Each object, its readers and its writers."""
        self.collects = False
        """Whether several tasks append to one list, whose order a shift changes."""

    def is_plain(self, branch: Branch) -> bool:
        """Whether the current task has no unfinished tasks, watches no others, and only a `gather` or the like awaits it."""
        tasks = [each for each in branch.lineage() if each.parent]
        if branch.has_tasks() or not all(each.watchers(*_COLLECTORS) for each in tasks):
            return False
        frames = {frame: each for each in tasks for frame in _frames([each])}
        frames = dict.fromkeys(_callers() if tasks else (), branch) | frames
        return not any(_watches(frame) or self._exchanges(frame, each) for frame, each in frames.items())

    def reads_shared(self, branch: Branch) -> bool:
        """Whether the current task may choose its path by a flag or an object that other tasks set, even finished ones."""
        line = {*branch.lineage()}
        for frame in (*_callers(), *_frames(each for each in line if each.parent)):
            code, variables = frame.f_code, frame.f_globals | dict(frame.f_locals)
            if _assigns_outside(code) or _POLLS.intersection(code.co_names):
                return True
            for name in (name for name, writes in _uses(code, methods=True) if not writes):
                value, outer = variables.get(name), name not in (*code.co_varnames, *code.co_cellvars)
                uses = _uses(code, methods=isinstance(value, _CONTAINERS))
                if (outer and (name, True) in uses) or self._users.get(id(value), (value, line, line))[2] - line:
                    return True
        return False

    def _exchanges(self, frame: FrameType, branch: Branch) -> bool:
        """Whether a function changes an object that another task reads, or the other way round."""
        variables = frame.f_locals
        values = {
            name: variables.get(name, frame.f_globals.get(name)) for name, _ in _uses(frame.f_code, methods=False)
        }
        for methods in (False, True):
            for name, writes in _uses(frame.f_code, methods=methods):
                if _can_change(kind := type(value := values[name])) and methods == issubclass(kind, _CONTAINERS):
                    _, *users = self._users.setdefault(id(value), (value, set(), set()))
                    users[writes].add(branch)
                    self.collects |= writes and len(users[1]) > 1 and kind is list and _appends(frame.f_code)
                    if any(_is_beside(each, branch) for each in users[not writes]):
                        return True
        return False


def collectors_of(branch: Branch) -> set[int]:
    """The paths of the creators that wait for a task's end in a `gather` or the like."""
    awaited = takewhile(lambda each: each.watchers(*_COLLECTORS), branch.lineage())
    return {each.parent.path for each in awaited if each.parent and not each.parent.call}


def _is_beside(other: Branch, branch: Branch) -> bool:
    return other not in branch.lineage() and (task := other.task()) is not None and not task.done()


def _watches(frame: FrameType) -> bool:
    """Whether a function polls, assigns to a variable of others, or has an event, queue or iterator, also as an attribute."""
    if _assigns_outside(frame.f_code) or _POLLS.intersection(frame.f_code.co_names):
        return True
    values = [*frame.f_locals.values()]
    owners = [attributes(each) for each in values if _can_change(type(each))]
    used = (each.get(name) for each in owners for name in frame.f_code.co_names)
    return any(map(_is_channel, (*values, *used)))


def ties_of(branch: Branch, last: Branch | None, tree: Tree) -> Ties:
    """`branch` is the current task, and `last` has got the latest outcome."""
    place = tuple((each.f_code, each.f_lineno) for each in _callers())
    if not (branch.parent or branch.has_tasks()):
        return Ties(polls=False, shares=False, place=place)
    line = [*branch.lineage()]
    own = [*_frames(line), *_callers()]
    live = (each for task, each in tree.branches.items() if each is not branch and not task.done())
    others = [*_frames(islice(live, _MOST_TASKS))]
    in_line = last is None or last in line or (branch in last.lineage() and not branch.has_tasks())
    common = _objects([*_callers()] or own) & _objects(others)
    shares = not in_line or bool(common) or any(_assigns_outside(each.f_code) for each in others)
    return Ties(any(_POLLS.intersection(each.f_code.co_names) for each in own), shares, place)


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
    return kind in _CONTAINERS or _is_iterator(kind) or str(kind.__module__).partition(".")[0] not in _FIXED


def _is_iterator(kind: type) -> bool:
    return hasattr(kind, "__next__") or hasattr(kind, "__anext__")


def _is_channel(value: object) -> bool:
    kind = type(value)
    return _is_iterator(kind) or (
        str(kind.__module__).startswith(("asyncio.", "anyio")) and kind.__name__.endswith(_CHANNELS)
    )


@lru_cache(1000)
def _assigns_outside(code: CodeType) -> bool:
    stores = (each for each in dis.get_instructions(code) if each.opname in {"STORE_DEREF", "STORE_GLOBAL"})
    return any(each.argval not in code.co_cellvars for each in stores)


@lru_cache(1000)
def _uses(code: CodeType, *, methods: bool) -> frozenset[tuple[str, bool]]:
    """The variables that code uses, each with whether it changes the object. Such a change begins at its variable's column.

    methods: the methods of lists, dicts and sets count.
    """
    placed = [((at.lineno, at.col_offset), each) for each in dis.get_instructions(code) if (at := each.positions)]
    called = [(at, each.argval) for at, each in placed if methods and each.opname in {"LOAD_ATTR", "LOAD_METHOD"}]
    adds = {at for at, each in placed if each.opname in {"STORE_SUBSCR", "STORE_ATTR", "DELETE_SUBSCR"}}
    adds |= {at for at, name in called if name in _ADDS}
    changes = adds | {at for at, name in called if name in _TAKES}
    loads = [
        (at, each.argval)
        for at, each in placed
        if each.opname.startswith(("LOAD_FAST", "LOAD_DEREF", "LOAD_GLOBAL", "LOAD_CLOSURE"))
    ]
    uses = {(name, at in where) for at, name in loads for where in (adds, changes) if isinstance(name, str)}
    # Since Python 3.13, one instruction can load two variables. It has only one column, so each may be the changed one.
    lines = {line for line, _ in changes}
    pairs = ((line, names) for (line, _), names in loads if isinstance(names, tuple))
    return frozenset(
        uses | {(name, writes) for line, names in pairs for name in names for writes in (False, line in lines)}
    )


@lru_cache(1000)
def _appends(code: CodeType) -> bool:
    """Whether code calls `append` or `extend`, and does not just pass it to a step."""
    named = (
        each
        for each in dis.get_instructions(code)
        if each.opname in {"LOAD_ATTR", "LOAD_METHOD"} and each.argval in {"append", "extend"}
    )
    return any(each.opname == "LOAD_METHOD" or "self" in each.argrepr for each in named)
