"""Changes to held runs and `rota apply`, where they meet other transactions, the command line, and stores with fewer capabilities."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from rota import App, Client, Limit, every
from rota.cli.main import app as command
from rota.sched.base.errors import Unreachable
from rota.sched.client.apply import applying
from rota.sched.model.edits import Pause, Resume
from rota.sched.model.limits import PauseLimit, SetLimit, UnsetLimit
from rota.sched.store.conformance.limits import _Gate
from typer.testing import CliRunner


def payroll(when):
    app = App("pay")

    @app.handler
    def bonus() -> None: ...

    app.schedule("bonus", bonus.call(), when)
    return app


def held_jobs(cluster, number, **fields):
    gate = _Gate(cluster, Limit("bank", running=1000))
    gate.change(PauseLimit("bank", None, "ops"))
    jobs = [cluster.job(**fields) for _ in range(number)]
    cluster.submit(*jobs)
    cluster.testbed.pass_time(3601)
    assert gate.claim() == []
    return gate, [job.id for job in jobs]


def test_a_held_run_waits_for_a_limit_and_for_no_time(cluster):
    held_jobs(cluster, 1)
    with Client.open(cluster.store.url) as client:
        (run,) = client.runs(state="held")
    assert (run["waits_for"], run["ready_at"]) == ("limit", None)


def test_a_pause_that_races_with_admission_stops_the_run_either_way(cluster):
    gate, jobs = held_jobs(cluster, 40)
    gate.change(PauseLimit("bank", 0, ""))

    def pause_all():
        with closing(cluster.store.connection("pauses")) as connection:
            for job in jobs:
                yield connection.run(cluster.store.change(job, Pause("ops"))).continues

    with ThreadPoolExecutor(1) as pool:
        pausing, started = pool.submit(list, pause_all()), []
        while not pausing.done():
            started += cluster.claim(gate.scheduler, limit=1)
    assert pausing.result() == [False] * len(jobs)
    assert cluster.begin(cluster.join("worker"), *started) == []
    assert gate.claim() == []


def test_a_paused_tick_stays_paused_when_its_limit_goes(cluster):
    gate = _Gate(cluster)
    gate.change(SetLimit("queue:mail", running=1))
    gate.submit(0)
    gate.begin()
    (job,) = cluster.submit(cluster.job(when=every("1h")))
    cluster.testbed.pass_time(3601)
    assert gate.claim() == []
    cluster.change(job.id, Pause("ops"))
    gate.change(UnsetLimit("queue:mail"))
    assert gate.claim() == []
    cluster.change(job.id, Resume("ops"))
    assert [run.job_id for run in gate.claim()] == [job.id]


@pytest.mark.parametrize("fields", [{}, {"when": every("1h", max_runs=1, overlap="skip")}], ids=["once", "last tick"])
@pytest.mark.parametrize("option", ["--handler=send", "--tenant=acme"])
def test_filters_pause_and_resume_held_jobs(cluster, option, fields):
    _, jobs = held_jobs(cluster, 2, tenant="acme", **fields)
    for verb, states in (("pause", {"paused"}), ("resume", {"scheduled", "waiting"})):
        done = CliRunner().invoke(command, [verb, option, "--store", cluster.store.url])
        assert (done.exit_code, done.output.count(f": {verb}d")) == (0, 2)
        assert {cluster.shown(job).state for job in jobs} <= states


def test_of_concurrent_applies_one_replaces_the_job(store_url):
    def deploy(app):
        with Client.open(store_url) as client:
            return [each.what for each in client.apply(app)]

    deploy(payroll(every("1h")))
    app = App("pay")

    @app.handler
    def renamed() -> None: ...

    app.schedule("bonus", renamed.call(), every("1h"))
    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(deploy, [app] * 4)) == [[], [], [], ["changed"]]


def test_an_apply_whose_answer_is_lost_reports_what_it_has_done(cluster):
    plan = applying(cluster.store, payroll(every("1h")), "deploy", prune=False, dry_run=False)
    cluster.run(next(plan))
    lost = Unreachable("the connection broke.")
    lost.unknown = True
    plan.throw(lost)
    with pytest.raises(StopIteration) as end:
        plan.send(cluster.run(next(plan)))
    assert ([each.what for each in end.value.value], cluster.stored()) == (["added"], 1)
