"""Runs race with their deadlines while schedulers and workers are killed, and connections are cut."""

import random
import time
from contextlib import closing

import pytest
from rota import Call, Client, Submission

from tests.integration.conftest import Fleet

APP = """
import asyncio
from rota import App, LateRun

app = App("race")


@app.on_late
async def page(late: LateRun) -> None: ...


@app.handler
async def work(seconds: float, deadline: float) -> None:
    await asyncio.sleep(seconds)
"""
ENDED = """(
select job_id, scheduled_for, handler, args, ended_at from rota.history
union all select job_id, scheduled_for, handler, args, 'infinity' from rota.dead) x"""
IS_LATE = "ended_at > scheduled_for + make_interval(secs => (args ->> 'deadline')::float8)"
CUT = """
select count(pg_terminate_backend(pid)) from pg_stat_activity
where datname = current_database() and pid <> pg_backend_pid() and application_name like 'rota %' and application_name <> 'rota client'
"""
LEFT = """
select exists (select from rota.watch) or exists (select from rota.late where reported_at is null)
  or exists (select from rota.job) or exists (select from rota.run)
"""


@pytest.mark.tier("long")
def test_each_late_run_is_reported_once_and_no_punctual_one_is(store_url, broker_url, tmp_path):
    (tmp_path / "race.py").write_text(APP)
    dice = random.Random(1)

    def runs(late):
        sql = f"select job_id::text from {ENDED} where handler = 'work' and ({IS_LATE}) = %s"
        return [job for (job,) in fleet.db.execute(sql, [late])]

    def supervised(sql):
        """Restarts the nodes that have lost their connection while they started, and so have exited."""
        for kind, nodes in crew.items():
            nodes[:] = [each if each.poll() is None else fleet.start(kind) for each in nodes]
        return fleet.value(sql)

    with closing(Fleet(store_url, broker_url, tmp_path)) as fleet, Client.open(store_url) as client:
        fleet.env |= {"ROTA_APP": "race:app", "PYTHONPATH": str(tmp_path), "ROTA_CONCURRENCY": "100"}
        crew = {"scheduler": [fleet.start("scheduler") for _ in range(2)], "worker": [fleet.start("worker")]}
        fleet.until_working()
        rounds = 0
        while (rounds := rounds + 1) < 5 or len(runs(late=True)) < 1000 or len(runs(late=False)) < 100:
            fleet.until(
                "the backlog to shrink",
                lambda: supervised(
                    "select count(*) < 500 from (select from rota.job union all select from rota.run) x"
                ),
            )
            batch = []
            for _ in range(250):
                deadline = dice.choice((0.001, dice.uniform(0.01, 0.5), dice.uniform(0.01, 0.5 * rounds)))
                call = Call("work", {"seconds": dice.uniform(0, 0.3), "deadline": deadline}, "race")
                batch.append(Submission(call, deadline=deadline))
            client.submit_many(batch)
            time.sleep(dice.uniform(0, 0.5))
            if rounds % 3 == 0:
                fleet.value(CUT)
            else:
                kind = "worker" if rounds % 6 == 4 else "scheduler"
                crew[kind].pop(0).kill()
                crew[kind].append(fleet.start(kind))
        fleet.until("all runs and alerts to end", lambda: not supervised(LEFT))
        alerts = fleet.db.execute(f"select args -> 'late' ->> 'job_id' from {ENDED} where handler = 'page'")
        assert sorted(job for (job,) in alerts) == sorted(runs(late=True))
