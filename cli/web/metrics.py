"""The metrics of the whole system, which `rota web` serves for Prometheus.

Schedulers and workers serve their own (`rota.sched.node.health_server`).
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.exposition import choose_encoder
from rota.sched.base.durations import seconds_between
from rota.sched.model.states import STATES
lazy from rota.sched.store.status import StatusView

NAMES = 100
"""At most this many queues and limits get metrics of their own: those with the most waiting messages or runs."""


@dataclass(eq=False)
class Collector:
    """Turns the status into metrics."""

    view: StatusView

    def collect(self) -> Iterator[GaugeMetricFamily]:
        view = self.view
        jobs = {each: view.jobs[each] for each in ("scheduled", "due", "paused")}
        kinds = [node["kind"] for node in view.members if node["state"] == "live"]
        nodes = {kind: kinds.count(kind) for kind in ("scheduler", "worker")}
        overdue = reversed(view.overdue)  # of the tenants that share a name, the longest delay counts
        late = {each["name"] or each["job_id"]: seconds_between(each["overdue_at"], view.now) for each in overdue}
        queues = sorted(view.queues, key=lambda queue: queue["backlog"], reverse=True)[:NAMES]
        # Autoscalers read this metric, and no further worker would start a held run.
        queues = [queue | {"backlog": queue["backlog"] - queue["held"]} for queue in queues]
        limits = sorted(view.limits, key=lambda limit: limit["held"], reverse=True)[:NAMES]
        held = {limit["name"]: limit["held"] for limit in limits}
        yield _gauges("rota_jobs", "Jobs that have not ended", "state", jobs)
        yield _gauges("rota_runs", "Live runs", "state", dict.fromkeys(STATES, 0) | view.runs)
        yield GaugeMetricFamily("rota_dead_runs", "Dead runs", view.dead)
        yield GaugeMetricFamily("rota_parked_messages", "Messages that Rota could not use", view.parked)
        yield GaugeMetricFamily("rota_oldest_due_seconds", "Delay of the oldest due job", view.lag["oldest_due_s"])
        yield _gauges("rota_degraded", "Problems (see rota status)", "problem", dict.fromkeys(view.degraded, 1))
        yield _gauges("rota_members", "Live schedulers and workers", "kind", nodes)
        yield _gauges("rota_schedule_overdue_seconds", "Time since a schedule became overdue", "schedule", late)
        late_runs = Counter(each["handler"] for each in view.late if not each["ended"])
        yield _gauges("rota_late_runs", "Late runs that have not ended, or are dead", "handler", late_runs)
        recent = Counter(each["handler"] for each in view.late if each["ended"])
        yield _gauges("rota_late_runs_ended", "Late runs of the last hour that have ended", "handler", recent)
        for name, text in (
            ("backlog", "Jobs that are due and wait for a worker"),
            ("held", "Runs of a queue that a limit or a pause holds"),
            ("ready", "Messages in the broker. One can have many jobs"),
            ("paused", "Whether a queue is paused"),
            ("consumers", "Workers of a queue"),
            ("dead", "Dead runs of a queue"),
        ):
            known = [queue for queue in queues if name != "consumers" or queue[name] is not None]
            yield _gauges(f"rota_queue_{name}", text, "queue", {each["name"]: int(each[name] or 0) for each in known})
        yield _gauges("rota_limit_held", "Runs that wait for a limit", "limit", held)
        blocked = view.blocked_keys
        yield GaugeMetricFamily("rota_order_keys_blocked", "Order keys that a dead job blocks", blocked["count"])
        behind = {each["order_key"]: each["behind"] for each in blocked["longest"]}
        yield _gauges("rota_order_key_waiting", "Jobs behind the dead job of an order key", "order_key", behind)
        text = "Time for which the first job of an order key has been stuck"
        stuck = GaugeMetricFamily("rota_order_key_stuck_seconds", text, labels=["order_key", "why"])
        for each in view.stuck_keys:
            stuck.add_metric([each["order_key"], each["why"]], each["stuck_s"])
        yield stuck


def _gauges(name: str, text: str, label: str, values: Mapping[str, float]) -> GaugeMetricFamily:
    family = GaugeMetricFamily(name, text, labels=[label])
    for value, number in values.items():
        family.add_metric([value], number)
    return family


def exposition(view: StatusView, accept: str) -> tuple[bytes, str]:
    """Returns the metrics and their content type, in the format that Prometheus accepts."""
    registry = CollectorRegistry()
    registry.register(Collector(view))
    encode, kind = choose_encoder(accept)
    return encode(registry), kind
