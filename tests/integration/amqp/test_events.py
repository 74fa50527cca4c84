"""Services that subscribe to `rota.events` get every event at least once, and none about something that did not happen."""

import json
import random
import signal
import subprocess
from contextlib import closing

import pika
import psycopg
import pytest
from app import broken, effect, flaky_effect, slow_effect
from rota import Client
from rota.sched.gateway import schemas

from tests import forks, roles
from tests.conftest import BOUND

HISTORY = """
select 'run.' || outcome, job_id::text, fence from rota.history where claimed_at is not null
union all select 'run.dead', job_id::text, fence from rota.dead
"""


class Listener:
    """A service that subscribes to events."""

    def __init__(self, broker, key="run.dead.#"):
        self.connection = pika.BlockingConnection(pika.URLParameters(broker))
        self.channel = self.connection.channel()
        self.queue = self.channel.queue_declare("", exclusive=True).method.queue
        self.channel.queue_bind(self.queue, "rota.events", key)

    def next(self, bound=BOUND):
        for method, properties, body in self.channel.consume(self.queue, auto_ack=True, inactivity_timeout=bound):
            assert method is not None, f"no event within {bound} s"
            event = json.loads(body)
            schemas.check("event", event)
            assert properties.message_id == event["id"]
            return method.routing_key, event
        raise AssertionError

    def waiting(self):
        """All events that have arrived, by id. An event that was published twice has the same content."""
        found = {}
        while (got := self.channel.basic_get(self.queue, auto_ack=True))[0] is not None:
            event = json.loads(got[2])
            assert found.setdefault(event["id"], event) == event
        return found

    def close(self):
        self.connection.close()


@pytest.mark.tier("core")
def test_the_death_of_a_run_is_published(fleet):
    fleet.until_connected()
    with closing(Listener(fleet.env["ROTA_BROKER"])) as listener, Client.open(fleet.store) as client:
        ref = client.submit(broken.call(key="k"), queue="demo")
        key, event = listener.next()
        assert key == "run.dead.demo.broken"
        assert (event["data"]["job_id"], event["data"]["attempts"]) == (ref.id, 2)
        (dead,) = client.get(ref.id).dead
        assert (event["data"]["reason"], event["data"]["scheduled_for"]) == (dead["reason"], dead["scheduled_for"])


def test_no_event_is_missing_or_untrue_although_nodes_are_killed(fleet):
    fleet.until_connected()
    fleet.rota("events", "--on")
    moments = random.Random(7)
    with closing(Listener(fleet.env["ROTA_BROKER"], "#")) as listener, Client.open(fleet.store) as client:
        submitted = set()
        for kill in range(6):
            calls = [effect.call(key=f"{kill}-{n}") for n in range(30)] + [broken.call(key=f"b{kill}")]
            calls += [flaky_effect.call(key=f"f{kill}-{n}", times=1) for n in range(5)]
            submitted |= {ref.id for ref in client.submit_many(calls)}
            with psycopg.connect(fleet.store) as connection:
                client.submit(effect.call(key="never"), connection=connection)
                connection.rollback()
            enough = moments.randrange(1, 30)
            fleet.until("some effects", lambda kill=kill, enough=enough: _effects(fleet, kill) >= enough)
            kind, victim = [("scheduler", 0), ("worker", 1)][kill % 2]
            fleet.nodes[victim].kill()
            fleet.nodes[victim].wait()
            fleet.nodes[victim] = fleet.start(kind)
        finished = "select not exists (select from rota.job) and not exists (select from rota.run)"
        fleet.until("all runs to end", lambda: fleet.value(finished))
        fleet.until("all events to be published", lambda: not fleet.value("select count(*) from rota.event"))
        events = [(each["type"], each["data"]["job_id"]) for each in listener.waiting().values()]
        ended = [(kind, job) for kind, job, _ in fleet.db.execute(HISTORY).fetchall()]
    assert sorted(job for kind, job in events if kind == "job.submitted") == sorted(submitted)
    live = {"job.submitted", "run.started", "run.failed"}
    assert sorted(each for each in events if each[0] not in live) == sorted(ended)
    assert {job for kind, job in events if kind == "run.started"} == submitted
    assert (
        len([kind for kind, _ in events if kind == "run.failed"]) >= 6 * 6
    )  # five flaky runs and a broken one each time


def _effects(fleet, kill):
    return fleet.value("select count(*) from demo_effect where key like %s", f"{kill}-%")


def test_a_dead_worker_has_its_poisoned_run_reported(fleet):
    fleet.until_connected()
    with closing(Listener(fleet.env["ROTA_BROKER"])) as listener, Client.open(fleet.store) as client:
        ref = client.submit(slow_effect.call(key="k", hold=60, pause=60))
        worker = fleet.nodes[1]
        fleet.until("the run to begin", lambda: fleet.running_on(worker) == 1)
        fleet.db.execute("update rota.run set losses = 2")
        worker.kill()
        fleet.until_dead(worker)
        key, event = listener.next()
        assert key == "run.dead.demo.slow_effect"
        data = event["data"]
        assert (data["job_id"], data["reason"]) == (ref.id, "poison: 3 workers were lost while they ran it")


def test_the_command_shows_switches_and_follows_events(fleet):
    fleet.until_connected()
    types = json.loads(fleet.rota("events", "--json"))["types"]
    assert (types["run.dead"], types["run.failed"]) == ("always", "off")
    assert "run.ended" in fleet.rota("events", "--on", "run.ended", code=2)
    assert "run.dead is always on" in fleet.rota("events", "--off", "run.dead", code=1)
    assert "run.failed     on" in fleet.rota("events", "--on", "run.failed")
    with (
        subprocess.Popen(
            [forks.program("rota"), "events", "--follow", "run.failed", "run.succeeded", "--queue", "demo", "--json"],
            env=fleet.env,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as follower,
        Client.open(fleet.store) as client,
    ):
        assert "switched off: run.succeeded; `rota events --on" in follower.stderr.readline()
        ref = client.submit(flaky_effect.call(key="k", times=1))
        event = json.loads(follower.stdout.readline())
        assert (event["type"], event["data"]["job_id"]) == ("run.failed", ref.id)
        assert event["data"]["reason"] == "RuntimeError: planned failure 1 of 1"
        follower.send_signal(signal.SIGINT)
        assert follower.wait(BOUND) == 130
    assert "run.failed     off" in fleet.rota("events", "--off")


def test_clients_cause_events_without_a_right_to_write_them(fleet):
    fleet.rota("events", "--on", "job.submitted")
    with closing(Listener(fleet.env["ROTA_BROKER"], "job.submitted.#")) as listener:
        with Client.open(roles.as_role("client", fleet.store)) as client:
            ref = client.submit(effect.call(key="k"))
        assert listener.next()[1]["subject"] == ref.id
