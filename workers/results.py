"""The result of a run, on its way from the handler to the store."""

from __future__ import annotations

import json
from typing import Any

from rota.sched.base.storable import clean_json
from rota.sched.model.request import JSON_LIMIT, REASON_LIMIT


def check(value: Any) -> None:
    """Raises an error if `ctx.result` does not take the value."""
    json.dumps(value, allow_nan=False)


def stored(value: Any) -> tuple[str | None, str | None]:
    """Returns a result as JSON text, or else the reason why it cannot be stored."""
    if value is None:
        return None, None
    try:
        text = json.dumps(value, ensure_ascii=False, allow_nan=False)
    except (TypeError, ValueError, RecursionError) as error:
        return None, f"the result was not stored, because it is not JSON: {error}"[:REASON_LIMIT]
    size = len(text.encode("utf-8", "replace"))
    if size > JSON_LIMIT:
        return None, f"the result was not stored: it has {size} bytes, the limit is {JSON_LIMIT}"
    return clean_json(text), None
