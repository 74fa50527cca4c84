"""A busy worker divides its starts by the weights of its queues."""

from contextlib import closing
from pathlib import Path

import pika
import pytest
from rota import Client
from rota.sched.model.job import Call

from tests.integration.conftest import Fleet

STARTS = 270
BACKLOGS = {"bulk": 200, "urgent": 400}
EIGHT = ("--queue", "urgent:8", "--queue", "bulk:1")


@pytest.mark.parametrize(
    ("handler", "bundle", "options", "weight"),
    [
        pytest.param("threaded", 1, EIGHT, 8, id="sync"),
        pytest.param("awaited", 5, EIGHT, 8, id="async-in-bundles"),
        pytest.param("writing", 5, (), 2, id="writes-in-bundles-by-the-weights-of-the-app"),
        pytest.param("isolated", 1, EIGHT, 8, id="isolated"),
        pytest.param(
            "threaded", 1, (*EIGHT, "--broker", "store"), 8, id="postgres-alone", marks=pytest.mark.tier("core")
        ),
    ],
)
def test_starts_follow_the_weights(store_url, broker_url, tmp_path, handler, bundle, options, weight):
    """After the gate, the runs are so short that the prefetch of the heavy queue runs dry."""
    marks, gate = tmp_path / "marks", tmp_path / "gate"
    marks.touch()
    alone = "store" in options
    with closing(Fleet(store_url, "store" if alone else broker_url, tmp_path)) as fleet:
        fleet.env |= {"ROTA_APP": "weights_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        fleet.env |= {"ROTA_BUNDLE": str(bundle), "MARKS": str(marks), "GATE": str(gate)}
        fleet.db.execute("create table note (n int); grant all on note to public")
        with Client.open(fleet.store) as client:
            for queue, number in BACKLOGS.items():
                client.submit_many([Call(handler, {"queue": queue}, queue)] * number)
        fleet.start("scheduler")
        if alone:
            fleet.until(
                "the backlogs",
                lambda: fleet.value("select count(*) from rota.broker_message") >= sum(BACKLOGS.values()),
            )
        else:
            with pika.BlockingConnection(pika.URLParameters(broker_url)) as connection:
                fleet.until(
                    "the backlogs", lambda: all(ready(connection, q) * bundle >= n for q, n in BACKLOGS.items())
                )
        worker = fleet.start("worker", *options, "--concurrency", "2", "--prefetch", "4")
        fleet.until("both slots to be busy", lambda: len(marks.read_text().split()) >= 2)
        gate.touch()
        fleet.until("the starts", lambda: len(marks.read_text().split()) > STARTS)
        assert marks.read_text().split()[:STARTS].count("bulk") == pytest.approx(STARTS / (weight + 1), rel=0.1)
        assert f"queues bulk:1, urgent:{weight}" in fleet.log_of(worker)


def ready(connection, queue):
    """The number of messages in a queue, which the scheduler may not have declared yet."""
    try:
        with connection.channel() as channel:
            return channel.queue_declare(f"rota.q.{queue}", passive=True).method.message_count
    except pika.exceptions.ChannelClosedByBroker:
        return 0
