"""Gives each run a scope of Sentry, as its integrations do for requests. Rota does not import `sentry_sdk`."""

import json
from collections.abc import Callable
from datetime import datetime
from typing import Any

from rota.sched.base.imported import imported

_OF_A_RUN = ("user", "tags", "extra", "contexts", "breadcrumbs")


def _sdk() -> Any:
    """The module, if the program has initialised version 2 or later."""
    sdk = imported("sentry_sdk")
    return sdk if hasattr(sdk, "get_isolation_scope") and sdk.is_initialized() else None


def begin() -> None:
    """Gives the current context variables a copy of the worker's scopes, without its breadcrumbs."""
    if sdk := _sdk():
        scope = sdk.get_isolation_scope().fork()
        scope.clear_breadcrumbs()
        scope.set_new_propagation_context()
        sdk.Scope.set_isolation_scope(scope)
        sdk.Scope.set_current_scope(sdk.get_current_scope().fork())


def exported() -> dict[str, Any] | None:
    """Returns the user, tags and breadcrumbs of a run, as JSON values.

    The process of an isolated handler sends them to the worker, because the worker logs the dead run.
    """
    if not (sdk := _sdk()):
        return None
    event = sdk.get_isolation_scope().apply_to_event({}, {}) or {}
    try:
        text = json.dumps({name: event[name] for name in _OF_A_RUN if name in event}, default=_as_text, skipkeys=True)
    except ValueError, RecursionError:  # a value contains itself
        return None
    facts: dict[str, Any] = json.loads(text)
    return facts


def _as_text(value: object) -> str:
    return value.isoformat() if isinstance(value, datetime) else repr(value)


def adopt(facts: dict[str, Any] | None) -> None:
    """Adds the values that `exported` has returned to the events of the current scope."""
    if facts and (sdk := _sdk()):
        sdk.get_isolation_scope().add_event_processor(lambda event, _: event | facts)


def log_death(log: Callable[[], None], error: BaseException) -> None:
    """Logs a dead run, and ensures that Sentry gets one event for it.

    Since version 3 of `sentry_sdk`, a log record creates no event by default.
    """
    if not (sdk := _sdk()) or sdk.VERSION.startswith("2."):
        log()
        return
    before = sdk.last_event_id()
    log()
    if sdk.last_event_id() == before:
        sdk.capture_exception(error)
