"""Crashes, sleeps and resumes never change the path or the effects of a generated handler (`paths.py`)."""

from __future__ import annotations

import random
from collections import Counter
from itertools import zip_longest
from pathlib import Path

import pytest
import sqlalchemy as sa
from rota import Client, RunFailed
from rota.testing import Sandbox

from tests.handlers import paths, player
from tests.handlers.test_handlers import ROWS, seeds
from tests.integration.conftest import fleet_on
from tests.waiting import BOUND


def submit(client, dice, handler, n, folder, crashes):
    nodes = paths.draw(dice, concurrent=handler is not paths.in_thread)
    job = client.submit(handler.call(n, nodes, str(folder / "rota"), crashes))
    for name in paths.signals_of(nodes):
        client.signal(job, name, name)
    return job, f"{handler.name} {nodes} {crashes}", paths.oracle(nodes, folder / f"plain {n}")


def findings(client, played, read_rows, seconds):
    def result(job):
        try:
            return client.wait(job, seconds)
        except RunFailed as failed:
            return None if "was declined" in failed.reason else failed.reason

    results = [result(job) for job, *_ in played]
    rows, found = read_rows(), []
    for n, (_, program, (path, effects)) in enumerate(played):
        left = Counter(number for each, number in rows if each == n)
        if (results[n], left) != (path, effects):
            both = isinstance(results[n], list) and path
            first = (
                next((each for each in zip_longest(results[n], path) if each[0] != each[1]), "") if both else results[n]
            )
            found.append(
                f"got {first}, with the rows {[*(left - effects)]} in place of {[*(effects - left)]}: {program}"
            )
    return "\n".join(sorted(found, key=len))


@seeds
def test_the_sandbox_takes_the_path_of_plain_python(seed, tmp_path):
    dice, played = random.Random(seed), []
    with Sandbox(paths.app) as sandbox:
        with sandbox.transaction() as connection:
            connection.execute(sa.text(player.TABLE))
        for n in range(12):
            crashes = [dice.randint(-20, 40) for _ in range(dice.randint(0, 6))]
            played.append(
                submit(sandbox.client, dice, paths.in_task if n % 3 else paths.in_thread, n, tmp_path, crashes)
            )
            sandbox.advance(60)

        def rows():
            with sandbox.transaction() as connection:
                return connection.execute(sa.text(ROWS)).all()

        assert not (found := findings(sandbox.client, played, rows, 0)), found


@seeds
@pytest.mark.tier("repeat")
def test_workers_and_killed_processes_take_the_path_of_plain_python(seed, store_url, broker_url, tmp_path):
    dice, played = random.Random(seed), []
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.db.execute(player.TABLE)
        fleet.env["PYTHONPATH"] = str(Path(__file__).parents[2])
        for n, handler in enumerate([paths.in_process] * 4 + [paths.in_task] * 12 + [paths.in_thread] * 4):
            crashes = [dice.randint(1, 25) for _ in range(2 * (handler is paths.in_process))]
            played.append(submit(client, dice, handler, n, tmp_path, crashes))
        fleet.start("scheduler")
        fleet.start("worker", "tests.handlers.paths:app", "--concurrency", "8")
        assert not (found := findings(client, played, lambda: fleet.db.execute(ROWS).fetchall(), 3 * BOUND)), found
