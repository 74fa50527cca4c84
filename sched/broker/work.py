"""Encodes and decodes the work message, which schedulers publish and workers receive. Pure.

The body is UTF-8 JSON. It names one run, or a bundle of runs:

    {"v": 1, "job_id", "scheduled_for", "dispatch", "handler", "args", "tenant"}
    {"v": 2, "runs": [[job_id, scheduled_for, dispatch, handler, tenant], ...]}

A worker uses only `job_id` and `scheduled_for`, which identify the run, and `dispatch`. That number changes whenever a
scheduler sends the run out again, so the store can recognize an outdated message. The store returns the handler and
its arguments when the run begins, so a forged message cannot change them.
`handler` and `tenant` are there for people who inspect a queue. `args` is always null.
"""

import json
import re
from collections.abc import Sequence
from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.base.errors import UsageError
lazy from rota.sched.model.attempts import Dispatch

SINGLE, BUNDLE = 1, 2
"""The values of `v`."""
MOST_RUNS = 500
"""The most runs in one bundle that `decode` accepts."""

_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
_TICK = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z")
_HEX_AS_0 = str.maketrans("123456789abcdef", "0" * 15)
_ID_FORM, _TICK_FORM = "00000000-0000-0000-0000-000000000000 ", "0000-00-00T00:00:00.000000Z "
_loads = json.JSONDecoder().decode  # faster than `json.loads`, which checks the type of its argument first
_dumps = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


class WorkItem(NamedTuple):
    """A run in a work message."""

    job_id: str
    scheduled_for: str
    dispatch: int
    handler: str = ""
    tenant: str | None = None


def encode(*runs: Dispatch | WorkItem) -> bytes:
    """Returns the body of the message for one run or more."""
    rows = [(run.job_id, run.scheduled_for, run.dispatch, run.handler, run.tenant) for run in runs]
    if len(rows) > 1:
        return _dumps({"v": BUNDLE, "runs": rows}).encode()
    return _dumps({"v": SINGLE, **dict(zip(WorkItem._fields, rows[0], strict=True)), "args": None}).encode()


def decode(body: bytes) -> list[WorkItem]:
    """Returns the runs of a message. Raises UsageError for invalid JSON, another version, or invalid fields."""
    try:
        m = _loads(body.decode())
    except (ValueError, RecursionError) as error:
        raise UsageError(f"not a work message: {error} in {body[:80]!r}") from None
    if not isinstance(m, dict) or m.get("v") not in (SINGLE, BUNDLE):
        raise UsageError(f"not a work message of version 1 or 2: {body[:80]!r}; was it published by a newer Rota?")
    rows = m.get("runs") if m["v"] == BUNDLE else [[m.get(name) for name in WorkItem._fields]]
    if not isinstance(rows, list) or not 0 < len(rows) <= MOST_RUNS:
        raise UsageError(f"not a work message: a bundle has 1 to {MOST_RUNS} runs, but this is {body[:80]!r}")
    return (len(rows) > 1 and _usual(rows)) or [_work(row) for row in rows]


def _usual(rows: Sequence[Any]) -> list[WorkItem] | None:
    """The fast path for a bundle as schedulers write it: validates all rows at once, column by column.

    Returns None if anything is unusual. The caller then checks each row with `_work`.
    """
    try:
        ids, ticks, numbers, handlers, tenants = zip(*rows, strict=True)
        usual = (
            " ".join([*ids, ""]).translate(_HEX_AS_0) == _ID_FORM * len(rows)
            and " ".join([*ticks, ""]).translate(_HEX_AS_0) == _TICK_FORM * len(rows)
            and all(map(datetime.fromisoformat, ticks))
            and set(map(type, numbers)) == {int}
            and 0 < min(numbers) <= max(numbers) < 1 << 63
            and all(isinstance(name, str) and len(name) <= 100 for name in {*handlers, *(set(tenants) - {None})})
        )
    except TypeError, ValueError:
        return None
    return list(map(WorkItem._make, rows)) if usual else None


def _work(row: Sequence[Any]) -> WorkItem:
    try:
        job_id, tick, dispatch, handler, tenant = row
        datetime.fromisoformat(tick)
        if _ID.fullmatch(job_id) and _TICK.fullmatch(tick) and type(dispatch) is int and 0 < dispatch < 1 << 63:
            handler = handler[:100] if isinstance(handler, str) else ""
            return WorkItem(job_id, tick, dispatch, handler, tenant[:100] if isinstance(tenant, str) else None)
    except TypeError, ValueError:
        pass
    raise UsageError(f"work message with a missing or invalid field: {row!r:.300}")
