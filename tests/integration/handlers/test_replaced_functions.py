"""Rota replaces only the functions that sched/base/replacements.py lists, and each only where it is needed."""

import json
import os
import subprocess
import sys
from pathlib import Path

from rota import Client
from rota.sched.base.replacements import REASONS

from tests.integration.conftest import fleet_on
from tests.integration.handlers import guest_app
from tests.waiting import BOUND

OF_WORKERS = {name for name in REASONS if not name.startswith(("celery", "django"))}


def reported(folder, name):
    # Both streams share one replacement.
    return {each.replace("stderr", "stdout") for each in json.loads((folder / name).read_text())}


def test_a_worker_and_its_isolated_process_replace_no_other_function(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.env |= {"PYTHONPATH": str(Path(__file__).parents[3]), "REPORTS": str(tmp_path)}
        fleet.env["ROTA_APP"] = f"{guest_app.__name__}:app"
        fleet.start("scheduler")
        fleet.start("worker")
        for handler in (guest_app.in_task, guest_app.in_process):
            client.wait(client.submit(handler.call()), timeout=BOUND)
    assert reported(tmp_path, "task") == OF_WORKERS
    assert reported(tmp_path, "process") <= OF_WORKERS


def test_a_sandbox_and_the_adapters_replace_no_other_function(tmp_path):
    environment = os.environ | {"REPORTS": str(tmp_path)}
    subprocess.run([sys.executable, "-P", guest_app.__file__], cwd=tmp_path, env=environment, check=True)
    assert reported(tmp_path, "sandbox") <= OF_WORKERS
    assert reported(tmp_path, "adapters") - OF_WORKERS == REASONS.keys() - OF_WORKERS
