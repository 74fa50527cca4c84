"""Names each task and timer of a handler when it is created, so that a resume can recognise it (`step_timers.py`).

A name depends only on what its own task and that task's creators have done. So it stays the same if tasks overtake each other.
"""

from __future__ import annotations

import asyncio
import inspect
import math
from contextlib import contextmanager
from contextvars import Context
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakMethod, WeakValueDictionary, ref
from zlib import crc32

from rota.workers.steps.tasks.task_marks import is_app, item_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import FrameType

SLEEP, TIMEOUT = "sleep", "timeout"
"""The kinds of timers: `asyncio.sleep`, and the app's timeouts. Any other timer has its callback's name."""
_GO_BETWEENS = ("asyncio.", "anyio.", "async_timeout", "contextlib", "rota.workers.")
_LOOPS = {"asyncio.events", "asyncio.runners", "rota.workers.runtime.event_loop"}
_TIMEOUTS = {"_on_timeout", "_release_waiter", "_handle_timeout", "_timeout"}
"""The callbacks of the timeouts of asyncio, async_timeout and anyio."""
_MOST_UNSEEN, _MOST_ENDED = 100, 100_000


def _name(*parts: object) -> int:
    return crc32(repr(parts).encode())


class Branch:
    """A task of a handler.

    path: names it by its function and its number among its creator's tasks. A deploy that adds steps keeps this name.
    kind: the same, without the numbers.
    mark: like `path`, but it counts only the tasks with the same item (`task_marks.py`).
    born: its number among the tasks of its tree.
    """

    born = 0
    task: Callable[[], asyncio.Task[Any] | None] = type(None)
    call: str | None = None
    """The step or wait that it is in."""
    after_timeout = left_timeout = False
    """Whether a timeout of its own has ended just before its latest call, and since that call has begun."""
    woken = False
    """Whether a timer without a row has fired for it during the replay, and it has finished no step since."""
    replays = False
    """Whether it, or a task of it, has come to a stored call."""
    has_twin = False
    """Whether it has run together with a task of its creator whose item looks the same."""
    on_cancel: Callable[[], Callable[[Branch, Any], None] | None] = type(None)

    def __init__(self, parent: Branch | None, function: str, item: int = 0) -> None:
        self.parent, self.function = parent, function
        self.timers: dict[Timer, None] = {}
        self._since_call: dict[str, int] = {}
        self.tasks: list[Callable[[], asyncio.Task[Any] | None]] = []
        self._children: dict[str | int, int] = {}
        self.path = self.mark = self._anchor = _name(function)
        self.kind: int = _name(parent and parent.kind, function)
        if parent:
            self.path, self._anchor = parent.next_path(function), parent.next_key(function)
            self.mark = parent.next_mark(item)
        self._start = self._anchor

    @property
    def caller(self) -> Branch:
        """On Python 3.11, `wait_for(lock.acquire())` waits in a task of its own."""
        return self.parent if self.parent and self.function in {"acquire", "get", "wait"} else self

    def next_path(self, function: str) -> int:
        self._children[function] = number = self._children.get(function, 0) + 1
        return _name(self.path, function, number)

    def next_mark(self, item: int) -> int:
        number = self._children.get(item, 0) + 1
        if len(self._children) < _MOST_ENDED:
            self._children[item] = number
        return _name(self.mark, item, number)

    def next_key(self, kind: str, start: int | None = None) -> int:
        """Names a new timer, task or arrival at a lock by its number since this task's latest step.

        start: stands for the task before its first step.
        """
        self._since_call[kind] = number = self.count_of(kind) + 1
        return _name(start if start and self._anchor == self._start else self._anchor, kind, number)

    def count_of(self, kind: str) -> int:
        return self._since_call.get(kind, 0)

    def begin(self, name: str) -> None:
        self.after_timeout, self.left_timeout = self.left_timeout, False
        self.call = name

    def end(self, occurrence: int, *, added: bool) -> None:
        """A step that a deploy has `added` keeps the names of the timers after it."""
        if not added:
            self._anchor, self._since_call = _name(self.call, occurrence), {}
        self.call, self.woken = None, False

    def cancel(self, msg: object = None) -> bool:
        """Replaces its task's method, because asyncio reports a cancel only to that task."""
        if (task := self.task()) and not (self.call or task.done()) and (note := self.on_cancel()):
            note(self, task)
        return task is not None and type(task).cancel(task, msg)

    def watchers(self, *functions: str) -> list[Any]:
        """The callbacks that wait for its task, by the beginning of their names."""
        callbacks = (getattr(each, "func", each) for each, _ in getattr(self.task(), "_callbacks", None) or ())
        return [each for each in callbacks if getattr(each, "__qualname__", "").startswith(functions)]

    def has_tasks(self) -> bool:
        """Whether a task that it has created is unfinished. Forgets the latest finished ones."""
        while self.tasks and not ((task := self.tasks[-1]()) and not task.done()):
            self.tasks.pop()
        return bool(self.tasks)

    def timeouts(self) -> Iterator[Timer]:
        """The pending timeouts of this task and of its creators, from the inside out."""
        return (each for branch in self.lineage() for each in reversed(branch.timers) if each.kind != SLEEP)

    def lineage(self) -> Iterator[Branch]:
        branch: Branch | None = self
        while branch:
            yield branch
            branch = branch.parent


class Timer(asyncio.TimerHandle):
    """A timer that a handler has started outside its steps. It stays pending until Rota lets it fire."""

    __hash__, __eq__ = object.__hash__, object.__eq__
    handle: asyncio.Handle
    first: str | None = None
    """The first step that has begun in its task, or in a task of that one, while it was pending."""
    rank = 0.0
    """Its end on a clock that stands still while tasks work (`Timers.release`)."""
    races = due = False
    """Whether it has been pending together with a step or with such a timer, and whether its time has come."""
    stands, _since = 0, 0.0
    """How many tasks have `stopped` it, and when the first has."""

    def __init__(self, tree: Tree, when: float, callback: Any, args: tuple[Any, ...], context: Context | None) -> None:
        super().__init__(when, callback, args, tree.loop, context)
        name, starter = getattr(callback, "__name__", ""), calling_frame()
        self._tree, self.branch, self.of_app = tree, tree.current(), starter is None or is_app(starter)
        self.kind = _kind(name, of_app=self.of_app)
        limits = self.branch.task() is None or _is_acquiring(starter)
        self.is_internal = name not in _TIMEOUTS and (limits or not (self.of_app or self.kind == SLEEP))
        """Whether it is a library's callback, or part of a rate limiter, which reads the clock. Rota leaves those alone."""
        self.key, self.length = self.branch.next_key(self.kind), when - tree.loop.time()
        self._owner, self._end_at = getattr(callback, "__self__", None), when
        tree.pending[self] = self.branch.timers[self] = None
        tree.named[self.key] = self

    @property
    def is_deadline(self) -> bool:
        """Whether the handler's path is likely to depend on it: it is a timeout, or a task that only sleeps."""
        return self.kind == TIMEOUT or (
            self.branch.function == self.kind == SLEEP and not self.branch.watchers("gather.")
        )

    @property
    def may_decide(self) -> bool:
        """Whether it is a deadline, or a sleep of a task that is in a race of `asyncio.wait`."""
        waits = self.branch.watchers("_wait.") if self.kind == SLEEP and self.of_app else ()
        ways = (inspect.getclosurevars(each).nonlocals.get("return_when") for each in waits)
        return self.is_deadline or asyncio.FIRST_COMPLETED in ways

    def ring(self) -> None:
        self.due, tree = True, self._tree
        if tree.listener:
            tree.listener.due(self)
        else:
            tree.note_unseen(self)
            self.fire()

    def give_back(self, since: float) -> None:
        """Postpones it by the time that has passed `since`."""
        loop = self._tree.loop
        if (left := min(self.length, self._end_at - since)) > 0 and not self.stands:
            self.handle.cancel()
            self.due, self._end_at = False, loop.time() + left
            self.handle = loop.call_later(left, self.ring, context=Context())

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Keeps its time from running, and lets the run sleep meanwhile."""
        if not self.stands:
            self._since = min(self._tree.loop.time(), self._end_at - 1e-6)
        self.stands, self.due = self.stands + 1, False
        self.handle.cancel()
        try:
            yield
        finally:
            self.stands -= 1
            if self in self._tree.pending:
                self.give_back(self._since)

    def fire(self) -> None:
        if self in self._tree.pending:
            scope: Any = self._owner
            self._end()
            if type(scope).__name__ == "CancelScope" and self._tree.loop.time() < scope.deadline:
                scope.deadline = -math.inf  # anyio's callback checks the clock
            if not self.cancelled():
                self._run()

    def cancel(self) -> None:
        asyncio.Handle.cancel(self)
        if self in self._tree.pending:
            self._end()

    def _end(self) -> None:
        self._owner, tree = None, self._tree
        self.handle.cancel()
        del tree.pending[self], self.branch.timers[self]
        self.branch.left_timeout |= self.kind == TIMEOUT
        tree.named.pop(self.key, None)
        if len(tree.ended) < _MOST_ENDED:
            tree.ended.add(self.key)


class Tree:
    """The tasks and timers that one attempt has in one event loop. `name` tells the loops of a sync handler apart."""

    listener: Any = None
    """The attempt's `Timers`, from its first step on."""

    def __init__(self, loop: asyncio.AbstractEventLoop, name: str = "") -> None:
        self.loop, self._name = loop, name
        self.branches: WeakKeyDictionary[asyncio.Task[Any], Branch] = WeakKeyDictionary()
        self.born = 0
        self.kinds: dict[int, int] = {}
        self.marks: dict[int, int] = {}
        """The number of its tasks so far, their kinds by their paths, and their paths by their marks."""
        self.pending: dict[Timer, None] = {}
        self.named: dict[int, Timer] = {}
        self.ended: set[int] = set()
        """The keys of the timers that have fired or were cancelled."""
        self.unseen: list[tuple[Timer, bool]] = []
        """The timers that have fired since the latest step, without a race against one, each with its `may_decide`."""
        self.rivals: set[int] = set()
        """The paths of the tasks that have run together with another task of their creator."""
        self._by_item: WeakValueDictionary[int, Branch] = WeakValueDictionary()
        self._newborn: Branch | None = None
        self._on_cancel: WeakMethod[Callable[[Branch, Any], None]] | None = None

    def watch_cancels(self, note: Callable[[Branch, Any], None]) -> None:
        """Calls a method whenever a task is cancelled outside its steps. The tasks do not keep its object alive."""
        self._on_cancel = WeakMethod(note)
        for task, branch in self.branches.items():
            self._watch(task, branch)

    def _watch(self, task: Any, branch: Branch) -> None:
        if self._on_cancel:
            task.cancel, branch.on_cancel = branch.cancel, self._on_cancel

    def current(self) -> Branch:
        if (task := asyncio.current_task(self.loop)) is None:
            return Branch(None, "a callback")
        return self.branches.get(task) or self._adopt(task, self._newborn or Branch(None, self._name))

    def _adopt(self, task: asyncio.Task[Any], branch: Branch) -> Branch:
        self.branches[task], branch.task = branch, ref(task)
        self.born = branch.born = self.born + 1
        if self.born < _MOST_ENDED:
            self.kinds[branch.path], self.marks[branch.mark] = branch.kind, branch.path
        self._watch(task, branch)
        if branch.parent:
            if branch.parent.has_tasks() and (older := branch.parent.tasks[-1]()) and self.born < _MOST_ENDED:
                self.rivals.update({branch.path, self.branches[older].path} if older is not task else ())
            branch.parent.tasks.append(branch.task)
        return branch

    def start_task(self, create: Callable[[], asyncio.Task[Any]], coroutine: object) -> asyncio.Task[Any]:
        if asyncio.current_task(self.loop) is None and not self.branches:  # the main task of `asyncio.run`
            return create()
        parent, function = self.current(), getattr(coroutine, "__name__", "")
        item = _name(parent.mark, function, item_of(coroutine))
        self._newborn = branch = Branch(parent, function, item)
        if (twin := self._by_item.get(item)) and (its := twin.task()) and not its.done():
            twin.has_twin = branch.has_twin = True
        self._by_item[item] = branch
        try:
            self._adopt(task := create(), branch)  # an eager task has already begun
        finally:
            self._newborn = None
        return task

    def start_timer(self, start: Callable[..., asyncio.Handle], when: float, *call: Any) -> Timer:
        timer = Timer(self, when, *call)
        timer.handle = start(timer.ring, context=Context())
        if self.listener:
            self.listener.started(timer)
        return timer

    def note_unseen(self, timer: Timer) -> None:
        if timer.is_internal:
            return
        if len(self.unseen) < 2 * _MOST_UNSEEN and timer.may_decide:
            self.unseen.append((timer, True))
        elif len(self.unseen) < _MOST_UNSEEN and timer.kind == SLEEP and timer.of_app and len(self.branches) > 1:
            self.unseen.append((timer, False))  # at a resume, another task may come to a step first


def _kind(callback: str, *, of_app: bool) -> str:
    if callback == "_set_result_unless_cancelled":
        return SLEEP
    return TIMEOUT if of_app and callback in _TIMEOUTS else f"{callback}()"


def calling_frame() -> FrameType | None:
    """The function that starts a timer or asks for a lock. None if `sleep` or `wait_for` is a task of its own."""
    frame = inspect.currentframe()
    while frame and (module := frame.f_globals.get("__name__", "")).startswith(_GO_BETWEENS):
        frame = None if module in _LOOPS else frame.f_back
    return frame


def _is_acquiring(frame: FrameType | None) -> bool:
    return any(each and each.f_code.co_name == "acquire" for each in (frame, frame and frame.f_back))
