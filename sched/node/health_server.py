"""Serves the metrics and health of a scheduler or worker over HTTP, in its own thread. Needs the extra `metrics`.

    /metrics   for Prometheus
    /live      fails if the process should be restarted
    /ready     fails while the process cannot work, for example because the store is away; a restart would not help

The thread also answers while the event loop is blocked or the store is away.
"""

import errno
import logging
import socket
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from rota.sched import watchdog
from rota.sched.base import extras
from rota.sched.base.durations import rough_text
from rota.sched.base.errors import UsageError
from rota.sched.base.stalls import SILENT, STALLS
from rota.sched.model.metrics import COUNTERS, upper
from rota.sched.model.trends import DEAD, FAILED
lazy from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
lazy from rota.sched.model.states import NodeKind
lazy from rota.sched.node.stats import Stats

log = logging.getLogger(__name__)

BLOCKED_SECONDS = 20.0
"""The process should be restarted if its event loop has been blocked for this time."""
PORTS = 100
"""The number of consecutive ports to try, so that several processes on a host can share one setting."""
BUCKETS = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 60.0, 300.0, 3600.0)
"""The upper limits of the histograms' buckets, in seconds."""
_COUNTERS = {
    "ended": ("rota_attempts", "Ended attempts, by outcome", "outcome"),
    "superseded": ("rota_superseded_writes", "Writes that the store has rejected", "write"),
}
_HELP = {
    "schedule": "Time from due to claimed by a scheduler",
    "queue": "Time from claimed to begun by a worker",
    "start": "Time from due to begun",
    "run": "Duration of attempts",
}


@dataclass(eq=False)
class Collector:
    """Converts a node's `Stats` to Prometheus metrics.

    To keep the number of series small, there are only five labels: the node's kind, an attempt's outcome, the kind of a
    rejected write, a problem's code, and the handler.
    """

    stats: Stats
    kind: NodeKind
    handlers: Collection[str] = ()

    def collect(self) -> Iterator[Any]:
        figures, counted, lags = self.stats.to_json(), *self.stats.totals()
        for counter, (name, text, label) in _COUNTERS.items():
            events = CounterMetricFamily(name, text, labels=["kind", label])
            # Each series starts at 0, because Prometheus does not count the first sample of a series as an increase.
            for value, number in {**dict.fromkeys(COUNTERS[counter], 0), **counted[counter]}.items():
                events.add_metric([self.kind, value], number)
            yield events
        for name, text in _HELP.items():
            family = HistogramMetricFamily(f"rota_{name}_seconds", text, labels=["kind"])
            family.add_metric([self.kind], *_histogram(lags[name]))
            yield family
        running = GaugeMetricFamily("rota_running", "Runs that this process executes", labels=["kind"])
        running.add_metric([self.kind], figures.get("running", 0))
        yield running
        problems = GaugeMetricFamily(
            "rota_member_degraded", "Problems of this process (see rota status)", labels=["kind", "problem"]
        )
        for problem in figures.get("degraded", ()):
            problems.add_metric([self.kind, problem], 1)
        yield problems
        labels = ["handler"]
        durations = HistogramMetricFamily("rota_handler_seconds", "Duration of a handler's attempts", labels=labels)
        failures = CounterMetricFamily("rota_handler_failures", "Failed attempts of a handler", labels=labels)
        deaths = CounterMetricFamily("rota_handler_deaths", "Failed attempts that left a dead run", labels=labels)
        for handler, counts in ({name: Counter[int]() for name in self.handlers} | self.stats.trends.totals()).items():
            failures.add_metric([handler], counts.pop(FAILED, 0))
            deaths.add_metric([handler], counts.pop(DEAD, 0))
            durations.add_metric([handler], *_histogram(counts))
        yield from (family for family in (durations, failures, deaths) if family.samples)


def _histogram(counts: dict[int, int]) -> tuple[list[tuple[str, float]], float]:
    """The cumulative buckets, and the estimated sum in seconds."""
    buckets = [
        (f"{limit:g}", float(sum(n for number, n in counts.items() if upper(number) <= 1.1 * limit)))
        for limit in BUCKETS
    ]
    total = sum(counts.values())
    return [*buckets, ("+Inf", float(total))], sum(upper(number) / 1.1 * n for number, n in counts.items())


def health(stats: Stats) -> dict[str, str]:
    """Returns the reason for each health endpoint (`/live`, `/ready`) that currently fails. Empty if all is well."""
    found = {}
    if stats.blocked >= BLOCKED_SECONDS:
        found["/live"] = f"the event loop has been blocked for {rough_text(stats.blocked)}: restart this process"
    stored = stats.to_json().get("degraded", ["lease"])
    problems = [each for each in stored if each in {"lease", "broker", "foreign_vhost", *STALLS}]
    # Ask the watchdog directly, because a silent connection may block the heartbeat that would update `stats`.
    if problems := problems + [SILENT] * (SILENT in watchdog.problems()):
        found["/ready"] = f"not ready: {', '.join(problems)} (see rota status)"
    return found


def open_port(address: str, collector: Any, problems: Callable[[], Mapping[str, str]]) -> ThreadingHTTPServer:
    """Serves metrics and health at HOST:PORT, or at the next free port. Raises UsageError if that is not possible.

    collector: a collector of prometheus_client. With None, the port has no metrics.
    problems: returns the current problems, as `health` does.
    """
    try:
        from prometheus_client import CollectorRegistry  # noqa: PLC0415 - an extra
        from prometheus_client.exposition import choose_encoder  # noqa: PLC0415
    except ModuleNotFoundError as error:
        raise extras.missing("ROTA_METRICS", "metrics") from error
    registry = CollectorRegistry()
    if collector is not None:
        registry.register(collector)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            status, kind, body = 200, "text/plain; charset=utf-8", b"ok\n"
            if path == "/metrics":
                encode, kind = choose_encoder(self.headers.get("Accept", ""))
                body = encode(registry)
            elif path not in {"/live", "/ready"}:
                status, body = 404, b"use /metrics, /live or /ready\n"
            elif why := problems().get(path):
                status, body = 503, f"{why}\n".encode()
            self.send_response(status)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - as in the base class
            """Logs nothing."""

    server = _listen(address, Handler)
    what = "health is also" if collector is None else "metrics and health are"
    log.info("%s at http://%s:%s/", what, *server.server_address[:2])
    threading.Thread(target=server.serve_forever, name="metrics", daemon=True).start()
    return server


def close_port(server: ThreadingHTTPServer) -> None:
    """Stops a server of `open_port`, and frees its port."""
    with suppress(OSError):  # on Linux, this wakes the server's thread, which otherwise stops after up to half a second
        server.socket.shutdown(socket.SHUT_RDWR)
    server.shutdown()
    server.server_close()


def host_and_port(address: str, variable: str = "ROTA_METRICS", lowest: int = 1) -> tuple[str, int]:
    """Splits an address to listen on. Raises UsageError if it is invalid."""
    host, _, port = address.rpartition(":")
    if not port.isdecimal() or not lowest <= int(port) < 65_536:
        raise UsageError(f"{variable} is {address!r}: give HOST:PORT, such as 127.0.0.1:9464")
    return host.strip("[]") or "127.0.0.1", int(port)


def _listen(address: str, handler: type[BaseHTTPRequestHandler]) -> ThreadingHTTPServer:
    """Listens at the address, or at one of the following ports if the port is in use."""
    host, port = host_and_port(address)

    class Server(ThreadingHTTPServer):
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET

    problem = "all ports are in use"
    for number in range(port, min(65_536, port + PORTS)):
        try:
            return Server((host, number), handler)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                problem = str(error)
                break
    raise UsageError(f"cannot serve metrics at {address}: {problem}")
