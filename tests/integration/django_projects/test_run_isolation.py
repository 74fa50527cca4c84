"""Each run is on its own: its threads, its connection of Django and its scope of Sentry."""

from __future__ import annotations

import json
import sys
from contextlib import closing
from itertools import product
from pathlib import Path
from unittest.mock import Mock

import pytest
from rota import App, Client, RunFailed, Submission, UsageError
from rota.sched.model.job import Call
from rota.sched.node.settings import Settings
from rota.workers.service import Worker

from tests.integration.conftest import Fleet
from tests.integration.django_projects.test_django_project import DJANGO, Till
from tests.waiting import BOUND

KINDS = ("in_thread", "in_task", "in_process", "as_task")
SETTINGS = """
from django_till.settings import *
DATABASES["default"]["CONN_MAX_AGE"] = 600
DATABASES["default"]["OPTIONS"]["application_name"] = "django"
ROTA = {"APP": "neighbours_app:app"}
"""


def call(kind, *, fails=False):
    if kind == "as_task":
        facts = {"enqueued_at": "2026-01-01T00:00:00+00:00", "backend": "default"}
        return Call("neighbours_app-as_task", {"args": [], "kwargs": {"fails": fails}, "task": facts}, "default")
    return Call(kind, {"fails": fails}, "neighbours")


@pytest.fixture
def nodes(store_url, broker_url, tmp_path):
    with closing(Fleet(store_url, broker_url, tmp_path)) as fleet, Client.open(store_url) as fleet.client:
        fleet.env["PYTHONPATH"] = str(Path(__file__).parent)
        fleet.start("scheduler")
        yield fleet


@pytest.mark.tier("long")
def test_200_runs_of_20_tenants_find_only_what_they_have_set(nodes, tmp_path):
    client, events, till = nodes.client, tmp_path / "events", Till(tmp_path, nodes.store)
    (tmp_path / "kept.py").write_text(SETTINGS)
    more = {
        "DJANGO_SETTINGS_MODULE": "kept",
        "PYTHONPATH": f"{tmp_path}:{till.env['PYTHONPATH']}",
        "EVENTS": str(events),
    }
    nodes.program, nodes.env = (*DJANGO, "rota"), nodes.env | till.env | more
    nodes.start("worker", "--concurrency", "4")

    # Processes come last, because each has a connection of its own.
    for kinds, number, most in ((("in_thread", "in_task", "as_task"), 160, 4), (("in_process",), 40, 8)):
        tenants = [f"t{n % 20}" for n in range(number)]
        dying = client.submit_many(
            Submission(call(kind, fails=True), tenant=f"t{100 + KINDS.index(kind)}") for kind in kinds
        )
        jobs = client.submit_many(
            Submission(call(kinds[n % len(kinds)]), tenant=each) for n, each in enumerate(tenants)
        )
        for tenant, job in zip(tenants, jobs, strict=True):
            before, after, connections = client.wait(job, BOUND)
            language = ("de", "fr", "pl", "ja")[int(tenant[1:]) % 4]
            assert (before, after) == ([None, None, "en-us", None], [tenant, tenant, language, tenant])
            assert connections <= most
        for job in dying:
            with pytest.raises(RunFailed):
                client.wait(job, BOUND)

    def deaths():
        return [json.loads(line) for line in events.read_text().split("\n")[:-1]] if events.exists() else []

    nodes.until("the events", lambda: len(deaths()) == len(KINDS))
    seen = [
        (
            event["user"]["id"],
            [each["message"] for each in event["breadcrumbs"]["values"] if each["category"] == "shop"],
        )
        for event in deaths()
    ]
    assert sorted(seen) == [(f"t{n}", [f"billing t{n}"]) for n in range(100, 104)]


@pytest.mark.tier("long")
def test_a_pool_of_django_gets_its_connections_back_without_a_trace(nodes, tmp_path):
    till, pool = Till(tmp_path, nodes.store), 'DATABASES["default"]["OPTIONS"]["pool"] = {"min_size": 1}'
    (tmp_path / "pooled.py").write_text(SETTINGS.replace("600", "0") + pool)
    more = {"DJANGO_SETTINGS_MODULE": "pooled", "PYTHONPATH": f"{tmp_path}:{till.env['PYTHONPATH']}"}
    nodes.program, nodes.env = (*DJANGO, "rota"), nodes.env | till.env | more
    nodes.start("worker")
    for kind in ("in_helper", "in_task", "in_thread", *["in_own_thread"] * 3, "in_helper"):
        before, *_ = nodes.client.wait(nodes.client.submit(call(kind), tenant="t1"), BOUND)
        assert before[:2] == [None, None]


@pytest.mark.tier("long")
def test_threads_that_hang_stall_nobody_and_are_reported(nodes):
    client, worker = nodes.client, nodes.start("worker", "hanging_app:app", "hanging_app:other")
    with pytest.raises(RunFailed, match="timeout"):
        client.wait(client.submit(Call("hangs", {}, "hanging")), BOUND)
    for _, name in product(range(2), ("hanging", "other")):
        assert client.wait(client.submit(Call("work", {}, name)), BOUND) == name
    nodes.until("the report", lambda: list(client.status().degraded) == ["stuck_threads"])
    worker.terminate()
    assert worker.wait(BOUND) == 0


def test_a_worker_exits_although_a_pool_of_the_app_hangs(nodes):
    worker = nodes.start("worker", "hanging_app:app", "--drain-timeout", "1s")
    nodes.client.wait(nodes.client.submit(Call("leaves_a_thread", {}, "hanging")), BOUND)
    worker.terminate()
    assert worker.wait(BOUND) == 0
    assert "without waiting any longer" in nodes.log_of(worker)


@pytest.mark.parametrize("module", ["gevent.monkey", "eventlet.patcher"])
def test_a_worker_refuses_green_threads(module, monkeypatch):
    monkeypatch.setitem(sys.modules, module, Mock())
    with pytest.raises(UsageError, match=f"patches of {module.partition('.')[0]}"):
        Worker(Settings(), App("shop"))
