"""Hostile values and texts by name. Pure."""

from __future__ import annotations

import math
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

DEPTH = 5_000
"""Levels of nesting, more than Python's recursion limit."""


class Unprintable:
    """An object whose `repr` raises."""

    def __repr__(self) -> str:
        raise RuntimeError("no repr")


def _deep() -> list[Any]:
    value: list[Any] = []
    for _ in range(DEPTH):
        value = [value]
    return value


def _endless() -> dict[str, Any]:
    value: dict[str, Any] = {}
    value["self"] = value
    return value


JSON_VALUES: dict[str, Callable[[], Any]] = {
    "boolean": lambda: True,
    "empty list": list,
    "empty object": dict,
    "empty text": str,
    "fraction": lambda: 1.5,
    "infinity": lambda: math.inf,
    "list of objects": lambda: [{"a": [1]}] * 3,
    "long text": lambda: "x" * 100_000,
    "lone surrogate": lambda: "a\ud800b",
    "negative": lambda: -1,
    "not a number": lambda: math.nan,
    "nothing": lambda: None,
    "nul": lambda: "a\0b",
    "sql": lambda: "'; drop schema rota cascade; --",
    "terminal codes": lambda: "\x1b[2J\x1b]0;pwned\x07",
    "very large": lambda: 2**63,
    "zero": lambda: 0,
}
"""Values that `json.dumps` accepts, even if the result is invalid JSON."""

VALUES: dict[str, Callable[[], Any]] = {
    **JSON_VALUES,
    "bytes": lambda: b"\xff\x00",
    "class": lambda: int,
    "deep": _deep,
    "endless": _endless,
    "far future": lambda: datetime.max.replace(tzinfo=UTC),
    "far past": lambda: datetime.min.replace(tzinfo=UTC),
    "huge number": lambda: 10**5_000,
    "mixed keys": lambda: {1: 2, "a": {3}},
    "naive time": lambda: datetime(2027, 1, 1),  # noqa: DTZ001 - the missing zone is the point
    "negative duration": lambda: timedelta(days=-1),
    "object": object,
    "set": lambda: {1, 2},
    "unprintable": Unprintable,
}

TEXTS: dict[str, str] = {
    "control characters": "a\x1b[2J\nb",
    "dash": "-",
    "deep JSON": "[" * DEPTH,
    "directory": "/",
    "duration of years": "99999999d",
    "empty text": "",
    "foreign digits": "٣٤",
    "huge number": "9" * 5_000,
    "impossible date": "2027-02-30T00:00:00Z",
    "infinity": "inf",
    "invalid bytes": "a\udcff",
    "JSON list": "[1]",
    "JSON with NaN": '{"value": NaN}',
    "JSON with a surrogate": '{"value": "\\ud800"}',
    "JSON with NUL": '{"value": "\\u0000"}',
    "long text": "x" * 100_000,
    "missing file": "/nowhere/at/all",
    "naive time": "2027-01-01T00:00:00",
    "negative": "-1",
    "run without a job": "@2027-01-01T00:00:00Z",
    "run of the year 1": "abcd1234@0001-01-01T00:00:00+14:00",
    "sql": "'; drop schema rota cascade; --",
    "very large": str(2**63),
    "zero": "0",
}
"""Texts for command lines and environment variables."""

BODIES: dict[str, bytes] = {
    "body: deep JSON": b"[" * 100_000,
    "body: empty": b"",
    "body: huge number": b'{"handler": "noop", "args": {"n": ' + b"9" * 5_000 + b"}}",
    "body: invalid UTF-8": b'{"handler": "\xff"}',
    "body: list": b"[]",
    "body: not JSON": b"<job/>",
    "body: nested object": b'{"a":' * 900 + b"1" + b"}" * 900,
    "body: pickle": b"\x80\x04K\x01.",
    "body: too long": b'"' + b"x" * 4_200_000 + b'"',
}
