"""A worker serves its queues round-robin, and a worker without a free slot withholds no work from the others."""

from __future__ import annotations

import pytest
from app import sleep
from rota import Client

from tests.integration.conftest import fleet_on


@pytest.fixture
def fair(store_url, broker_url, tmp_path):
    """A scheduler, and one worker with two slots for the queues a and b."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.start("scheduler")
        fleet.start("worker", *WORKER)
        fleet.until_working()
        yield fleet


WORKER = ("--queue", "a", "--queue", "b", "--concurrency", "2")


def submit(fleet, queue, seconds, number):
    with Client.open(fleet.store) as client:
        for _ in range(number):
            client.submit(sleep.call(seconds=seconds), queue=queue)


def ended(fleet, queue):
    return fleet.value("select count(*) from rota.history where queue = %s", queue)


@pytest.mark.tier("long")
@pytest.mark.parametrize("seconds", [0.1, 0.8])
def test_a_queue_with_many_jobs_does_not_hold_up_another(fair, seconds):
    submit(fair, "a", seconds, 50)
    fair.until("the first queue to be busy", lambda: ended(fair, "a"))
    submit(fair, "b", 0, 3)
    fair.until("the second queue to be done", lambda: ended(fair, "b") == 3)
    assert ended(fair, "a") < 25


def test_another_worker_can_run_the_messages_that_were_sent_to_a_full_one(fair):
    submit(fair, "a", 600, 2)
    fair.until(
        "both slots to be taken", lambda: fair.value("select count(*) from rota.run where state = 'running'") == 2
    )
    for queue in ("a", "b"):
        submit(fair, queue, 0, 10)
    fair.until(
        "the messages to be sent", lambda: fair.value("select count(*) from rota.run where dispatch is not null") == 22
    )
    fair.start("worker", *WORKER)
    fair.until("the short runs to end", lambda: ended(fair, "a") == ended(fair, "b") == 10)
