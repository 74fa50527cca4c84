"""Imports that wait for their first use, so that a process which only submits starts fast.

A sender that forks for each batch pays for its imports in every fork. Schedulers and workers call `load_all` at their start instead:
a later import would block their event loop, and after an upgrade it would read the files of another release.
"""

from collections.abc import Callable
from importlib import import_module
from typing import Any, Concatenate, cast

DEFERRED = (
    *(f"client.{name}" for name in ("lists", "members", "show", "streams", "tenants", "trends", "wait")),
    "handlers.signature",
    *(f"model.{name}" for name in ("backfill", "dead", "edits", "planning")),
    *(f"store.{name}" for name in ("values", "views")),
    *(
        f"store.common.{name}"
        for name in ("changes", "children", "on_conflict", "order", "overdue", "redrive", "start_signals")
    ),
    *(
        f"store.common.{name}"
        for name in ("calendars", "recompute_cursors", "tenant_store", "upsert", "watches", "late_lists")
    ),
    *(f"store.common.limits.{name}" for name in ("declarations", "next_starts", "pauses")),
    "timing.hours",
)
"""The modules that `load_all` imports.

With their own imports, they cover all that clients and shared store code import lazily and use.
"""

_methods: list[_LazyMethod] = []


class _LazyMethod:
    """Stands for a method until its first use, and then puts the function in its place. Two threads may both do that."""

    def __init__(self, find: Callable[[], Any]) -> None:
        self._find = find

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner, self._name = owner, name
        _methods.append(self)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.load().__get__(instance, owner)

    def load(self) -> Any:
        function = self._find()
        if vars(self._owner).get(self._name) is self:  # or else a test has patched it
            setattr(self._owner, self._name, function)
        return function


def method[F](find: Callable[[], F]) -> F:
    """Makes a function of a lazily imported module a method. The function gets the instance as its first argument.

    In a class, `leave = method(lambda: members.leave)` means `leave = members.leave`, but does not import `members` yet.
    """
    return cast("F", _LazyMethod(find))


def static[**P, T](find: Callable[[], Callable[P, T]]) -> Callable[Concatenate[Any, P], T]:
    """Like `method`, for a function that does not take the instance."""
    return cast("Callable[Concatenate[Any, P], T]", _LazyMethod(lambda: staticmethod(find())))


def load_all() -> None:
    """Imports at once all modules that clients, and the stores opened so far, would import on first use."""
    for name in DEFERRED:
        import_module(f"rota.sched.{name}")
    for each in _methods:
        each.load()
