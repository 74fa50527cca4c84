"""Schedulers and workers without ROTA_BROKER, in their documented roles."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from app import broken, effect, fail, hanging_effect, snoozing_effect
from rota import Client, RunFailed

from tests import roles
from tests.integration.conftest import fleet_on, ready_fleet
from tests.waiting import BOUND


@pytest.fixture(params=["direct", "pgbouncer"])
def fleet(request, store_url, make_pgbouncer, tmp_path):
    with fleet_on(store_url, "", tmp_path) as found:
        if request.param == "pgbouncer":
            found.env["ROTA_STORE"] = make_pgbouncer(store=store_url).url
        found.start("scheduler")
        found.start("worker")
        found.until_working()
        yield found


@pytest.mark.tier("core")
def test_jobs_run_retry_die_and_are_cancelled(fleet):
    with Client.open(fleet.store) as client:
        long = client.submit(hanging_effect.call(key="never"), timeout="1h")
        many = client.submit_many([effect.call(key="many") for _ in range(200)])
        retried, dying = client.submit(fail.call(times=1)), client.submit(broken.call(key="broken"))
        assert client.wait(retried, timeout=BOUND) == 2
        fleet.until("all effects", lambda: fleet.effects("many") == len(many))
        fleet.until("the long run", lambda: fleet.value("select begun_at from rota.run where job_id = %s", long.id))
        client.cancel(long.id, running=True)
        for job, outcome in ((long, "cancelled"), (dying, "dead")):
            with pytest.raises(RunFailed) as failed:
                client.wait(job, timeout=BOUND)
            assert failed.value.outcome == outcome
    fleet.until("all messages to be settled", lambda: not fleet.value("select count(*) from rota.broker_message"))


@pytest.mark.tier("long")
def test_commands_reach_the_broker_and_say_what_needs_rabbitmq(store_url, tmp_path):
    with ready_fleet(store_url, "", tmp_path) as fleet:
        fleet.db.execute(
            "insert into rota.broker_message (queue, visible_at, properties, body) "
            """values ('rota.q.demo', now(), '{"message_id": "odd"}', 'no JSON')"""
        )
        (row,) = fleet.until("a parked message", lambda: fleet.rota("parked", "list", "--json").splitlines())
        assert (json.loads(row)["id"], json.loads(row)["queue"]) == ("odd", "rota.q.demo")
        assert "odd" in fleet.rota("parked", "list", "--store", roles.as_role("reader", store_url))
        _, checks = fleet.doctor()
        assert checks["broker"]["text"] == "messages are in the store"
        assert "not a work message" in checks["rota.parked"]["text"]
        assert "odd: dropped" in fleet.rota("parked", "drop", "--all")
        assert fleet.rota("parked", "list", "--json") == ""
        assert fleet.status()["broker"] == "the store"
        for option in ("--on", "--follow"):
            assert "events need RabbitMQ" in fleet.rota("events", option, code=2)
        refused = fleet.rota("dev", "app:app", "--broker", "local:", code=1)
        assert "stop them all first" in refused
        assert "Traceback" not in refused
        assert (
            "the schedulers and workers use the store" in fleet.doctor("--broker", "local:")[1]["same broker"]["text"]
        )


def test_the_broker_changes_under_load_there_and_back(store_url, broker_url, tmp_path):
    """The reconciler is out of reach. Each fleet leaves a backlog, and retries and snoozes in flight."""
    over, keys = threading.Event(), []

    def load():
        with Client.open(store_url) as client:
            while not over.wait(0.05):
                keys.append(key := f"load-{len(keys)}")
                client.submit(effect.call(key=key))

    with (
        fleet_on(store_url, broker_url, tmp_path) as fleet,
        Client.open(store_url) as client,
        ThreadPoolExecutor() as pool,
    ):
        fleet.env["ROTA_RECONCILE_AFTER"] = "1d"
        loading = pool.submit(load)
        try:
            for turn, (broker, other) in enumerate([(broker_url, "store"), ("store", broker_url)]):
                fleet.env["ROTA_BROKER"] = broker
                scheduler, worker = fleet.start("scheduler"), fleet.start("worker")
                client.submit(snoozing_effect.call(key=f"soon-{turn}", seconds=8))
                client.submit(snoozing_effect.call(key=f"tomorrow-{turn}", seconds=86_400))
                snoozed = "select count(*) from rota.run where args->>'key' = %s and state = 'retrying'"
                fleet.until("a snooze", lambda turn=turn, snoozed=snoozed: fleet.value(snoozed, f"tomorrow-{turn}"))
                kind = ("worker", "scheduler")[turn]
                assert "To change the broker, stop them all first" in fleet.rota(kind, "--broker", other, code=1)
                worker.terminate()
                assert worker.wait(BOUND) == 0
                fleet.until(
                    "a backlog", lambda: fleet.value("select count(*) from rota.run where state = 'waiting'") > 20
                )
                scheduler.terminate()
                assert scheduler.wait(BOUND) == 0
            fleet.env["ROTA_BROKER"] = broker_url
            fleet.start("worker")
            fleet.start("scheduler")
            fleet.until("the snoozed jobs", lambda: fleet.effects("soon-0") and fleet.effects("soon-1"))
        finally:
            over.set()
        loading.result()
        fleet.until("the backlog", lambda: fleet.value("select count(*) from demo_effect") >= len(keys) + 2)
        effects = fleet.value("select array_agg(key) from demo_effect")
        assert sorted(effects) == sorted([*keys, "soon-0", "soon-1"])
        waits = "select min(begun_at - due_at) >= interval '8 s' from rota.history where handler = 'snoozing_effect'"
        assert fleet.value(waits)
        assert fleet.value("select count(*) from rota.run where ready_at = retry_at") == 2
        assert fleet.value("select count(*) from rota.broker_message") == 0


def test_the_default_broker_does_not_hide_what_is_parked_in_rabbitmq(store_url, broker_url, tmp_path):
    with ready_fleet(store_url, broker_url, tmp_path) as fleet:
        del fleet.env["ROTA_BROKER"]
        assert "set ROTA_BROKER" in fleet.rota("parked", "list", code=2)
