"""Imports that wait for their first use, so that a process which only submits starts fast.

A sender that forks for each batch pays for its imports in every fork. Schedulers and workers call `load_all` at their start instead:
a later import would block their event loop, and after an upgrade it would read the files of another release.
"""

from __future__ import annotations

from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

DEFERRED = (
    *(f"client.{name}" for name in ("lists", "members", "show", "trends", "wait")),
    "handlers.signature",
    *(f"model.{name}" for name in ("backfill", "dead", "edits", "planning")),
    *(f"store.{name}" for name in ("common.on_conflict", "statements", "values", "views")),
)
"""The modules that `load_all` imports.

With their own imports, they cover all that clients and shared store code import inside functions.
"""

_owners: list[type] = []
"""The classes that have `@with_parts`."""


class _Attribute:
    """A class attribute that replaces itself with its value when it is first read. Two threads may both load the value."""

    def __init__(self, load: Callable[[], Any], lasts: Callable[[Any], bool] = lambda _: True) -> None:
        self.load, self.lasts = load, lasts
        self.static = False

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner, self._name = owner, name

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        loaded = self.load()
        value: Any = staticmethod(loaded) if self.static else loaded
        if self.lasts(loaded) and vars(self._owner).get(self._name) is self:
            setattr(self._owner, self._name, value)
        return value.__get__(instance, owner) if hasattr(type(value), "__get__") else value


class Part:
    """A placeholder for a module, in the body of a class that has `@with_parts`.

    `name = part.function` in the class body imports nothing. The module is imported when the attribute is first read.
    """

    def __init__(self, module: str) -> None:
        self._module = module

    def __getattr__(self, name: str) -> _Attribute:
        if name.startswith("_"):
            raise AttributeError(name)
        return _Attribute(lambda: getattr(import_module(self._module), name), partial(_is_defined_in, self._module))


def _is_defined_in(module: str, function: object) -> bool:
    """Whether `function` comes from `module`.

    A mock does not, so the class does not cache it beyond the end of its patch.
    """
    return getattr(function, "__module__", None) == module


def with_parts(owner: type[T]) -> type[T]:
    """Makes `staticmethod(part.function)` load on first use, too. By itself, `staticmethod` would return the placeholder."""
    for name, value in list(vars(owner).items()):
        if isinstance(value, staticmethod) and isinstance(attribute := cast("object", value.__func__), _Attribute):
            attribute.static = True
            attribute.__set_name__(owner, name)
            setattr(owner, name, attribute)
    _owners.append(owner)
    return owner


def load_all() -> None:
    """Imports at once all modules that clients, and the stores opened so far, would import on first use."""
    for name in DEFERRED:
        import_module(f"rota.sched.{name}")
    for owner in {base for each in _owners for base in each.__mro__}:
        for value in list(vars(owner).values()):
            if isinstance(value, _Attribute):
                value.__get__(None, owner)
