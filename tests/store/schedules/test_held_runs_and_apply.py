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


def held_jobs(house, number, **fields):
    gate = _Gate(house, Limit("bank", running=1000))
    gate.change(PauseLimit("bank", None, "ops"))
    jobs = [house.job(**fields) for _ in range(number)]
    house.submit(*jobs)
    house.bed.pass_time(3601)
    assert gate.claim() == []
    return gate, [job.id for job in jobs]


def test_a_held_run_waits_for_a_limit_and_for_no_time(house):
    held_jobs(house, 1)
    with Client.open(house.store.url) as client:
        (run,) = client.runs(state="held")
    assert (run["waits_for"], run["ready_at"]) == ("limit", None)


def test_a_pause_that_races_with_admission_stops_the_run_either_way(house):
    gate, jobs = held_jobs(house, 40)
    gate.change(PauseLimit("bank", 0, ""))

    def pause_all():
        with closing(house.store.link("pauses")) as link:
            for job in jobs:
                yield link.run(house.store.change(job, Pause("ops"))).continues

    with ThreadPoolExecutor(1) as pool:
        pausing, started = pool.submit(list, pause_all()), []
        while not pausing.done():
            started += house.claim(gate.scheduler, limit=1)
    assert pausing.result() == [False] * len(jobs)
    assert house.begin(house.join("worker"), *started) == []
    assert gate.claim() == []


def test_a_paused_tick_stays_paused_when_its_limit_goes(house):
    gate = _Gate(house)
    gate.change(SetLimit("queue:mail", running=1))
    gate.submit(0)
    gate.begin()
    (job,) = house.submit(house.job(when=every("1h")))
    house.bed.pass_time(3601)
    assert gate.claim() == []
    house.change(job.id, Pause("ops"))
    gate.change(UnsetLimit("queue:mail"))
    assert gate.claim() == []
    house.change(job.id, Resume("ops"))
    assert [run.job_id for run in gate.claim()] == [job.id]


@pytest.mark.parametrize("fields", [{}, {"when": every("1h", max_runs=1, overlap="skip")}], ids=["once", "last tick"])
@pytest.mark.parametrize("option", ["--handler=send", "--tenant=acme"])
def test_filters_pause_and_resume_held_jobs(house, option, fields):
    _, jobs = held_jobs(house, 2, tenant="acme", **fields)
    for verb, states in (("pause", {"paused"}), ("resume", {"scheduled", "waiting"})):
        done = CliRunner().invoke(command, [verb, option, "--store", house.store.url])
        assert (done.exit_code, done.output.count(f": {verb}d")) == (0, 2)
        assert {house.shown(job).state for job in jobs} <= states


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


def test_an_apply_whose_answer_is_lost_reports_what_it_has_done(house):
    plan = applying(house.store, payroll(every("1h")), "deploy", prune=False, dry_run=False)
    house.run(next(plan))
    lost = Unreachable("the connection broke.")
    lost.unknown = True
    plan.throw(lost)
    with pytest.raises(StopIteration) as end:
        plan.send(house.run(next(plan)))
    assert ([each.what for each in end.value.value], house.stored()) == (["added"], 1)
