"""Defines the metrics that nodes report, and aggregates them. Pure."""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from functools import partial
from typing import Any, Literal, get_args

from rota.sched.model.states import OUTCOMES

Lag = Literal["schedule", "queue", "start", "run"]
"""The measured intervals of a run.

schedule: from its due time until a scheduler claims it.
queue: from the claim until a worker begins it.
start: from its due time until a worker begins it.
run: the duration of the handler.
"""

Refusal = Literal["claim", "begin", "finish", "retry", "transaction", "heartbeat"]
"""The writes that the store rejects if the node was declared dead, or if another attempt has taken over the run."""

COUNTERS: dict[str, tuple[str, ...]] = {
    "ended": (*OUTCOMES, "retry", "snooze", "release"),
    "superseded": get_args(Refusal),
    "republished": ("returned", "nacked", "unknown"),
}
"""The daily counters, each with its kinds.

ended: attempts, by outcome.
superseded: rejected writes, by kind.
republished: repeated publishes, by reason.
"""

HOUR = 60
"""The number of recent minutes for which nodes report separate counts."""

_FIRST, _GROWTH = 0.0005, math.log(1.2)
"""The upper limit of a histogram's first bucket in seconds, and the logarithm of the factor between two buckets."""


def upper(number: int) -> float:
    """Returns the upper limit of a bucket, in seconds."""
    return _FIRST * math.exp(_GROWTH * number)


bucket = partial(bisect_left, [upper(number) for number in range(200)])
"""Returns the number of the bucket for a time in seconds. It has to be fast: workers call it four times for each run.

The last bucket is larger than any span between two dates.
"""


def run_seconds(nodes: Iterable[Mapping[str, Any]], queue: str) -> float | None:
    """Returns the mean length of a queue's recent runs, in seconds. None if no node reports any."""
    found = [each["run_s"][queue] for each in nodes if queue in each.get("run_s", ())]
    return round(sum(found) / len(found), 6) if found else None


def totals(nodes: Iterable[Mapping[str, Any]], counter: str) -> dict[str, int]:
    """Sums a counter over several nodes, by kind."""
    counted: Counter[str] = Counter()
    for each in nodes:
        counted.update(each.get(counter, {}))
    return {kind: counted[kind] for kind in COUNTERS[counter]}


def last_hour(nodes: Iterable[Mapping[str, Any]], now: datetime) -> list[dict[str, Any]]:
    """Sums the nodes' counts for each minute of the last hour. The oldest comes first, and the last is not over yet.

    Each minute has the numbers of `ended` and of `dead` runs, and the longest delay of a start as `late_s`.
    """
    minute, found = int(now.timestamp() // 60), [each.get("minutes", {}) for each in nodes]
    hour = []
    for number in range(minute - HOUR + 1, minute + 1):
        rows = [each[str(number)] for each in found if str(number) in each]
        ended, dead, late = ([row[n] for row in rows] for n in range(3))
        at = datetime.fromtimestamp(number * 60, UTC).strftime("%Y-%m-%dT%H:%MZ")
        hour.append({"minute": at, "ended": sum(ended), "dead": sum(dead), "late_s": max(late, default=0.0)})
    return hour


def percentiles(nodes: Iterable[Mapping[str, Any]], lag: Lag) -> dict[str, float | None]:
    """Returns the p50 and p99 of a lag over several nodes, in seconds. None if there is no data."""
    histogram: Counter[int] = Counter()
    for each in nodes:
        histogram.update({int(number): n for number, n in each.get("lag", {}).get(lag, {}).items()})
    return {"p50": quantile(histogram, 0.5), "p99": quantile(histogram, 0.99)}


def quantile(histogram: Counter[int], share: float) -> float | None:
    """Returns a quantile of a histogram, in seconds. `share` is 0.5 for the median. None if the histogram is empty."""
    seen, wanted = 0, share * histogram.total()
    for number in sorted(histogram):
        seen += histogram[number]
        if seen >= wanted:
            return round(upper(number), 6)
    return None
