"""The commands of the files in deploy/, run as systemd and Kubernetes run them."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest
from servers import process

from tests.conftest import BOUND, migrate_with_roles
from tests.integration.conftest import fleet_on
from tests.integration.monitoring.test_metrics_and_health import read

FILES = Path(__file__).parents[3] / "deploy"


def commands():
    """The arguments of `rota` in the units and in the manifests, each once."""
    text = "".join(path.read_text() for path in FILES.rglob("*.*") if path.is_file())
    starts = [shlex.split(line) for line in re.findall(r"^ExecStart=/opt/app/venv/bin/rota (.+)$", text, re.MULTILINE)]
    starts += [json.loads(line)[1:] for line in re.findall(r'^ *command: (\["rota", .+\])$', text, re.MULTILINE)]
    assert len(starts) == 8
    return {start[0]: start[1:] for start in starts}


@pytest.mark.tier("long")
def test_nodes_are_live_but_not_ready_while_postgres_is_away(make_postgres, broker_url, tmp_path):
    server, ports = make_postgres(), [process.free_port() for _ in range(3)]
    known = commands()
    migrate_with_roles(server.url)
    with fleet_on(server.url, broker_url, tmp_path) as fleet:
        fleet.rota("migrate", *known.pop("migrate"))
        health = []
        for port, (name, options) in zip(ports, known.items(), strict=True):
            fleet.env |= {"ROTA_LEASE": "15", "ROTA_METRICS": f"127.0.0.1:{port}", "ROTA_WEB": f"127.0.0.1:{port}"}
            fleet.start(name, *options)
            health.append(f"http://127.0.0.1:{port}")

        def answers(path):
            return [read(f"{each}/{path}")[0] for each in health]

        fleet.until("the nodes", lambda: all(not process.port_is_free(port) for port in ports))
        fleet.until("readiness", lambda: answers("ready") == [200] * 3)
        server.stop()
        fleet.until("them to notice the outage", lambda: answers("ready") == [503] * 3)
        assert answers("live") == [200] * 3
        server.start()
        fleet.until("readiness after the outage", lambda: answers("ready") == [200] * 3)
        assert [node.poll() for node in fleet.nodes] == [None] * 3
        for node in fleet.nodes:
            node.terminate()
        assert [node.wait(BOUND) for node in fleet.nodes] == [0] * 3
