"""Finds the app of a call that was copied or pickled. The app decides its store and its `on_submit` hooks."""

from __future__ import annotations

import uuid
from contextlib import suppress
from importlib import import_module
from typing import Any
from weakref import WeakValueDictionary

from rota.sched.base.errors import UsageError
from rota.sched.model.job import Call

_APPS: WeakValueDictionary[str, Any] = WeakValueDictionary()


def register(app: object) -> str:
    """Returns a token that stands for an app in this process and its forks."""
    _APPS[token := uuid.uuid4().hex] = app
    return token


def restored(
    token: str,
    name: str,
    module: str | None,
    fields: tuple[str, dict[str, Any], str | None],
    own: bool,  # noqa: FBT001 - pickle passes it by position
) -> Call:
    """Returns a call of the app with this token. Another process imports the module of the handler, and finds the app by its name.

    own: the call would do something else without its app.
    """
    app = _APPS.get(token)
    if app is None:
        with suppress(ModuleNotFoundError):
            import_module(module or "rota")
        app = next(
            (each for each in reversed([*_APPS.values()]) if each.name == name and fields[0] in each.handlers), None
        )
    if app is None and own:
        raise UsageError(
            f"the call of {fields[0]} belongs to app {name}, which has its own store or hooks: import that app before you load the call"
        )
    handler = app and app.handlers.get(fields[0])
    return Call(*fields).of(app, handler.returns if handler else None)
