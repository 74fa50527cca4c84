"""The result and the checkpoints of a run, on their way from the handler to the store."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from rota.sched.base import deprecation
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.least_size import least_size
from rota.sched.base.masks import mask_text
from rota.sched.base.sizes import FAR
from rota.sched.base.storable import checked_loads, clean, clean_json, for_jsonb
from rota.sched.handlers.returns import MisfitError
from rota.sched.model.attempts import NO_RESULT
from rota.sched.model.request import JSON_LIMIT, REASON_LIMIT

if TYPE_CHECKING:
    from rota.sched.handlers.returns import Returns

NOT_RETURNED: Any = object()
"""Stands for the return value of a handler that is still running."""
_UNSTORABLE = "a NUL character or a lone surrogate, which the store cannot hold"


def far_too_large(value: Any) -> str | None:
    """Describes the size and the limit if a value is far too large. Call this before the costly work of serializing it."""
    size = least_size(value, FAR * JSON_LIMIT)
    return f"{size} bytes or more, the limit is {JSON_LIMIT}" if size > FAR * JSON_LIMIT else None


def check(returns: Returns, value: Any) -> None:
    """Raises UsageError if `ctx.result` cannot serialize the value. A value that is too large passes, and `stored` reports it."""
    try:
        if not far_too_large(value):
            _text(returns, value)
    except (UsageError, TypeError, ValueError, RecursionError) as error:
        raise UsageError(f"ctx.result cannot store {quoted(value)}: {error}") from None


def stored(returns: Returns, value: Any, *, exact: bool = False) -> tuple[str | None, str | None]:  # noqa: PLR0911 - one for each reason
    """Returns a result as JSON text, and the reason if the store cannot keep it unchanged.

    A client that waits for the result gets that reason as an error. While the handler is still running, the text can be
    the placeholder NO_RESULT.

    exact: it also counts as a change if JSON turns a tuple into a list, or a number's key or a Decimal into text.
    """
    if value is None or value is NOT_RETURNED:
        return None if value is None or returns.nothing else NO_RESULT, None
    try:
        if large := far_too_large(value):
            return None, f"the result was not stored: it has {large}"
        text = _text(returns, value)
        change = exact and returns.change(value, text)
    except Exception as error:  # noqa: BLE001 - the validators and serializers of a user's class may raise anything
        cause = error if isinstance(error, MisfitError) else f"it is not JSON: {error}"
        why = f"the result was not stored, because {cause}"
        return None, clean(mask_text(why))[:REASON_LIMIT]
    size = len(text.encode("utf-8", "replace"))
    if size > JSON_LIMIT:
        return None, f"the result was not stored: it has {size} bytes, the limit is {JSON_LIMIT}"
    if (cleaned := clean_json(text)) != text:
        return for_jsonb(cleaned), f"the result was changed, because it contains {_UNSTORABLE}: encode such text"
    if change:
        why = f"the result was changed, because {change}"
        return for_jsonb(text), clean(mask_text(why))[:REASON_LIMIT]
    return None if text == NO_RESULT else for_jsonb(text), None


def never_returned(returns: Returns, why: str) -> str | None:
    """Says why a run has no result: its transaction committed, but its handler did not return. None if it returns nothing."""
    return None if returns.nothing else f"the result was not stored: {why}"


def _text(returns: Returns, value: Any) -> str:
    text = returns.dump(value)
    if "{" in text:
        checked_loads(text)
    return text


def committable(text: str | None) -> str:
    """Returns the text of a checkpoint. Raises UsageError if `ctx.transaction` cannot commit it."""
    if text is None or text == "null":
        raise UsageError(
            "the checkpoint of ctx.transaction is None, so the next attempt would start from the beginning: give a value that says "
            "how far the run has come, or leave out `checkpoint` to complete the run"
        )
    return text


def checkpoint(value: Any) -> str:
    """Returns a checkpoint as JSON text that reads back the same from every store. Raises UsageError if that is impossible."""
    if large := far_too_large(value):
        raise UsageError(f"the checkpoint has {large}: store the data elsewhere")
    try:
        loaded = checked_loads(json.dumps(value, allow_nan=False))
    except (TypeError, ValueError, RecursionError) as error:
        raise UsageError(f"the checkpoint {quoted(value)} is not JSON: {error}: convert it first") from None
    text = json.dumps(loaded, ensure_ascii=False)
    if clean_json(text) != text:
        raise UsageError(f"the checkpoint {quoted(value)} contains {_UNSTORABLE}: encode such text")
    if (size := len(text.encode())) > JSON_LIMIT:
        raise UsageError(f"the checkpoint has {size} bytes, the limit is {JSON_LIMIT}: store the data elsewhere")
    if loaded != value:
        deprecation.warn(
            "a checkpoint with a tuple, or with a key that is not text",
            "JSON turns them into a list and into text, so use lists and text keys",
        )
    return for_jsonb(text)
