"""Reads the rows that only earlier versions have written. 0.6 has stored a timer with its length, but without a key."""

import json
import math
from collections.abc import Iterable, Mapping
from typing import Any

lazy from rota.sched.model.steps import Step
lazy from rota.workers.concurrency.run_queue import Timer


def keys_of(row: Step) -> list[str]:
    """The keys of the timers in a row. One of 0.6 has the row's name, unless it has raced with nothing, or stands for a thread."""
    fields = json.loads(str(row.result))
    if not isinstance(fields, dict) or fields.get("alone"):
        return []
    return list(fields.get("fired", [row.step_name]))


def timer_of(row: Step, timers: Iterable[Timer]) -> Timer | None:
    """The pending timer for a row of 0.6. Timers of one length ring in the order in which they were set."""
    if "kind" not in (fields := json.loads(str(row.result))):
        return None
    alike = (
        each for each in timers if math.isclose(each.seconds, fields.get("length", 0), rel_tol=0.05, abs_tol=0.002)
    )
    return next(alike, None)


def left_out(note: Mapping[str, Any]) -> list[str]:
    """The rows past which a resume of 0.7.0 has gone. Those of a note with `redrives` have stopped the run instead."""
    return [] if "redrives" in note else list(note.get("excused", ()))
