"""`rota explain` on real servers: each test puts jobs into situations and reads the answers."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta

import pytest
from rota import Client, after, cron, every
from rota.sched.base.errors import NotFound
from rota.sched.base.ids import new_job_id
from rota.sched.model.job import Call
from rota.sched.model.limits import SetLimit
from rota.sched.timing.zones import changes

from tests.integration.conftest import fleet_on

HOUR_AGO = "update rota.job set scheduled_for = scheduled_for - interval '1 hour', next_run_at = next_run_at - interval '1 hour'"


def call(handler, **args):
    return Call(handler, args, "demo")


@pytest.fixture
def empty(store_url, broker_url, tmp_path):
    """A store without nodes."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        yield fleet


@pytest.fixture
def client(empty):
    with Client.open(empty.store, "ops@web-1") as found:
        yield found


def codes(client, job):
    return [reason.code for reason in client.explain(job)]


def wait_for(fleet, client, job, code):
    """Waits until an explanation begins with `code`, and returns its first reason."""

    def reached():
        found = client.explain(job)
        return found[0] if found[0].code == code else None

    return fleet.until(f"{code}, not {codes(client, job)}", reached)


@pytest.mark.tier("core")
def test_jobs_that_are_not_due_or_paused(empty, client):
    later = client.submit(call("noop"), after("125m"), key="invoice-7")
    first, used = client.explain("invoice-7")
    assert first.code == "not_due"
    assert re.fullmatch(r"It runs at [-0-9 :]+ UTC, in 2h[45]m\.", first.text)
    assert first.remedy == f"rota update {later.id} --in 0s"
    assert (used.code, "invoice-7" in used.text) == ("key_used", True)
    now = datetime.now(UTC)
    gap = next(
        old.end for old, new in changes("Europe/Paris", now, now + timedelta(days=366)) if new.offset > old.offset
    )
    client.submit(call("noop"), cron(f"30 2 {gap.day} {gap.month} *", tz="Europe/Paris"), name="spring")
    (spring,) = client.explain("spring")
    assert "(03:00 in Europe/Paris), right after a clock change that skipped 02:30." in spring.text
    client.pause("spring", reason="the books are closed")
    paused, _ = client.explain("spring")
    assert re.fullmatch(r"ops@web-1 paused it at [-0-9 :]+ UTC: the books are closed\.", paused.text)
    assert paused.remedy == "rota resume spring"
    client.pause_queue("demo", reason="SMTP is down")
    paused, not_due = client.explain(later.id)
    assert re.fullmatch(r"ops@web-1 paused queue demo at [-0-9 :]+ UTC: SMTP is down\.", paused.text)
    assert paused.remedy == "rota resume --queue demo"
    lines = empty.rota("explain", later.id, "--json").splitlines()
    assert [*map(json.loads, lines)] == [paused._asdict(), not_due._asdict()]
    said = empty.rota("explain", later.id)
    assert said == f"Paused. {paused.text}\n  -> rota resume --queue demo\nNot due. {not_due.text}\n"


def test_jobs_without_nodes_or_handlers(empty, client):
    job = client.submit(call("noop")).id
    assert client.explain(job)[0][::2] == ("no_scheduler", "rota scheduler")
    empty.start("scheduler")
    assert wait_for(empty, client, job, "no_worker").remedy == "rota worker MODULE:app --queue demo"
    empty.start("worker")
    empty.until("the run", lambda: codes(client, job)[0] in {"succeeded", "ran_late"})
    missing = client.submit(call("missing")).id
    assert (
        "needs handler missing. The workers of queue demo that have received the run since"
        in wait_for(empty, client, missing, "no_handler").text
    )


def test_a_job_that_is_unknown_or_forgotten(client):
    (reason,) = client.explain(new_job_id())
    assert reason.code == "unknown"
    assert reason.text.endswith("so it ended earlier, or was never submitted.")
    assert "a later task of a chain" in client.explain("5f0c7a52-9d1e-4c3b-8a77-0e2d6b1f4a90")[0].text
    with pytest.raises(NotFound, match="give a full id, a name or a job key"):
        client.explain("nightly")


@pytest.mark.tier("core")
def test_runs_that_wait_run_fail_and_lose_their_worker(empty, client):
    scheduler, worker = empty.start("scheduler"), empty.start("worker", "--concurrency", "1")
    empty.until_working()
    failing = client.submit(call("fail", times=1), retry={"base": 600.0, "cap": 600.0}).id
    assert (
        "failed with RuntimeError: planned failure 1 of 1. The next"
        in wait_for(empty, client, failing, "retrying").text
    )
    dead = client.submit(call("fail", times=1), retry={"attempts": 1}).id
    assert wait_for(empty, client, dead, "dead").remedy.startswith(f"rota redrive {dead}@")
    assert [run.job_id for run in client.redrive(dead).runs] == [dead]
    with pytest.raises(NotFound, match="has no dead runs: `rota explain"):
        client.redrive(failing)
    running = client.submit(call("sleep", seconds=300)).id
    assert f"(pid {worker.pid})" in wait_for(empty, client, running, "running").text
    waiting = client.submit(call("noop")).id
    assert "for a free worker of queue demo" in wait_for(empty, client, waiting, "waits_for_worker").text
    for node in (scheduler, worker):
        node.kill()
        node.wait()
    assert "sends no heartbeats" in wait_for(empty, client, running, "worker_gone").text
    empty.start("scheduler")
    assert "It starts again, because worker" in wait_for(empty, client, running, "no_worker").text


@pytest.mark.tier("core")
def test_runs_that_limits_hold(empty, client):
    client.run(client.store.limits(SetLimit("queue:demo", running=1)))
    for kind in ("scheduler", "worker"):
        empty.start(kind)
    first = client.submit(call("sleep", seconds=300)).id
    wait_for(empty, client, first, "running")
    second = client.submit(call("noop")).id
    held = wait_for(empty, client, second, "held")
    assert "1 of 1 runs are active" in held.text
    assert held.remedy == "rota limits set queue:demo --running N"


def test_ticks_that_were_skipped_and_runs_that_were_late(empty, client):
    minute = (datetime.now(UTC).minute + 30) % 60  # a tick of this minute would still be on time
    client.submit(call("noop"), cron(f"{minute} * * * *", misfire="skip"), name="missed")
    late = client.submit(call("noop")).id
    empty.db.execute(HOUR_AGO)
    skips = client.submit(call("sleep", seconds=300), every("1s", overlap="skip"), name="skips").id
    client.submit(call("sleep", seconds=300), every("1s", overlap="wait"), name="waits")
    for kind in ("scheduler", "worker"):
        empty.start(kind)
    missed = wait_for(empty, client, "missed", "skipped")
    assert "did not start: this tick was skipped (misfire=skip)." in missed.text
    assert missed.remedy == "rota update missed --misfire run_all"
    assert "waited 1h for a scheduler, and then" in wait_for(empty, client, late, "ran_late").text
    remedy = "rota update skips --overlap wait"
    empty.until("a skipped tick", lambda: remedy in {reason.remedy for reason in client.explain("skips")})
    tick = empty.value(f"select min(scheduled_for) from rota.history where job_id = '{skips}' and outcome = 'skipped'")
    assert codes(client, f"skips@{tick.isoformat()}") == ["skipped", "missed"]
    empty.until("a tick that waits", lambda: codes(client, "waits")[:2] == ["running", "overlap"])


def test_a_worker_says_which_queues_it_serves(empty):
    empty.start("worker")
    empty.until("its figures", lambda: empty.value("select count(*) from rota.member where stats->'serves' ? 'demo'"))
