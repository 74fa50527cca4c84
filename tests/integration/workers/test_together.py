"""Calls of many jobs in a real worker: their slots, cancels, timeouts, drains and kills."""

import json
from itertools import accumulate
from pathlib import Path

import pytest
from rota import Call, Client, RunFailed

from tests.integration.conftest import fleet_on
from tests.integration.workers.together_app import full, hangs, plain, soon, three
from tests.waiting import BOUND


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as fleet.client:
        fleet.env |= {"ROTA_APP": "together_app:app", "PYTHONPATH": str(Path(__file__).parent), "NOTES": str(tmp_path)}
        (tmp_path / "calls").touch()
        fleet.notes = lambda: [json.loads(line) for line in (tmp_path / "calls").read_text().split("\n")[:-1]]
        fleet.calls = lambda: [items for what, items in fleet.notes() if what == "begin"]
        fleet.hold = tmp_path / "hold"
        fleet.start("scheduler")
        yield fleet


def results(fleet, jobs):
    return [fleet.client.wait(job, BOUND) for job in jobs]


@pytest.mark.tier("core")
def test_full_calls_begin_at_once_and_take_one_slot_each_and_a_lone_job_does_not_wait_for_others(fleet):
    fleet.start("worker", "--concurrency", "2")
    fleet.hold.touch()
    jobs = fleet.client.submit_many([full.call(str(n)) for n in range(200)])
    fleet.until("two calls at once", lambda: len(fleet.calls()) == 2)
    jobs.append(fleet.client.submit(plain.call("200")))
    fleet.hold.unlink()
    assert results(fleet, jobs) == [f"{n}!" for n in range(201)]
    assert sorted(map(len, fleet.calls())) == [1, 50, 50, 50, 50]
    of_many = (1 if what == "begin" else -1 for what, items in fleet.notes() if len(items) > 1)
    assert max(accumulate(of_many)) == 2
    assert results(fleet, [fleet.client.submit(soon.call("lone"))]) == ["lone!"]


def test_a_call_waits_for_the_slot_of_a_plain_job(fleet):
    fleet.start("worker", "--concurrency", "1")
    first = fleet.client.submit(three.call("a"))
    fleet.until("its begin", lambda: fleet.client.get(first).state == "running")
    jobs = [first, *fleet.client.submit_many([plain.call("p"), three.call("b"), three.call("c")])]
    assert results(fleet, jobs) == ["a!", "p!", "b!", "c!"]
    assert [what for what, _ in fleet.notes()] == ["begin", "end"] * 2


def test_each_job_of_a_failed_call_has_the_traceback_and_is_retried_alone(fleet):
    fleet.start("worker")
    a, poison, b = fleet.client.submit_many([three.call(item) for item in ("a", "poison", "b")])
    assert results(fleet, [a, b]) == ["a!", "b!"]
    with pytest.raises(RunFailed, match="cannot read it"):
        fleet.client.wait(poison, BOUND)
    assert sorted(map(len, fleet.calls())) == [1, 1, 1, 3]
    assert all("in work" in fleet.client.get(job).history[0]["errors"][0]["traceback"] for job in (a, b))


def test_a_cancel_ends_only_its_own_job_and_a_timeout_stops_the_call(fleet):
    fleet.start("worker")
    client = fleet.client
    fleet.hold.touch()
    waiting = client.submit(three.call("gone"))
    fleet.until("its begin", lambda: client.get(waiting).state == "running")
    client.cancel(waiting, running=True)
    fleet.until("the cancel of a job that waits", lambda: client.get(waiting).state == "cancelled")
    called, *others = client.submit_many([three.call(item) for item in "abc"])
    assert sorted(*fleet.until("the call", fleet.calls)) == ["a", "b", "c"]
    client.cancel(called, running=True)
    fleet.until("the cancel of a job in a call", lambda: client.get(called).state == "cancelled")
    fleet.hold.unlink()
    assert results(fleet, others) == ["b!", "c!"]
    for job in client.submit_many([hangs.call("x"), hangs.call("y")]):
        with pytest.raises(RunFailed, match="did not end within its timeout"):
            client.wait(job, BOUND)
    assert fleet.notes()[-1][0] == "stopped"


@pytest.mark.tier("long")
def test_a_kill_after_sigterm_is_no_crash_so_the_jobs_share_their_next_call(fleet):
    fleet.hold.touch()
    worker = fleet.start("worker", "--drain-timeout", "1h")
    jobs = fleet.client.submit_many([three.call(text) for text in "abc"])
    fleet.until("the call", fleet.calls)
    worker.terminate()
    fleet.until("its report", lambda: fleet.value("select count(*) from rota.member where stats ? 'draining'"))
    worker.kill()
    worker.wait(BOUND)
    fleet.hold.unlink()
    fleet.start("worker")
    assert (results(fleet, jobs), len(fleet.calls())) == (["a!", "b!", "c!"], 2)
    assert [error["type"] for error in fleet.client.get(jobs[0]).history[0]["errors"]] == ["WorkerStopped"]


def test_the_status_says_why_a_worker_cannot_read_the_waiting_jobs(fleet):
    fleet.start("worker")
    fleet.client.submit(Call("soon", {**soon.call("a").args, "colour": "red"}, soon.queue))
    cause = fleet.until("the problem", lambda: fleet.client.status().causes.get("unknown_argument"))
    assert "handler soon" in cause
    assert "colour" in cause
    assert "unknown_argument" in fleet.client.status().degraded


def test_a_drain_hands_waiting_jobs_back_and_a_kill_loses_none(fleet):
    worker = fleet.start("worker")
    jobs = fleet.client.submit_many([three.call("a"), three.call("b")])
    fleet.until("their begin", lambda: fleet.running_on(worker) == 2)
    worker.terminate()
    assert (worker.wait(BOUND), fleet.calls()) == (0, [])
    fleet.hold.touch()
    worker = fleet.start("worker")
    jobs.append(fleet.client.submit(three.call("c")))
    assert sorted(*fleet.until("the call", fleet.calls)) == ["a", "b", "c"]
    worker.kill()
    fleet.hold.unlink()
    fleet.start("worker")
    fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") == 3)
    assert (results(fleet, jobs), sorted(fleet.calls()[1:])) == (["a!", "b!", "c!"], [["a"], ["b"], ["c"]])
