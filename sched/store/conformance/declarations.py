"""Limits that workers declare for their handlers, while a deploy replaces the workers.

A limit applies while a worker declares it. If a limit changes, the store rewrites the gates of the held runs, PORTION
runs at a time.
"""

import json
from collections import Counter
from itertools import permutations
from typing import Any

import pytest
from rota.sched.base.errors import Refused
from rota.sched.model.attempts import Begun, End
from rota.sched.model.edits import Pause, Resume
from rota.sched.model.limits import Breaker, Each, Limit, LimitChange, PauseLimit, SetLimit, UnsetLimit
from rota.sched.model.names import HandlerRow
from rota.sched.store.common.limits import renew_gates
lazy from rota.sched.store.conformance.testbed import Cluster


def _row(limit: Limit | None, app: str = "app", queue: str = "mail", handler: str = "send") -> HandlerRow:
    return HandlerRow(handler, app, queue, {}, {"limit": {"name": limit.name, **limit.rules()}} if limit else {})


class _Deploys:
    """A scheduler, and workers that come and go."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.store, self.scheduler = cluster, cluster.store, cluster.join()

    def start(self, limit: Limit | None, **where: str) -> int:
        """Starts a worker. It declares its handler twice: before it has joined and has an id, and afterwards."""
        self.declare(None, limit, **where)
        worker = self.cluster.join("worker")
        self.declare(worker, limit, **where)
        return worker

    def declare(self, worker: int | None, limit: Limit | None, **where: str) -> None:
        row = _row(limit, **where)
        self.cluster.run(self.store.declare(worker, [row], [row.queue]))

    def stop(self, worker: int) -> None:
        self.cluster.run(self.cluster.store.leave(worker))

    def change(self, change: LimitChange) -> None:
        self.cluster.run(self.cluster.store.limits(change))

    def rules(self) -> dict[str, str]:
        return {row["name"]: row["rules"] for row in self.cluster.run(self.cluster.store.limits())}

    def submit(self, *keys: int, **job: Any) -> list[str]:
        jobs = [self.cluster.job(args=f'{{"n":{key},"m":0}}', **job) for key in keys]
        for each in jobs:
            self.cluster.submit(each)
        return [each.id for each in jobs]

    def begin(self, worker: int) -> list[Begun]:
        dispatches = self.cluster.claim(self.scheduler)
        return self.cluster.begin(worker, *dispatches) if dispatches else []

    def gates(self) -> Counter[str]:
        """The gates of the held runs."""
        held = [row for row in self.cluster.find("run", limit=None) if row["state"] == "held"]
        return Counter(" ".join(f"{name}={key}" for name, key in row["limits"][1:]) for row in held)


@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_the_stricter_numbers_count_in_any_order_of_workers(cluster: Cluster, order: tuple[int, ...]) -> None:
    fleet, versions = _Deploys(cluster), [None, Limit("bank", running=2, rate=9), Limit("bank", running=5, rate=3)]
    workers = {n: fleet.start(versions[n]) for n in order}
    for n in order:
        fleet.declare(workers[n], versions[n])
        assert fleet.rules() == {"bank": "2 running, 3/s"}
    fleet.stop(workers[1])
    assert fleet.rules() == {"bank": "5 running, 3/s"}
    fleet.stop(workers[2])
    assert fleet.rules() == {}


def test_a_limit_goes_when_its_last_worker_is_declared_dead(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    first, second, new = fleet.start(Limit("bank", running=1)), fleet.start(Limit("bank", running=1)), fleet.start(None)
    fleet.submit(1, 2, 3)
    cluster.lose(fleet.scheduler, first)
    assert len(fleet.begin(new)) == 1
    cluster.lose(fleet.scheduler, second)
    assert len(fleet.begin(new)) == 2
    assert fleet.rules() == {}


def test_without_workers_the_last_declaration_stays(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    for worker in [fleet.start(Limit("bank", running=n)) for n in (1, 2)]:
        fleet.stop(worker)
    cluster.testbed.pass_time(86_400)
    cluster.recover(fleet.scheduler)
    fleet.submit(1, 2, 3)
    assert (len(cluster.claim(fleet.scheduler)), fleet.rules()) == (2, {"bank": "2 running"})
    fleet.declare(None, Limit("bank", running=3))
    assert fleet.rules() == {"bank": "3 running"}


def test_a_handler_that_left_the_code_does_not_keep_old_numbers(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    old, _ = fleet.start(Limit("bank", running=1), handler="gone"), fleet.start(Limit("bank", running=9))
    assert fleet.rules() == {"bank": "1 running"}
    fleet.stop(old)
    assert fleet.rules() == {"bank": "9 running"}


def test_a_worker_that_announces_without_its_id_counts_while_it_lives(cluster: Cluster) -> None:
    fleet, old = _Deploys(cluster), cluster.join("worker")
    cluster.run(cluster.store.announce([_row(Limit("bank", running=1))], ["mail"]))
    fleet.start(Limit("bank", running=5))
    assert fleet.rules() == {"bank": "1 running"}
    fleet.stop(old)
    assert fleet.rules() == {"bank": "5 running"}
    cluster.run(cluster.store.announce([_row(None)], ["mail"]))
    assert fleet.rules() == {"bank": "5 running"}
    assert cluster.run(cluster.store.handlers(["send"]))["send"].options == {}


def test_a_breaker_and_the_numbers_of_each_key_survive_a_version_without_them(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    fleet.start(Limit("bank", key="n", each=Each(running=2), breaker=Breaker(on=(OSError,), pause="1m")))
    fleet.start(Limit("bank", key="n", each=Each(running=3), breaker=Breaker(on=(OSError,), pause="5s")))
    fleet.start(Limit("bank", running=9))
    assert fleet.rules() == {"bank": "9 running, by n (each 2 running), breaker pauses for 1m"}


@pytest.mark.parametrize("crm_first", [True, False])
def test_a_limit_leaves_the_namesake_of_another_app_alone(cluster: Cluster, *, crm_first: bool) -> None:
    fleet = _Deploys(cluster)
    apps = [(Limit("bank", running=1), "app", "mail"), (None, "crm", "crm")]
    worker, _ = (fleet.start(limit, app=app, queue=queue) for limit, app, queue in apps[:: -1 if crm_first else 1])
    fleet.submit(1, 2, 3)
    others = fleet.submit(1, 2, 3, queue="crm")
    assert Counter(run.key.job_id in others for run in fleet.begin(worker)) == {True: 3, False: 1}


def test_apps_that_name_the_same_limit_share_it(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    fleet.start(Limit("bank", running=3))
    worker = fleet.start(Limit("bank", running=4), app="crm", queue="crm")
    fleet.submit(1, 2, 3)
    fleet.submit(1, 2, 3, queue="crm")
    assert len(fleet.begin(worker)) == 3


def test_a_renamed_app_takes_over_its_queue(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    old = fleet.start(Limit("bank", running=1))
    fleet.submit(1, 2, 3)
    assert len(fleet.begin(old)) == 1
    with pytest.raises(Refused, match="first stop the workers of app app"):
        fleet.start(None, app="renamed")
    fleet.stop(old)
    fleet.submit(4)
    assert len(fleet.begin(fleet.start(None, app="renamed"))) == 3


def test_old_and_new_runs_fare_alike_in_the_rename_of_a_paused_limit(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    old = fleet.start(Limit("bank", running=5))
    fleet.change(PauseLimit("bank", None, "me"))
    fleet.submit(1)
    assert fleet.begin(old) == []
    new = fleet.start(Limit("bank-eu", running=5))
    fleet.submit(2)
    assert (fleet.begin(new), fleet.gates()) == ([], {"bank= bank-eu=": 2})
    fleet.stop(old)
    assert len(fleet.begin(new)) == 2
    assert fleet.rules() == {"bank": "no handler has this limit", "bank-eu": "5 running"}


def test_a_new_key_counts_at_once_for_held_and_running_runs(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    old = fleet.start(Limit("bank", key="m", each=Each(running=1)))
    fleet.submit(1, 1, 2, 3)
    assert [json.loads(run.args)["n"] for run in fleet.begin(old)] == [1]
    new = fleet.start(Limit("bank", key="n", each=Each(running=1)))
    assert fleet.begin(new) == [], "all have the same old key"
    fleet.stop(old)
    assert sorted(json.loads(run.args)["n"] for run in fleet.begin(new)) == [2, 3]


def test_stricter_numbers_take_back_published_runs(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    fleet.start(Limit("bank", running=3))
    fleet.submit(1, 2, 3)
    published = cluster.claim(fleet.scheduler)
    worker = fleet.start(Limit("bank", running=2))
    assert cluster.begin(worker, *published) == []
    fleet.change(SetLimit("bank", running=3))
    published = cluster.claim(fleet.scheduler)
    fleet.change(UnsetLimit("bank"))
    assert (len(published), cluster.begin(worker, *published), len(fleet.begin(worker))) == (3, [], 2)


@pytest.mark.parametrize("portion", [2, 1000])
def test_a_new_limit_costs_held_runs_neither_a_start_nor_their_order(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, portion: int
) -> None:
    monkeypatch.setattr(renew_gates, "PORTION", portion)
    fleet = _Deploys(cluster)
    worker, jobs, started = fleet.start(Limit("bank", rate="1/h")), fleet.submit(*range(7)), []
    for n in range(7):
        (begun,) = fleet.begin(worker)
        assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
        started.append(begun.key.job_id)
        cluster.testbed.pass_time(3600)
        fleet.change(UnsetLimit("queue:mail") if n % 2 else SetLimit("queue:mail", running=1000))
    assert started == jobs


def test_schedulers_renew_the_gates_of_more_runs_than_one_portion(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(renew_gates, "PORTION", 2)
    fleet = _Deploys(cluster)
    old = fleet.start(Limit("bank"))
    fleet.change(PauseLimit("bank", None, "me"))
    fleet.submit(*range(7), tenant="acme")
    assert fleet.begin(old) == []
    fleet.change(SetLimit("tenant:acme", running=9))
    assert fleet.gates() == {"bank=": 5, "bank= tenant:acme=": 2}
    assert (fleet.begin(old), fleet.gates()) == ([], {"bank= tenant:acme=": 7})
    fleet.change(UnsetLimit("tenant:acme"))
    fleet.stop(old)
    assert len(fleet.begin(fleet.start(None))) == 7


def test_a_paused_job_stays_paused_when_its_limit_goes(cluster: Cluster) -> None:
    fleet = _Deploys(cluster)
    old = fleet.start(Limit("bank", running=1))
    _, paused = fleet.submit(1, 2)
    assert len(fleet.begin(old)) == 1
    cluster.change(paused, Pause("me"))
    new = fleet.start(None)
    fleet.stop(old)
    assert fleet.begin(new) == []
    cluster.change(paused, Resume("me"))
    assert [run.key.job_id for run in fleet.begin(new)] == [paused]


def test_each_handler_of_a_limit_has_its_own_name_and_default_for_the_key(cluster: Cluster) -> None:
    limit = {"name": "bank", "each": {"running": 1}}
    rows = [
        HandlerRow("send", "app", "mail", {}, {"limit": {**limit, "key": "n", "default": "7"}}),
        HandlerRow("refund", "app", "mail", {}, {"limit": {**limit, "key": "customer"}}),
    ]
    cluster.run(cluster.store.announce(rows, ["mail"]))
    calls = [
        ("send", "{}"),
        ("send", '{"n":7}'),
        ("refund", '{"customer":7}'),
        ("refund", '{"customer":8}'),
        ("send", '{"n":null}'),
    ]
    jobs = [cluster.job(handler=handler, args=args) for handler, args in calls]
    cluster.submit(*jobs)
    assert len(cluster.claim(cluster.join())) == 3
    assert [cluster.shown(job.id).runs[0]["limits"][1][1] for job in jobs] == ["7", "7", "7", "8", ""]


@pytest.mark.parametrize("running", [True, False])
def test_a_run_gives_up_its_slot_when_its_handler_leaves_the_limit(cluster: Cluster, *, running: bool) -> None:
    limit = {"limit": {"name": "bank", "running": 1}}
    send, refund = (HandlerRow(name, "app", "mail", {}, limit) for name in ("send", "refund"))
    cluster.run(cluster.store.announce([send, refund], ["mail"]))
    scheduler = cluster.join()
    cluster.submit()
    (first,) = cluster.claim(scheduler)
    if running:
        cluster.begin(cluster.join("worker"), first)
    cluster.submit(cluster.job(handler="refund"))
    assert cluster.claim(scheduler) == []
    cluster.run(cluster.store.announce([HandlerRow("send", "app", "mail", {}), refund], ["mail"]))
    assert "refund" in [each.handler for each in cluster.claim(scheduler)]


@pytest.mark.parametrize(("queue", "serves"), [("mail", ["mail"]), ("shop", ["shop", "mail"]), ("mail", ["shop"])])
def test_a_worker_is_refused_while_another_app_could_run_its_jobs(
    cluster: Cluster, queue: str, serves: list[str]
) -> None:
    def start(node: int | None, app: str, queue: str, serves: list[str]) -> None:
        cluster.run(cluster.store.declare(node, [HandlerRow("welcome", app, queue, {})], serves))

    first = cluster.join("worker")
    start(first, "billing", "mail", ["mail"])
    for node in (None, cluster.join("worker")):
        with pytest.raises(Refused, match=r"apps shop and billing both have a handler 'welcome', .* in queue mail"):
            start(node, "shop", queue, serves)
    assert "shop.welcome" not in cluster.run(cluster.store.handlers())
    start(cluster.join("worker"), "blog", "blog", ["blog"])
    cluster.run(cluster.store.leave(first))
    start(cluster.join("worker"), "shop", queue, serves)
