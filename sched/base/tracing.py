"""Continues OpenTelemetry traces from the submit of a job to its last attempt.

Rota never imports OpenTelemetry itself. If the program has imported it, Rota stores the trace context of the submitting
code with the job. Here, a "trace" is that context as one string: the `traceparent` (W3C Trace Context), followed by a
space and the `tracestate` if there is one.

Each attempt is a span in that trace, with the attributes of OpenTelemetry's conventions for messaging. Each call of a
step's function is a span below it.
"""

import os
import re
import traceback
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any

from rota.sched.base.imported import imported
lazy from rota.sched.base.masks import mask_text

_PARENT = re.compile(r"00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})")
_ENTRY = re.compile(r"[a-z0-9][a-z0-9_*/@-]{0,255}=[ -+\--<>-~]{1,256}")
_MOST_ENTRIES, _LONG_ENTRY, _LONGEST_STATE = 32, 128, 512
"""The limits that W3C Trace Context names for a `tracestate`."""
_LONGEST_TEXT = 100_000
"""The most characters of an error's message or traceback in a span. It limits the time that the masks take."""
_PROCESS = {"messaging.system": "rota", "messaging.operation.name": "process", "messaging.operation.type": "process"}


def _api() -> Any:
    """The module `opentelemetry.trace`. None if the program does not use it."""
    return imported("opentelemetry.trace")


_followed: ContextVar[str | None] = ContextVar("followed", default=None)
"""The trace of a message that is being processed."""


@contextmanager
def following(parent: str | None) -> Iterator[None]:
    """Within the block, `current` returns `parent`, the trace of the message that is being processed."""
    with _followed.set(parent):
        yield


def on() -> bool:
    """Whether the program uses OpenTelemetry."""
    return _api() is not None


def current() -> str | None:
    """Returns the trace of the caller's span. None if there is none."""
    if followed := _followed.get():
        return followed
    api = _api()
    span = api and api.get_current_span().get_span_context()
    if not (span and span.is_valid):
        return None
    parent = f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
    return _joined(parent, span.trace_state.to_header()) if span.trace_state else parent


def checked(trace: object) -> str | None:
    """Validates a stored trace, and returns it without invalid `tracestate` entries. None if it is invalid."""
    if not isinstance(trace, str):
        return None
    parent, _, state = trace.partition(" ")
    return _joined(parent, state)


def from_headers(headers: Mapping[str, object]) -> str | None:
    """Returns the trace of a message. None if it has no valid one."""
    return _joined(headers.get("traceparent"), headers.get("tracestate"))


def to_headers(trace: str) -> dict[str, str]:
    """Returns the headers that pass on a trace."""
    return dict(zip(("traceparent", "tracestate"), trace.split(" ", 1), strict=False))


def _joined(parent: object, state: object) -> str | None:
    """Joins a `traceparent` and a `tracestate` into a trace. None if the parent is invalid.

    Drops invalid entries of the state. If the state is too long, drops long entries first, and then entries from the
    end.
    """
    if not (isinstance(parent, str) and _PARENT.fullmatch(parent)):
        return None
    if not (state and isinstance(state, str)):
        return parent
    entries = [entry for each in state.split(",") if _ENTRY.fullmatch(entry := each.strip(" \t"))][:_MOST_ENTRIES]
    while len(state := ",".join(entries)) > _LONGEST_STATE:
        entries.remove(next((each for each in reversed(entries) if len(each) > _LONG_ENTRY), entries[-1]))
    return f"{parent} {state}" if state else parent


def span(
    handler: str,
    queue: str,
    trace: str | None,
    attributes: dict[str, Any],
    signals: tuple[type[BaseException], ...] = (),
) -> AbstractContextManager[object]:
    """Returns a context that records the span of an attempt. Does nothing if the program does not use OpenTelemetry.

    signals: exceptions that are not errors, such as Snooze. The span's attribute `rota.signal` names them.
    """
    api = _api()
    if api is None:
        return nullcontext()
    context, links = None, []
    parent, _, state = (trace or "").partition(" ")
    if found := _PARENT.fullmatch(parent):
        trace_id, above, flags = (int(part, 16) for part in found.groups())
        vendors = api.TraceState.from_header([state] if state else [])
        remote = api.SpanContext(
            trace_id, above, is_remote=True, trace_flags=api.TraceFlags(flags), trace_state=vendors
        )
        context, links = api.set_span_in_context(api.NonRecordingSpan(remote)), [api.Link(remote)]
    started: AbstractContextManager[object] = api.get_tracer("rota").start_as_current_span(
        f"process {queue}" if _opted_in() else handler,
        context=context,
        kind=api.SpanKind.CONSUMER,
        attributes={
            **_PROCESS,
            "messaging.destination.name": queue,
            "rota.handler": handler,
            "rota.queue": queue,
            **attributes,
        },
        links=links,
    )
    return _WithOutcome(signals, started)


def step_span(
    attempt: Any, name: str, attributes: dict[str, Any], signals: tuple[type[BaseException], ...]
) -> AbstractContextManager[object]:
    """Returns a context that records the span of a step. Its parent is the caller's span.

    attempt: the span of the attempt. It is the parent in a thread that lacks the handler's context variables.
    """
    api, name = _api(), mask_text(name)
    started = api.get_tracer("rota").start_as_current_span(
        name,
        context=None if api.get_current_span().get_span_context().is_valid else api.set_span_in_context(attempt),
        attributes={"rota.step": name, **attributes},
    )
    return _WithOutcome(signals, started)


def _opted_in() -> bool:
    """Whether the user has opted in to the span names of OpenTelemetry's conventions for messaging.

    The conventions require an existing instrumentation to keep its span names until the user opts in.
    """
    wishes = os.environ.get("OTEL_SEMCONV_STABILITY_OPT_IN", "").split(",")
    return any(each.strip() in {"messaging", "messaging/dup"} for each in wishes)


class _WithOutcome(AbstractContextManager[object]):
    """Enters a span, and records how its block ends.

    OpenTelemetry never gets the error. It would record the secrets, and `contextlib` would fail on an immutable error.
    """

    def __init__(self, signals: tuple[type[BaseException], ...], started: AbstractContextManager[Any]) -> None:
        self._signals, self._started = signals, started

    def __enter__(self) -> object:
        self._span = self._started.__enter__()
        return self._span

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        try:
            if signal := next((each for each in self._signals if isinstance(error, each)), None):
                self._span.set_attribute("rota.signal", signal.__name__)
            elif isinstance(error, Exception) and self._span.is_recording():
                _record(self._span, error)
        finally:
            self._started.__exit__(None, None, None)


def _record(recording: Any, error: Exception) -> None:
    """Records an error as OpenTelemetry would, but without secrets."""
    api, kind = _api(), type(error)
    name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
    described = traceback.TracebackException.from_exception(error)  # works even if the error's `__str__` raises
    message, stack = (mask_text(each[:_LONGEST_TEXT]) for each in (str(described), "".join(described.format())))
    recording.set_attribute("error.type", name)
    recording.add_event(
        "exception", {"exception.type": name, "exception.message": message, "exception.stacktrace": stack}
    )
    recording.set_status(api.Status(api.StatusCode.ERROR, f"{kind.__name__}: {message}"))
