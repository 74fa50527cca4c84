"""The figures of handlers and the delays of queues, from a worker's counts to their sum."""

import json
import random

import pytest
from rota.cli.render.trends import of_handler
from rota.sched.base.ids import name_of_path
from rota.sched.model.trends import DELAY_BYTES, HANDLER_BYTES, OTHERS, handler_figures, queue_delays
from rota.sched.node.health_server import Collector
from rota.sched.node.stats import Stats
from rota.sched.node.trends import Trends

NOW = 30_000_017
"""A minute of Unix time."""


class Worker:
    def __init__(self):
        self.minute = NOW
        self.trends = Trends(lambda: 60 * self.minute)

    def ran(self, ago, handler, seconds, times=10, failed=0):
        self.minute = NOW - ago
        self.trends.ran([handler] * times, [seconds] * times)
        for _ in range(failed):
            self.trends.failed(handler, dead=False)
        return self

    def report(self):
        return {"app": "shop", **self.trends.packed(final=True)}


def figures(*workers):
    return {row["handler"]: row for row in handler_figures([each.report() for each in workers], [], NOW)}


def test_screens_find_the_figures_of_a_celery_or_django_task_by_its_own_name():
    handlers = {"shop.tasks.send": "shop-tasks-send", "shop.tasks.zażółć": name_of_path("shop.tasks.zażółć")}
    rows = list(figures(*(Worker().ran(9, handler, 0.1) for handler in handlers.values())).values())
    for task, handler in handlers.items():
        assert [row["handler"] for row in of_handler(rows, task)] == [handler]


def test_what_changed_after_a_deploy_comes_first():
    old, new = Worker(), Worker()
    for handler in ("busy", "slow", "broken", "flaky"):
        old.ran(300, handler, 0.1, 100, failed=20 * (handler == "flaky"))
    new.ran(9, "busy", 0.11, 600, failed=1).ran(9, "slow", 2).ran(9, "broken", 0.1, failed=4)
    found = figures(old, new.ran(9, "flaky", 0.1, 20, failed=5))
    changes = [(name, row["changes"]) for name, row in found.items()]
    assert changes == [("broken", ["failing"]), ("slow", ["slower"]), ("flaky", []), ("busy", [])]
    slow = found["slow"]
    assert (slow["hour"]["attempts"], slow["before"]["attempts"], slow["day"]["attempts"]) == (10, 100, 110)
    assert 0.1 <= slow["day"]["p50_s"] <= 0.12
    assert 2 <= slow["day"]["p95_s"] == slow["hour"]["p50_s"] <= 2.4
    assert [each["attempts"] for each in slow["hours"][-6:]] == [100, 0, 0, 0, 0, 10]
    assert found["busy"]["hour"]["per_minute"] == 10


def test_counts_leave_the_hour_and_the_day_whether_their_worker_lives_or_not():
    living, ended = Worker(), []
    for ago in (1600, 1300, 70, 50, 0):
        living.ran(ago, "mail", 1).report()
        ended.append(Worker().ran(ago, "mail", 1))
    for row in (figures(living)["mail"], figures(*ended)["mail"]):
        assert (row["hour"]["attempts"], row["day"]["attempts"]) == (20, 40)


@pytest.mark.tier("rest")
@pytest.mark.parametrize(("handlers", "folded"), [(100, False), (1500, True)])
def test_a_row_is_bounded_and_loses_no_attempt(handlers, folded):
    worker, chance = Worker(), random.Random(0)
    names = [f"handler_{chance.getrandbits(40):x}" for _ in range(handlers)] * (3000 // handlers)
    moments = [*range(1320, 60, -120), *range(50, -1, -10)]
    for ago in moments:
        worker.minute = NOW - ago
        worker.trends.ran(names, [chance.lognormvariate(0, 1) for _ in names])
        worker.trends.started(names[:500], [chance.random() for _ in names[:500]])
    worker.ran(0, "rare", 1, 1, failed=1)
    assert len(json.dumps(worker.report())) < HANDLER_BYTES + DELAY_BYTES + 100
    found = figures(worker)
    assert sum(row["day"]["attempts"] for row in found.values()) == 3000 * len(moments) + 1
    assert sum(row["hour"]["attempts"] for row in found.values()) == 3000 * 6 + 1
    assert (OTHERS in found, found["rare"]["hour"]["failed"]) == (folded, 1)


def test_each_minute_has_the_longest_delay_of_all_workers():
    one, other = Worker(), Worker()
    for worker, ago, delays in (
        (one, 60, [9, 9, 9]),
        (one, 2, [3, 1, 0]),
        (other, 2, [2, 0, 0]),
        (other, -1, [1, 0, 5]),
    ):
        worker.minute = NOW - ago
        worker.trends.started(["mail", "mail", "sms"], delays)
    found = queue_delays([one.report(), other.report(), {}], NOW)
    assert found == {"mail": [*[None] * 57, 3, None, 1], "sms": [*[None] * 57, 0, None, 5]}


def test_a_new_membership_starts_over_but_the_metrics_go_on():
    stats = Stats()
    stats.trends.ran(["mail", "mail"], [0.2, 3])
    stats.trends.failed("mail", dead=True)
    assert stats.trends.packed()
    stats.rejoin()
    assert stats.trends.packed(final=True) == {}
    families = Collector(stats, "worker", ["idle", "mail"]).collect()
    found = {(each.name, *each.labels.values()): each.value for family in families for each in family.samples}
    assert found["rota_handler_seconds_count", "mail"] == 2
    assert found["rota_handler_seconds_bucket", "mail", "1"] == 1
    assert [found[f"rota_handler_{name}_total", "mail"] for name in ("failures", "deaths")] == [1, 1]
    assert found["rota_handler_failures_total", "idle"] == 0
