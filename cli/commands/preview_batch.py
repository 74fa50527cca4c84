"""`rota preview --batch` answers each JSON line of a file with a JSON line, in the same order."""

from __future__ import annotations

import json
import re
import sys
from datetime import UTC, datetime
from difflib import get_close_matches
from typing import Any

from rota.cli.files import text_files
from rota.cli.render import output
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import fires
from rota.sched.timing.zones import instant_in

OPTIONS = ("tz", "after", "start", "end", "exclude", "max_runs", "dst_gap", "dst_overlap")
"""The options that apply to a batch. A line can have a key of the same name, which wins."""
_KEYS = ("expr", "count", *OPTIONS)
_MEANT = {
    **dict.fromkeys(("timezone", "zone", "offset", "utcoffset", "crontz"), "tz"),
    **dict.fromkeys(("cron", "expression", "cronexpression", "cronexpr", "schedule"), "expr"),
    **dict.fromkeys(("from", "since", "starttime", "startafter"), "after"),
    **dict.fromkeys(("n", "limit"), "count"),
    **dict.fromkeys(("until", "before", "enddate", "endtime"), "end"),
    "startdate": "start",
}
"""Other programs' names for the keys, without dashes and underscores."""


def answer_batch(file: str, count: int, encoding: str | None = None, **options: Any) -> None:
    """Prints the fires for each JSON line in a file. `-` is stdin. Raises UsageError for an option that is invalid."""
    if other := sorted(options.keys() - set(OPTIONS)):
        raise UsageError(f"--{other[0].replace('_', '-')} does not work with --batch: give one expression instead")
    _fires({"expr": "@daily", "count": 1, **options})
    empty = True
    for number, line in enumerate(text_files.lines(file, encoding, strict=False), 1):
        if line.strip():
            empty = False
            found = answer(line.encode(errors="replace").decode(), count, **options)
            if "error" in found:
                found = {"error": text_files.undecoded(line, encoding) or found["error"], "line": number}
            output.emit(found)
            if file == "-":  # a program may wait for this answer before it writes the next line
                sys.stdout.flush()
    if empty:
        output.complain(f"--batch: {text_files.shown(file)} has no lines")


def answer(line: str, count: int, **options: Any) -> dict[str, Any]:
    """Returns the answer to a line: `{"fires": [...]}` or `{"error": "..."}`."""
    try:
        row = _row(line)
        found = _fires({"count": count, **options, **row})
    except (RotaError, ValueError) as error:
        return {"error": str(error)}
    return {"fires": found}


def _row(line: str) -> dict[str, Any]:
    """Returns the values of a line that are not empty. Keys that resemble no known one are the user's labels."""
    remedy = """write one JSON object on each line, such as {"expr": "0 9 * * *"}"""
    try:
        pairs = json.loads(line.strip(), object_pairs_hook=tuple)
    except (ValueError, RecursionError) as error:
        raise UsageError(
            f"{quoted(line.strip())} is not JSON ({getattr(error, 'msg', 'too deep')}): {remedy}"
        ) from None
    if not isinstance(pairs, tuple):
        raise UsageError(f"no expr in {quoted(line.strip(), 200)}: {remedy}")
    row = {}
    for written, value in pairs:
        key = re.sub("[- ]", "_", written.strip().lower())
        if key in row:
            raise UsageError(f"the key {key!r} occurs twice: remove one")
        if key in _KEYS:
            row[key] = value
        else:
            _check_unlike(written, key.replace("_", ""))
    if not row.get("expr"):
        raise UsageError(f"no expr in {quoted(line.strip(), 200)}: {remedy}")
    return {key: value for key, value in row.items() if value not in (None, "")}


def _check_unlike(written: str, key: str) -> None:
    """Rejects a key that probably stands for a known one, because the fires would be wrong without it."""
    near = get_close_matches(key, [*_KEYS, *_MEANT], 1, 0.8)
    if near or "zone" in key or "tz" in key:
        meant = _MEANT.get(near[0], near[0]) if near else "tz"
        raise UsageError(f"the key {quoted(written)} is unknown: did you mean {meant!r}?")


def _fires(row: dict[str, Any]) -> list[str]:
    count, after = row.pop("count"), row.pop("after", None)
    if isinstance(count, str) and count.strip().isdecimal():
        count = int(count)
    if type(count) is not int or not 1 <= count <= 1000:
        raise UsageError(f"count is {quoted(count)}: give a whole number from 1 to 1000")
    schedule = Schedule(cron=row.pop("expr"), **row)
    begin = datetime.now(UTC) if after is None else instant_in(after, "after", schedule.tz)
    return [f"{fire.utc:%Y-%m-%dT%H:%M:%SZ}" for fire in fires(schedule, begin, count)]
