"""Nodes hide their environment, with the passwords of store and broker, from the commands that they run."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from rota import Client
from rota.sched.model.job import Call

from tests import roles
from tests.integration.conftest import ROTA, fleet_on

APP = """
from rota import App
from rota.commands import rota_command

app = App("hidden")
app.handler(name="plain")(rota_command)
app.handler(name="isolated", isolate="process")(rota_command)
"""
SPY = "cat /proc/$PPID/environ /proc/$(cut -d ' ' -f 4 /proc/$PPID/stat)/environ; echo done"
"""Prints the environments of the worker process and its parent."""
AS_USER = ["setpriv", "--bounding-set", "-all", "--inh-caps", "-all"] if os.getuid() == 0 else []
"""Without its capabilities, root can read no more than any other user."""


@pytest.mark.skipif(sys.platform != "linux", reason="processes are hidden on Linux only")
@pytest.mark.parametrize("processes", ["1", "2"])
def test_a_command_cannot_read_the_environment_of_its_worker(store_url, broker_url, tmp_path, processes):
    (tmp_path / "hidden.py").write_text(APP)
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.start("scheduler")
        worker = [*AS_USER, ROTA, "worker", "hidden:app", "--processes", processes]
        env = {**fleet.env, "PYTHONPATH": str(tmp_path), "ROTA_STORE": roles.as_role("worker", store_url)}
        fleet.nodes.append(subprocess.Popen(worker, env=env))
        fleet.until_working()
        jobs = [client.submit(Call(name, {"command": SPY}, "hidden")).id for name in ("plain", "isolated")]
        outputs = (
            "select array_agg(result->>'output') from rota.history where job_id = any(%s::uuid[]) having count(*) = 2"
        )
        for output in fleet.until("both commands", lambda: fleet.value(outputs, jobs)):
            assert "done" in output
            assert "ROTA_STORE" not in output
