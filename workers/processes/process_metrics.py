"""Adds up the metrics of all processes of a worker, so that one port can serve them.

The processes form a tree: the parent, its worker processes, and their processes for isolated handlers. Each has a
`ProcessMetrics`, and a pipe to the process above. A scrape sends a request down the tree. Each process answers with its own metrics
plus those of its children. If a child does not answer in time, its last report counts.

Counters, histograms and summaries are added up, and keep the counts of processes that have ended. Other values, such as gauges,
have no meaningful sum. They get the label `pid`, and end with their process.

The multiprocess mode of prometheus_client needs a writable folder that grows with each process, and ignores custom collectors.
"""

import json
import logging
import multiprocessing as mp
import operator
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
lazy from multiprocessing.connection import Connection

from rota.sched.node import health_server
lazy from prometheus_client import REGISTRY, Metric
lazy from rota.sched.node.stats import Stats

log = logging.getLogger("rota.workers.process_metrics")

UNASKED_SECONDS = 5.0
"""Without a scrape, a process reports after this time. A process that is killed loses the counts since its last report."""
_CUMULATIVE = {"counter", "histogram", "summary"}
_OF_WORKER: dict[str, Callable[[float, float], float]] = {"rota_running": operator.add, "rota_member_degraded": max}
"""The gauges that describe the whole worker, each with the function that combines the values of two processes."""

PlainMetric = tuple[str, str, str, str, list[tuple[str, dict[str, str], float]]]
"""A metric's name, help text, type and unit, and its samples with their names, labels and values."""


def _combined(metrics: Iterable[PlainMetric]) -> list[PlainMetric]:
    """Merges the metrics that have the same name. Leaves out a metric whose name already has another type."""
    heads: dict[str, tuple[str, str, str]] = {}
    values: dict[str, dict[tuple[str, tuple[tuple[str, str], ...]], float]] = {}
    for name, text, kind, unit, samples in metrics:
        if heads.setdefault(name, (text, kind, unit))[1] != kind:
            continue
        found = values.setdefault(name, {})
        add = operator.add if kind in _CUMULATIVE else _OF_WORKER.get(name, max)
        for sample, labels, value in samples:
            key = sample, tuple(sorted(labels.items()))
            combine = min if sample == f"{name}_created" else max if "quantile" in labels else add
            found[key] = combine(found[key], value) if key in found else value
    return [
        (name, *head, [(sample, dict(labels), value) for (sample, labels), value in values[name].items()])
        for name, head in heads.items()
    ]


def _plain_metrics(metrics: Iterable[Any], pid: dict[str, str]) -> Iterator[PlainMetric]:
    """Converts metrics of prometheus_client, and adds the label `pid` to those that cannot be combined."""
    for metric in metrics:
        more = {} if metric.type in _CUMULATIVE or metric.name in _OF_WORKER else pid
        samples = [(each.name, {**more, **each.labels}, float(each.value)) for each in metric.samples]
        yield metric.name, metric.documentation, metric.type, metric.unit, samples


def of_app() -> Iterable[Any]:
    """Returns the metrics in the default registry of prometheus_client."""
    return REGISTRY.collect()


@dataclass(eq=False)
class _Child:
    pipe: Connection
    report: list[PlainMetric] = field(default_factory=list)
    asked: bool = False
    """Whether a request has no answer yet."""


class ProcessMetrics:
    """The metrics of this process and of all processes below it. Thread-safe.

    sources: functions that return this process's own metrics.
    patience: the time that a scrape waits for children, in seconds.
    """

    def __init__(self, *sources: Callable[[], Iterable[Any]], patience: float = 1.0) -> None:
        self._own: dict[Callable[[], Iterable[Any]], list[PlainMetric]] = {source: [] for source in sources}
        self._patience = patience
        self._changed = threading.Condition()
        self._children: set[_Child] = set()
        self._ended: list[PlainMetric] = []
        """The counts of children that have ended."""
        self._collecting = threading.RLock()
        self._failure = ""
        self._pid: dict[str, str] = {}
        self._above: Connection | None = None
        self._cheap_at = 0.0
        self._scheduler: Stats | None = None

    def add_scheduler(self, stats: Stats) -> None:
        """Adds the metrics and the health of a scheduler in this process."""
        with self._collecting:
            self._scheduler, self._own[health_server.Collector(stats, "scheduler").collect] = stats, []

    def health(self) -> dict[str, str]:
        """The problems of that scheduler, as `monitor.health` returns them."""
        return {} if self._scheduler is None else health_server.health(self._scheduler)

    def collect(self) -> Iterator[Any]:
        """Yields the current metrics, as a collector of prometheus_client does."""
        for name, text, kind, unit, samples in self._total(ask=True):
            metric = Metric(name, text, kind, unit)
            for sample in samples:
                metric.add_sample(*sample)
            yield metric

    def _total(self, *, ask: bool) -> list[PlainMetric]:
        with self._collecting:
            for source in self._own:
                self._read(source)
            with self._changed:
                if ask:
                    self._ask()
                parts = [*self._own.values(), self._ended, *(child.report for child in self._children)]
            return _combined(each for part in parts for each in part)

    def _read(self, source: Callable[[], Iterable[Any]]) -> None:
        try:
            self._own[source] = list(_plain_metrics(source(), self._pid))
        except Exception as error:  # a collector of the app may raise anything
            if repr(error) != self._failure:
                self._failure = repr(error)
                log.exception("a metrics collector has failed, so the app's metrics keep their last values")

    # The processes below.

    def add_child(self) -> Connection:
        """Returns the pipe for a new process, which passes it to `report_to`. Close it here after the start of the process."""
        here, there = mp.Pipe()
        child = _Child(here)
        with self._changed:
            self._children.add(child)
        threading.Thread(target=self._listen, args=(child,), name="metrics", daemon=True).start()
        return there

    def _ask(self) -> None:
        """Requests a report from each child that has loaded the app, and waits for the answers."""
        for child in self._children:
            if child.report and not child.asked:  # further requests would fill the pipe of a frozen process
                child.asked = True
                with suppress(OSError):  # `_listen` notices the end
                    child.pipe.send_bytes(b"report")
        self._changed.wait_for(lambda: not any(child.asked for child in self._children), self._patience)

    def _listen(self, child: _Child) -> None:
        with suppress(EOFError, OSError):
            while True:
                answer, report = json.loads(child.pipe.recv_bytes())
                with self._changed:
                    child.report, child.asked = report, child.asked and not answer
                    self._changed.notify_all()
        with self._changed:
            self._ended = _combined([*self._ended, *(each for each in child.report if each[2] in _CUMULATIVE)])
            self._children.remove(child)
            child.pipe.close()
            self._changed.notify_all()

    # The process above.

    def report_to(self, pipe: Connection) -> None:
        """Reports to the process above from now on."""
        self._above, self._pid = pipe, {"pid": str(os.getpid())}
        # The process above notices the end of this one only if no fork and no program keeps the pipe open.
        os.set_inheritable(pipe.fileno(), False)
        os.register_at_fork(after_in_child=pipe.close)
        self.report()
        threading.Thread(target=self._answer, args=(pipe,), name="metrics", daemon=True).start()

    def _answer(self, pipe: Connection) -> None:
        with suppress(EOFError, OSError):
            while True:
                if asked := pipe.poll(UNASKED_SECONDS):
                    pipe.recv_bytes()
                self._send(ask=asked, answer=asked)

    def report(self) -> None:
        """Sends the current metrics to the process above, if there is one. Call this before the process ends."""
        self._send(ask=True, answer=False)

    def report_if_cheap(self) -> None:
        """Reports, unless reports would take more than a twentieth of the time."""
        began = time.monotonic()
        if began >= self._cheap_at:
            self.report()
            self._cheap_at = began + 20 * (time.monotonic() - began)

    def _send(self, *, ask: bool, answer: bool) -> None:
        if self._above is not None:
            with self._collecting, suppress(OSError):  # the lock also keeps an older report from following a newer one
                self._above.send_bytes(json.dumps([answer, self._total(ask=ask)], default=str).encode())
