"""Backs up a store while its nodes run, and restores it into a new database, with the commands of docs/guides/deploying.md."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path
from textwrap import dedent

import pytest
from servers import Missing
from servers.databases import drop_database
from servers.install import postgres_bin

from tests import forks
from tests.conftest import BOUND, missing
from tests.integration.conftest import ready_fleet

PAGE = Path(__file__).parents[3] / "docs" / "guides" / "deploying.md"
BACK_UP, RESTORE, RENUMBER = (
    dedent(block)
    for block in re.findall(
        r"^ *```sh\n(.*?)^ *```$", PAGE.read_text().split("## Back up")[1], re.MULTILINE | re.DOTALL
    )
)


@pytest.fixture
def restored_url(services, store_url):
    """The URL of the database into which the test restores its backup."""
    url = f"{store_url}_restored"
    yield url
    drop_database(services.store, url.rpartition("/")[2])


def run(commands, folder, **settings):
    try:
        path = os.pathsep.join([str(postgres_bin()), str(Path(forks.program("rota")).parent), os.environ["PATH"]])
    except Missing as error:
        missing(error)
    env = {**os.environ, **settings, "PATH": path}
    return subprocess.run(["bash", "-euc", commands], cwd=folder, env=env, capture_output=True, text=True, check=False)


def end(fleet, node):
    node.send_signal(signal.SIGTERM)
    assert node.wait(BOUND) == 0, fleet.tail()


def submit(fleet, *keys):
    for key in keys:
        fleet.rota("submit", "effect", "--args", f'{{"key": "{key}"}}', "--key", key)


@pytest.mark.tier("long")
def test_a_restored_store_runs_each_job_of_the_backup_once_and_ignores_newer_messages(
    fleet, store_url, restored_url, tmp_path
):
    scheduler, worker = fleet.nodes
    submit(fleet, "ended")
    fleet.until("its effect", lambda: fleet.effects("ended"))
    fleet.rota("pause", "--queue", "demo")
    submit(fleet, "waiting")
    done = run(BACK_UP, tmp_path, ROTA_STORE=store_url)
    assert done.returncode == 0, done.stderr

    fleet.rota("resume", "--queue", "demo")
    fleet.until("the effect of the job in the backup", lambda: fleet.effects("waiting"))
    end(fleet, worker)
    submit(fleet, "newer")
    fleet.until("its message", lambda: fleet.doctor()[1].get("consumers"))
    end(fleet, scheduler)

    new = restored_url.rpartition("/")[2]
    done = run(RESTORE.replace(" restored", f" {new}"), tmp_path, ROTA_STORE=store_url, RESTORED_STORE=restored_url)
    assert done.returncode == 0, done.stderr
    broker = fleet.env["ROTA_BROKER"]
    done = run(RENUMBER, tmp_path, ROTA_STORE=restored_url, ROTA_BROKER=broker)
    assert "dispatch numbers and fences continue from 1" in done.stdout, done.stderr

    (tmp_path / "restored").mkdir()
    with ready_fleet(restored_url, broker, tmp_path / "restored") as restored:
        restored.rota("resume", "--queue", "demo")
        submit(restored, "after")
        for key in ("waiting", "after"):
            restored.until(key, lambda key=key: restored.effects(key))
        restored.until("a healthy doctor", lambda: restored.doctor()[0] == 0)
        assert {key: restored.effects(key) for key in ("ended", "waiting", "newer", "after")} == {
            "ended": 1,
            "waiting": 1,
            "newer": 0,
            "after": 1,
        }
