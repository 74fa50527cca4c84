"""Continues traces of OpenTelemetry from the submit of a job to its last attempt.

Rota does not import OpenTelemetry. If the program has, the trace of the submitting code travels with the job as a `traceparent` (W3C
Trace Context), and each attempt is a span in it.
"""

from __future__ import annotations

import re
import sys
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterator

_PARENT = re.compile(r"00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})")


def _api() -> Any:
    """The module `opentelemetry.trace`. None if the program does not use it."""
    return sys.modules.get("opentelemetry.trace")


_followed: ContextVar[str | None] = ContextVar("followed", default=None)
"""The `traceparent` of a message that is being processed."""


@contextmanager
def following(parent: str | None) -> Iterator[None]:
    """Makes `current` return the `traceparent` of a message."""
    token = _followed.set(parent)
    try:
        yield
    finally:
        _followed.reset(token)


def on() -> bool:
    """Whether the program uses OpenTelemetry."""
    return _api() is not None


def current() -> str | None:
    """Returns the caller's span as a `traceparent`. None if there is none."""
    if followed := _followed.get():
        return followed
    api = _api()
    span = api and api.get_current_span().get_span_context()
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}" if span and span.is_valid else None


def checked(parent: object) -> str | None:
    """Returns a `traceparent` from outside. None if it is invalid."""
    return parent if isinstance(parent, str) and _PARENT.fullmatch(parent) else None


def span(
    name: str, parent: str | None, attributes: dict[str, Any], signals: tuple[type[Exception], ...] = ()
) -> AbstractContextManager[object]:
    """Returns a context that records a span. Does nothing if the program does not use OpenTelemetry.

    signals: exceptions that are no errors. The span names them in its attribute `rota.signal`.
    """
    api = _api()
    if api is None:
        return nullcontext()
    context = None
    if found := _PARENT.fullmatch(parent or ""):
        trace, above, flags = (int(part, 16) for part in found.groups())
        remote = api.SpanContext(trace, above, is_remote=True, trace_flags=api.TraceFlags(flags))
        context = api.set_span_in_context(api.NonRecordingSpan(remote))
    started: AbstractContextManager[object] = api.get_tracer("rota").start_as_current_span(
        name, context=context, kind=api.SpanKind.CONSUMER, attributes=attributes
    )
    return _without_errors_for(signals, started)


@contextmanager
def _without_errors_for(signals: tuple[type[Exception], ...], started: AbstractContextManager[Any]) -> Iterator[object]:
    with started as recording:
        try:
            yield recording
        except signals as error:
            signal = error
            recording.set_attribute("rota.signal", next(each.__name__ for each in signals if isinstance(error, each)))
        else:
            return
    raise signal  # outside of the span, which would record it as an error
