"""Generated handlers leave the rows and jobs of the model on every path. `make handlers` tries new seeds."""

from __future__ import annotations

import os
import random
from collections import Counter
from pathlib import Path

import pytest
import sqlalchemy as sa
from rota import Client, RunFailed, Submission
from rota.sched.model.job import Call
from rota.testing import Sandbox

from tests.handlers import player
from tests.handlers.programs import Model, draw
from tests.integration.conftest import fleet_on
from tests.integration.django_projects.test_django_project import DJANGO, Till
from tests.waiting import BOUND

FIRST, ROUNDS = int(os.environ.get("ROTA_HANDLERS_SEED") or 0), int(os.environ.get("ROTA_HANDLERS_ROUNDS") or 1)
seeds = pytest.mark.parametrize("seed", range(FIRST, FIRST + ROUNDS))
ROWS = "select program, n from entry"


def submit(client, handler, n, steps, folder):
    """Returns the job's id. Another job needs it, so that it can add members."""
    call = Call(handler, {"program": n, "steps": steps, "folder": str(folder)}, "player")
    member = Submission(call, key=f"program {n}", on_conflict="keep")
    job = next(client.members(client.submit(player.mark.call(-1, 0), player.LATER, needs=[member]))).job_id
    for kind, *more in steps:
        if kind == "wait":
            client.signal(job, str(more[0]), more[0])
    return job


def outcome(client, job):
    try:
        client.wait(job, BOUND)
    except RunFailed as failed:
        return failed.outcome
    return "succeeded"


def findings(client, played, read_rows):
    """The programs whose outcome, rows or jobs differ from the model. `played` has the job, steps and model of each."""
    outcomes = [outcome(client, job) for job, *_ in played]
    rows, jobs, found = read_rows(), [(job["args"]["program"], job["args"]["n"]) for job in client.jobs()], []
    for n, (_, steps, model) in enumerate(played):
        seen = outcomes[n], *(Counter(number for program, number in each if program == n) for each in (rows, jobs))
        if seen != (wanted := (model.outcome, model.rows, model.jobs)):
            found.append(f"{steps}\n  left {seen}\n  not  {wanted}")
    return "\n".join(sorted(found, key=len))


@seeds
def test_the_sandbox_follows_the_rule(seed, tmp_path):
    dice, played = random.Random(seed), []
    with Sandbox(player.app) as sandbox:
        with sandbox.transaction() as connection:
            connection.execute(sa.text(player.TABLE))
        for n in range(90):
            steps, killed = draw(dice, stored=n >= 60), n % 3 == 0
            job = submit(sandbox.client, ("in_thread", "in_task")[n % 2], n, steps, tmp_path)
            if killed:
                sandbox.kill_worker()
            sandbox.advance(1)
            played.append((job, steps, Model(steps, killed=killed)))

        def rows():
            with sandbox.transaction() as connection:
                return connection.execute(sa.text(ROWS)).all()

        assert not findings(sandbox.client, played, rows)


@seeds
def test_threads_tasks_isolated_processes_and_django_follow_the_rule(seed, store_url, broker_url, tmp_path):
    dice, played = random.Random(seed), []
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.db.execute(player.TABLE)
        fleet.start("scheduler")
        fleet.program, fleet.env = (*DJANGO, "rota"), fleet.env | Till(tmp_path, store_url).env
        fleet.env["PYTHONPATH"] += f"{os.pathsep}{Path(__file__).parents[2]}"
        for steps in [draw(dice, stored=n >= 40) for n in range(55)]:
            for handler in ("in_thread", "in_task", "in_process", "in_atomic"):
                model = Model(steps, exits=handler == "in_process")
                played.append((submit(client, handler, len(played), steps, tmp_path), steps, model))
        fleet.start("worker", "tests.handlers.django_player:app", "--concurrency", "4")  # after the signals
        assert not findings(client, played, lambda: fleet.db.execute(ROWS).fetchall())
