"""Metrics and health of nodes and of the console, as Prometheus and supervisors read them."""

from __future__ import annotations

import json
import re
import signal
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from rota import Client
from rota.sched.model.job import Call
from servers import process

from tests.conftest import BOUND, migrate_with_roles
from tests.integration.conftest import fleet_on
from tests.integration.console.test_console import console_of

MONITORING = Path(__file__).parents[3] / "deploy" / "monitoring"


def read(url):
    """The status and the text of an answer."""
    try:
        with urllib.request.urlopen(url, timeout=30) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


@pytest.mark.tier("core")
def test_dashboard_and_alerts_use_only_metrics_that_exist(store_url, broker_url, tmp_path):
    port = process.free_port()
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_METRICS"] = f"127.0.0.1:{port}"
        scheduler = fleet.start("scheduler")
        fleet.until("its metrics", lambda: f":{port}" in fleet.log_of(scheduler))
        worker = fleet.start("worker")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            client.submit_many([Call("noop", {}, "demo")] * 50)
        following = fleet.until("a port", lambda: re.search(r"health are at http://[\d.]+:(\d+)", fleet.log_of(worker)))
        assert port < int(following[1]) < port + 100  # another test may have the very next one
        nodes = [f"http://127.0.0.1:{each}" for each in (port, following[1])]
        fleet.until("all runs", lambda: 'outcome="succeeded"} 50.0' in read(f"{nodes[1]}/metrics")[1])
        texts = [read(f"{each}/metrics")[1] for each in nodes]
        assert 'rota_start_seconds_bucket{kind="worker",le="+Inf"} 50.0' in texts[1]
        assert "rota_run_seconds_sum" in texts[1]
        fleet.until("readiness", lambda: {read(f"{each}/ready")[0] for each in nodes} == {200})
        with console_of(fleet) as console:
            texts.append(read(f"{console.url}/metrics")[1])
            assert read(f"{console.url}/ready") == (200, "ok\n")
        names = {match for text in texts for match in re.findall(r"^# TYPE (rota_\w+)", text, re.MULTILINE)}
        exact = {name for text in texts for name in re.findall(r"^(rota_\w+)", text, re.MULTILINE)}
        used = [
            json.dumps(json.loads((MONITORING / "dashboard.json").read_text())),
            (MONITORING / "alerts.yml").read_text(),
        ]
        for name in {name for text in used for name in re.findall(r"\brota_[a-z_]+", text)}:
            assert name in names | exact, name
        worker.send_signal(signal.SIGSTOP)
        scheduler.send_signal(signal.SIGCONT)
        assert read(f"{nodes[0]}/live") == (200, "ok\n")
        assert read(f"{nodes[0]}/nothing")[0] == 404


@pytest.mark.tier("long")
def test_while_the_store_is_away_nodes_are_not_ready_but_need_no_restart(make_postgres, broker_url, tmp_path):
    database = make_postgres()
    migrate_with_roles(database.url)
    with fleet_on(database.url, broker_url, tmp_path) as fleet:
        ports = [process.free_port(), process.free_port()]
        fleet.env |= {"ROTA_LEASE": "2", "ROTA_BEAT": "0.5"}
        for kind, port in zip(("scheduler", "worker"), ports, strict=True):
            fleet.env["ROTA_METRICS"] = f"127.0.0.1:{port}"
            fleet.start(kind)
        fleet.until_working()

        def answers(path):
            return {read(f"http://127.0.0.1:{port}{path}")[0] for port in ports}

        assert process.wait_until(lambda: answers("/ready") == {200}, BOUND, every=0.2)
        database.crash()
        assert process.wait_until(lambda: answers("/ready") == {503}, BOUND, every=0.2)
        assert answers("/live") == {200}
        database.start()
        assert process.wait_until(lambda: answers("/ready") == {200}, BOUND, every=0.2)
