"""The metrics of a node: daily counters, and histograms of lags. Each heartbeat stores them.

`rota status` adds up the metrics of all nodes, so it never has to count ended runs. Each histogram has two windows of
five minutes that rotate, so percentiles cover the last five to ten minutes. The console draws the last hour, minute by
minute.
"""

import logging
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from itertools import compress
from typing import Any, get_args

from rota.sched import watchdog
from rota.sched.base.stalls import CONNECTION_LIMIT, STALLS, Stalls
from rota.sched.model.metrics import COUNTERS, HOUR, Lag, Refusal, bucket
from rota.sched.model.states import OUTCOMES
from rota.sched.node.trends import Trends
lazy from rota.sched.model.attempts import Begun

log = logging.getLogger(__name__)

WINDOW = 300.0
LONGEST_CAUSE = 600


class Stats:
    """Collects metrics. Thread-safe. Counters restart each day (UTC), by the store's clock."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._day: str | None = None
        self._counters: dict[str, Counter[str]] = {name: Counter() for name in COUNTERS}
        self._highest = 0
        self._stored: Mapping[str, Any] = {}
        self._values: dict[str, Any] = {}
        self._turned = time.monotonic()
        self._lags: dict[str, Counter[int]] = {lag: Counter() for lag in get_args(Lag)}
        self._older, self._newer = deepcopy(self._lags), deepcopy(self._lags)
        """The histograms as they were at the start of each window."""
        self._forgotten: dict[str, Counter[str]] = {name: Counter() for name in COUNTERS}
        """The counts of earlier days and earlier memberships. `to_json` subtracts them from the counters."""
        self.blocked = 0.0
        """The time for which the event loop has been blocked, in seconds. The heartbeat sets this."""
        self._minutes: defaultdict[int, list[float]] = defaultdict(lambda: [0, 0, 0.0])
        """For each minute (Unix time / 60): ended runs, dead runs, and the longest delay of a start in seconds."""
        self.run_seconds: dict[str, float] = {}
        """The mean length of recent runs, by queue. Schedulers use it to choose how many runs to put in one message."""
        self.trends = Trends()
        """The metrics of each handler and queue. Only workers record them."""
        self.stalls = Stalls()
        """The calls of the store that keep failing."""

    def ended(self, outcome: str, n: int = 1) -> None:
        """Counts attempts by outcome, including those whose run continues (retry, snooze, release)."""
        self._count("ended", outcome, n)
        if outcome in OUTCOMES and n:
            with self._lock:
                minute = self._minutes[int(time.time() // 60)]
                minute[0] += n
                minute[1] += n * (outcome == "dead")

    def begun(self, runs: Sequence[Begun], queues: Sequence[str]) -> None:
        """Records how late a batch of runs have started. `queues` has the queue of each run."""
        # Count only first attempts that started directly. The delays of other runs include the wait for a retry, for
        # the end of a snooze, or for a limit.
        first = [run.attempt == 1 and not (run.returned or run.losses or run.limited) for run in runs]
        runs = list(compress(runs, first))
        delays = [run.schedule_lag + run.queue_lag for run in runs]
        self.observe("schedule", [run.schedule_lag for run in runs])
        self.observe("queue", [run.queue_lag for run in runs])
        self.observe("start", delays)
        self.started(delays)
        self.trends.started(list(compress(queues, first)), delays)

    def started(self, delays: Iterable[float]) -> None:
        """Records how long after their due time runs have started, in seconds."""
        if longest := max(delays, default=0.0):
            with self._lock:
                minute = self._minutes[int(time.time() // 60)]
                minute[2] = max(minute[2], longest)

    def superseded(self, what: Refusal) -> None:
        """Counts a rejected write: another attempt has taken over the run, or this node was declared dead."""
        self._count("superseded", what, 1)

    def republished(self, outcome: str) -> None:
        """Counts a publish that was not confirmed and has to be repeated."""
        self._count("republished", outcome, 1)

    def _count(self, counter: str, kind: str, n: int) -> None:
        with self._lock:
            self._counters[counter][kind] += n

    def seen(self, numbers: Iterable[int]) -> bool:
        """Records the numbers that the store has just given to messages. Returns False if one is below an earlier one.

        Dispatch numbers only rise, so False suggests that the store was restored from a backup.
        """
        numbers = list(numbers)
        with self._lock:
            rising = min(numbers, default=self._highest) >= self._highest
            self._highest = max(self._highest, *numbers, 0)
        return rising

    def stored(self, figures: Mapping[str, Any], day: str) -> None:
        """Records that the store has saved these figures. `day` is the store's current day."""
        with self._lock:
            self._stored = figures
            if self._day not in {None, day}:
                self._forget_stored()
            self._day = day

    def rejoin(self) -> None:
        """Resets the counters after the process has joined under a new node id. The old id's row keeps its counts."""
        self.trends.rejoin()
        with self._lock:
            self._minutes.clear()
            self.run_seconds.clear()
            self._forget_stored()

    def _forget_stored(self) -> None:
        for name, forgotten in self._forgotten.items():
            forgotten.update(self._stored.get(name, {}))
        self._stored = {}

    def observe(self, lag: Lag, seconds: Iterable[float]) -> None:
        buckets = list(map(bucket, seconds))
        with self._lock:
            self._lags[lag].update(buckets)

    def set(self, name: str, value: Any) -> None:
        """Sets a gauge to its current value."""
        with self._lock:
            self._values[name] = value

    def report(self, causes: Mapping[str, str], **others: object) -> None:
        """Sets the node's current problems, and logs new stalls (operations that keep failing).

        causes: problem codes with their causes. The problems of `stalls` and of the watchdog are added.
        others: further problem codes, each with whether the problem is present.
        """
        causes = {**causes, **self.stalls.current(), **watchdog.problems()}
        with self._lock:
            known = self._values.get("causes", {})
            self._values["degraded"] = [*causes, *(name for name, present in others.items() if present)]
            self._values["causes"] = {code: cause[:LONGEST_CAUSE] for code, cause in causes.items() if cause}
        for code in (*STALLS, CONNECTION_LIMIT):
            if causes.get(code) and code not in known:
                log.warning("stalled (%s): %s", code, causes[code])

    def totals(self) -> tuple[dict[str, Counter[str]], dict[str, Counter[int]]]:
        """Returns all counters and histograms since the start of the process. These totals are never reset."""
        with self._lock:
            return deepcopy(self._counters), deepcopy(self._lags)

    def to_json(self) -> dict[str, Any]:
        """Returns all metrics, for the node's row."""
        with self._lock:
            if time.monotonic() - self._turned > WINDOW:
                self._turned = time.monotonic()
                self._older, self._newer = self._newer, deepcopy(self._lags)
            recent = {name: counts - self._older[name] for name, counts in self._lags.items()}
            lag = {name: {str(number): n for number, n in counts.items()} for name, counts in recent.items()}
            counters = {name: dict(counter - self._forgotten[name]) for name, counter in self._counters.items()}
            day = {} if self._day is None else {"day": self._day}
            for minute in [each for each in self._minutes if each <= time.time() // 60 - HOUR]:
                del self._minutes[minute]
            minutes = {
                str(minute): [ended, dead, round(late, 3)] for minute, (ended, dead, late) in self._minutes.items()
            }
            return {**day, **counters, "lag": lag, "minutes": minutes, "highest": self._highest, **self._values}


def average(means: dict[str, float], queue: str, value: float) -> None:
    """Adds a value to the exponential moving average of a queue, which covers about the last 50 values."""
    means[queue] = 0.98 * means.get(queue, value) + 0.02 * value
