"""Shell commands as jobs, run by a worker whose app has added the handler `rota_command`."""

from __future__ import annotations

import json

import pytest

from tests.integration.conftest import alive

pytestmark = pytest.mark.tier("core")

APP = """
from rota import App
from rota.commands import rota_command

app = App("night")
app.handler(queue="cron")(rota_command)
"""


def test_commands_return_their_output_and_stop_when_they_are_cancelled(fleet, tmp_path):
    (tmp_path / "night.py").write_text(APP, encoding="utf-8")
    fleet.env |= {"PYTHONPATH": str(tmp_path), "ROTA_APP": "night:app"}
    fleet.start("scheduler")
    fleet.start("worker")
    known = "select count(*) from rota.handler where name = 'rota_command'"
    fleet.until("the handler to be known", lambda: fleet.value(known))
    submit = ("submit", "rota_command", "--attempts", "1", "--args")
    done, failed, stopped = (
        fleet.rota(*submit, json.dumps(args)).strip()
        for args in (
            {"command": "cat; echo $ROTA_ATTEMPT", "stdin": "hello\n"},
            {"command": "echo why; exit 3"},
            {"command": "sleep 600"},
        )
    )
    fleet.until(
        "the third to run", lambda: fleet.value("select state from rota.run where job_id = %s", stopped) == "running"
    )
    fleet.rota("cancel", stopped, "--running")
    outcome = "select outcome from rota.history where job_id = %s"
    fleet.until("the first to end", lambda: fleet.value(outcome, done) == "succeeded")
    fleet.until("the second to die", lambda: fleet.value("select count(*) from rota.dead where job_id = %s", failed))
    fleet.until("the third to stop", lambda: fleet.value(outcome, stopped) == "cancelled")
    shown = json.loads(fleet.rota("show", done, "--json"))
    assert shown["history"][0]["result"] == {"exit": 0, "output": "hello\n1\n"}
    assert "exit status 3 of 'echo why; exit 3': why" in fleet.rota("show", failed, "--json")


@pytest.mark.tier("rest")
@pytest.mark.parametrize("drains", [True, False])
def test_a_child_that_ignores_sigterm_does_not_outlive_its_worker(fleet, tmp_path, drains):
    (tmp_path / "night.py").write_text(APP, encoding="utf-8")
    fleet.env |= {"PYTHONPATH": str(tmp_path), "ROTA_APP": "night:app", "ROTA_DRAIN_TIMEOUT": "4s"}
    fleet.start("scheduler")
    worker = fleet.start("worker")
    known = "select count(*) from rota.handler where name = 'rota_command'"
    fleet.until("the handler to be known", lambda: fleet.value(known))
    command = "trap '' TERM; sleep 600 & trap ': > warned; exit' TERM; echo $! > new; mv new child; wait"
    fleet.rota("submit", "rota_command", "--args", json.dumps({"command": command, "env": {"HOME": str(tmp_path)}}))
    fleet.until("the child to start", (tmp_path / "child").exists)
    worker.terminate() if drains else worker.kill()
    worker.wait()
    assert (tmp_path / "warned").exists() == drains
    fleet.until("the child to end", lambda: not alive(int((tmp_path / "child").read_text(encoding="utf-8"))))
