"""Each run of a bundle keeps all its promises, even if its neighbours fail."""

from contextlib import closing, contextmanager
from pathlib import Path

import pika
import pytest
from rota import Client, Submission
from rota.sched.broker.work import decode
from rota.sched.model.job import Call

from tests.conftest import BOUND
from tests.integration.conftest import Fleet

QUEUE = "rota.q.outcomes"
ENDS = """
select jsonb_object_agg(handler, ends) from (
  select handler, jsonb_agg(jsonb_build_array(outcome, attempt) order by outcome) as ends from (
    select handler, outcome, attempt from rota.history union all select handler, 'dead', attempt from rota.dead) x
  group by handler) y
"""


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with closing(Fleet(store_url, broker_url, tmp_path)) as found:
        found.env |= {"ROTA_APP": "outcomes_app:app", "PYTHONPATH": str(Path(__file__).parent), "ROTA_BUNDLE": "50"}
        yield found


def calls(*handlers):
    return [Call(name, {}, "outcomes") for name in handlers]


@contextmanager
def channel_of(fleet):
    with pika.BlockingConnection(pika.URLParameters(fleet.env["ROTA_BROKER"])) as connection:
        yield connection.channel()


def messages(fleet):
    with channel_of(fleet) as channel:
        return channel.queue_declare(QUEUE, passive=True).method.message_count


def publish(fleet, jobs, expected=1):
    """Submits jobs and waits until a scheduler has published them in `expected` messages."""
    with Client.open(fleet.store) as client:
        refs = client.submit_many(jobs)
    fleet.start("scheduler")
    confirmed = "select max(watermark) > 0 and not exists (select from rota.job) from rota.member"
    fleet.until("the confirms", lambda: fleet.value(confirmed))
    fleet.until(f"{expected} messages", lambda: messages(fleet) == expected)
    return refs


def ends(fleet):
    fleet.until("the end of all runs", lambda: not fleet.value("select count(*) from rota.run"))
    return fleet.value(ENDS)


@pytest.mark.tier("core")
def test_each_run_of_a_bundle_ends_in_its_own_way(fleet):
    fleet.env["ROTA_UNKNOWN_AFTER"] = "2"
    late = Submission(*calls("returns"), expires="1h")
    refs = publish(fleet, [late, *calls("returns", "returns", "recovers", "raises", "snoozes", "unknown")])
    fleet.db.execute("update rota.run set expires_at = now() where job_id = %s", [refs[0].id])
    fleet.rota("cancel", refs[1].id)
    worker = fleet.start("worker")
    assert ends(fleet) == {
        "returns": [["cancelled", 0], ["expired", 0], ["succeeded", 1]],
        "recovers": [["succeeded", 2]],
        "raises": [["dead", 2]],
        "snoozes": [["succeeded", 1]],
        "unknown": [["dead", 0]],
    }
    worker.terminate()
    assert worker.wait(BOUND) == 0
    assert messages(fleet) == 0


def test_a_run_that_kills_workers_takes_no_neighbour_with_it(fleet):
    publish(fleet, calls("kills_its_worker", *["returns"] * 10))
    for _ in range(2):
        worker = fleet.start("worker")
        fleet.until("the death of the worker", worker.poll)
    fleet.start("worker")
    found = ends(fleet)
    assert (found["returns"], found["kills_its_worker"][0][0]) == ([["succeeded", 1]] * 10, "dead")


@pytest.mark.tier("long")
def test_workers_share_the_long_runs_of_a_bundle_and_a_drain_hands_them_back(fleet):
    fleet.env |= {"ROTA_CONCURRENCY": "2", "ROTA_DRAIN_TIMEOUT": "6"}
    publish(fleet, calls(*["waits"] * 4))
    first, second = fleet.start("worker"), fleet.start("worker")
    fleet.until("two runs on each worker", lambda: fleet.running_on(first) == fleet.running_on(second) == 2)
    first.terminate()
    second.terminate()
    third = fleet.start("worker", "--concurrency", "4")
    fleet.until("all runs on the third worker", lambda: fleet.running_on(third) == 4)
    assert fleet.value("select max(attempt) from rota.run") == 1


@pytest.mark.tier("long")
def test_a_backlog_travels_in_bundles_until_workers_report_long_runs(fleet):
    del fleet.env["ROTA_BUNDLE"]
    publish(fleet, calls(*["hangs"] * 200), expected=4)
    fleet.start("worker", "--concurrency", "200")
    fleet.until("the length of runs", lambda: any((queue["run_s"] or 0) > 0.2 for queue in fleet.status()["queues"]))

    with channel_of(fleet) as channel, Client.open(fleet.store) as client:
        copies = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(copies, "rota.jobs", QUEUE)

        def single_messages():
            fleet.until("idle workers", lambda: not fleet.value("select count(*) from rota.run"))
            channel.queue_purge(copies)
            client.submit_many(calls(*["hangs"] * 100))
            return len(decode(fleet.until("a message", lambda: channel.basic_get(copies, auto_ack=True)[2]))) == 1

        fleet.until("single messages", single_messages)
