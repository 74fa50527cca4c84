"""The formats of text in JSON Schemas: which texts stand for dates, UUIDs and decimals. Pure."""

from __future__ import annotations

import re
from datetime import date, time
from typing import TYPE_CHECKING, NamedTuple

from rota.sched.base.durations import instant
from rota.sched.base.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Callable


class Format(NamedTuple):
    """A format.

    words: a description with an example, for messages.
    pattern: a regular expression for the whole text.
    read: a function that raises UsageError or ValueError for texts such as '2026-02-30'.
    """

    words: str
    pattern: str
    read: Callable[[str], object] = str

    def has(self, text: str) -> bool:
        if not re.fullmatch(self.pattern, text, re.ASCII):
            return False
        try:
            self.read(text)
        except (UsageError, ValueError):
            return False
        return True


_INSTANT = r"\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d(:[0-5]\d(\.\d{1,6})?)?([Zz]|[+-]\d\d:?\d\d)"
"""Narrower than `instant`: a handler's argument has to arrive unchanged, also at a worker of an earlier release."""
_DAYS = r"([0-2]?\d{1,6}Y)?(\d{1,6}W)?(\d{1,8}D)?"
_HOURS = r"(\d{1,8}H)?(\d{1,8}M)?(\d{1,8}(\.\d{1,6})?S)?"

FORMATS = {
    "date-time": Format(
        "a time with its offset, such as '2026-12-01T09:00:00+01:00'", _INSTANT, lambda x: instant(x, "")
    ),
    "date": Format("a date, such as '2026-12-01'", r"\d{4}-\d\d-\d\d", date.fromisoformat),
    "time": Format(
        "a time of day, such as '09:00'", r"\d\d:\d\d(:\d\d(\.\d{1,6})?)?(Z|[+-]\d\d:\d\d)?", time.fromisoformat
    ),
    "duration": Format(
        "an ISO 8601 duration, such as 'PT90S' or 'P1DT12H'", rf"[+-]?P(?=\d|T\d){_DAYS}(T(?=\d){_HOURS})?"
    ),
    "uuid": Format(
        "a UUID, such as '0199c1d2-7b31-7c0e-8000-000000000001'", r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
    ),
    "decimal": Format("a number as text, such as '19.90'", r"[+-]?\d+(\.\d+)?([eE][+-]?\d{1,6})?"),
}
"""The formats that Rota checks, by their names in JSON Schema. `decimal` is Rota's own."""
