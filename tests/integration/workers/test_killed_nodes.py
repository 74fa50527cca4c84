"""Jobs in real processes, some of which are killed. Each job still has exactly one effect."""

from __future__ import annotations

import itertools
import json
import signal
from contextlib import closing

import pika
import pytest
from app import echo, effect, flaky_effect
from rota import Client, after, every

from tests.conftest import BOUND
from tests.field.broker import ready
from tests.integration.conftest import fleet_on, ready_fleet


@pytest.mark.tier("core")
def test_a_submitted_job_has_its_effect_once(fleet):
    job = fleet.rota("submit", "effect", "--args", '{"key": "k"}', "--key", "k").strip()
    again = fleet.rota("submit", "effect", "--args", '{"key": "k"}', "--key", "k").strip()
    assert again == job
    fleet.until("the effect", lambda: fleet.effects("k") == 1)
    fleet.until("the run to end", lambda: fleet.value("select count(*) from rota.history") == 1)
    shown = json.loads(fleet.rota("show", job, "--json"))
    assert (shown["state"], shown["history"][0]["attempt"]) == ("succeeded", 1)


def test_a_handler_that_fails_twice_succeeds_at_the_third_attempt(fleet):
    with Client.open(fleet.store) as client:
        ref = client.submit(flaky_effect.call(key="k", times=2))
    fleet.until("the effect", lambda: fleet.effects("k") == 1)
    fleet.until("the run to end", lambda: fleet.value("select count(*) from rota.history") == 1)
    errors = fleet.value("select errors from rota.history where job_id = %s", ref.id)
    assert [e["attempt"] for e in errors] == [1, 2]


def test_a_submit_can_wait_for_the_result(fleet):
    value = {"total": [1, "é"]}
    with Client.open(fleet.store) as client:
        assert client.wait(client.submit(echo.call(value)), BOUND) == value
    bound, args = str(BOUND), ("echo", "--args", json.dumps({"value": value}))
    assert json.loads(fleet.rota("submit", *args, "--wait", bound)) == value
    answer = json.loads(fleet.rota("submit", *args, "--wait", bound, "--json"))
    assert (answer["outcome"], answer["result"], answer["duplicate"]) == ("succeeded", value, False)
    broken = ("submit", "broken", "--args", '{"key": "k"}')
    assert "its outcome is dead" in fleet.rota(*broken, "--wait", bound, code=1)
    assert "has not ended after 0s: It runs at" in fleet.rota(*broken, "--in", "1h", "--wait", "0", code=1)


@pytest.mark.tier("core")
def test_a_run_that_always_fails_dies_and_can_be_redriven_with_other_arguments(fleet):
    fleet.rota("submit", "broken", "--args", '{"key": "k"}')
    fleet.until("the run to die", lambda: fleet.value("select count(*) from rota.dead") == 1)
    run = json.loads(fleet.rota("dead", "--json"))
    assert run["attempt"] == 2
    fleet.rota("redrive", f"{run['job_id']}@{run['scheduled_for']}", "--args", '{"key": "k", "fixed": true}')
    fleet.until("the effect", lambda: fleet.effects("k") == 1)
    fleet.rota("redrive", f"{run['job_id']}@{run['scheduled_for']}", code=1)


def test_a_killed_scheduler_loses_none_of_its_claimed_runs(fleet):
    with Client.open(fleet.store) as client:
        keys = [f"k{n}" for n in range(3000)]
        for n in range(0, 3000, 500):
            client.submit_many([effect.call(key=k) for k in keys[n : n + 500]])
    fleet.until("a claim", lambda: fleet.value("select count(*) from rota.run") > 0)
    fleet.nodes[0].kill()
    fleet.start("scheduler")
    fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") >= 3000)
    fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
    assert fleet.value("select count(distinct key) from demo_effect") == 3000
    assert fleet.value("select count(*) from demo_effect") == 3000


def test_no_effect_is_lost_when_the_broker_crashes_and_restarts(store_url, node, node_url, tmp_path):
    with fleet_on(store_url, node_url, tmp_path) as fleet:
        fleet.env["ROTA_CONFIRM_WINDOW"] = "40"  # so that messages are unconfirmed when the broker crashes
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            client.submit_many([effect.call(key=f"a{n}") for n in range(300)])
            fleet.until("the first effects", lambda: fleet.value("select count(*) from demo_effect") > 0)
            # RabbitMQ 3.10 never finds the leader of a quorum queue that was declared moments before a kill -9.
            client.submit(effect.call(key="older"), after(8))
            fleet.until("the queues to be older", lambda: fleet.effects("older"))
            client.submit_many([effect.call(key=f"c{n}") for n in range(300)])
            node.crash()
            client.submit_many([effect.call(key=f"b{n}") for n in range(299)])
        node.start()
        fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") >= 900)
        fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
        assert fleet.value("select count(distinct key) from demo_effect") == 900
        assert fleet.value("select count(*) from demo_effect") == 900


def test_each_process_of_a_worker_is_a_node_and_none_outlives_its_parent(fleet):
    parent = fleet.start("worker", "--processes", "2")
    workers = "select count(*) from rota.member where kind = 'worker' and state = 'live'"
    fleet.until("three workers", lambda: fleet.value(workers) == 3)
    parent.kill()
    fleet.until("the child processes to be gone", lambda: fleet.value(workers) == 1)


def test_a_worker_with_several_processes_that_cannot_start_ends_like_one_process(fleet, empty_store_url):
    fleet.env["ROTA_STORE"] = empty_store_url
    parent = fleet.start("worker", "--processes", "2")
    assert parent.wait(BOUND) == 3
    log = fleet.log_of(parent)
    assert "run `rota migrate`" in log
    assert "Traceback" not in log


@pytest.mark.tier("core")
def test_a_schedule_ticks_without_gaps(fleet):
    with Client.open(fleet.store) as client:
        client.submit(effect.call(key="tick"), every(1, misfire="run_all"), name="beat")
    fleet.until("five ticks", lambda: fleet.effects("tick") >= 5)
    fleet.rota("cancel", "beat")
    fleet.until("the claimed runs to end", lambda: not fleet.value("select count(*) from rota.run"))
    ticks = [row[0] for row in fleet.db.execute("select tick from demo_effect order by tick").fetchall()]
    assert [round((b - a).total_seconds(), 3) for a, b in itertools.pairwise(ticks)] == [1.0] * (len(ticks) - 1)


def test_the_first_job_of_a_new_queue_does_not_wait_for_a_sweep(store_url, broker_url, tmp_path):
    """The scheduler sweeps at its start, and then not for an hour."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.start("worker")
        fleet.env |= {"ROTA_BEAT": "1h", "ROTA_LEASE": "4h"}
        fleet.start("scheduler")
        fleet.until_working()
        for n in range(5):
            job = client.submit(effect.call(key=f"k{n}"), queue=f"new-{n}").id
            fleet.until("the claim", lambda job=job: not fleet.value("select 1 from rota.job where id = %s", job))


@pytest.mark.tier("core")
def test_a_service_can_submit_over_plain_amqp(fleet, make_user):
    connection = pika.BlockingConnection(pika.URLParameters(make_user("shop")))
    fleet.until_connected()
    channel = connection.channel()
    answers = channel.queue_declare("", exclusive=True).method.queue

    def submit(body: bytes) -> dict:
        properties = pika.BasicProperties(
            type="job.submit", message_id="order-7", app_id="shop", reply_to=answers, correlation_id="c"
        )
        channel.basic_publish("rota.submit", "job.submit", body, properties)
        for _, got, answer in channel.consume(answers, auto_ack=True, inactivity_timeout=BOUND):
            assert got is not None, f"no answer within {BOUND} s"
            assert got.correlation_id == "c"
            return dict(json.loads(answer))
        raise AssertionError

    first = submit(b'{"handler": "effect", "args": {"key": "amqp"}}')
    assert first["ok"]
    assert not first["duplicate"]
    assert submit(b'{"handler": "effect", "args": {"key": "amqp"}}') == {**first, "duplicate": True}
    fleet.until("the effect", lambda: fleet.effects("amqp") == 1)
    assert submit(b"{nonsense")["ok"] is False
    channel.cancel()
    assert ready(fleet.env["ROTA_BROKER"], "rota.parked") == 0
    connection.close()


def test_the_status_has_its_keys_and_its_figures_add_up(fleet):
    with Client.open(fleet.store) as client:
        client.submit_many([effect.call(key=f"k{n}") for n in range(50)])
    fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") == 50)
    fleet.until("the counters", lambda: fleet.status()["ended"]["succeeded"] == 50)
    status = fleet.status()
    assert set(status) >= {"members", "partitions", "jobs", "runs", "ended", "dead", "queues", "lag", "degraded"}
    assert status["partitions"] == {"owned": 64, "unowned": 0}
    assert {m["kind"] for m in status["members"]} == {"scheduler", "worker"}
    assert status["lag"]["queue"]["p99"] > 0


@pytest.fixture(scope="module")
def unchanged(module_store_url, module_broker_url, tmp_path_factory):
    """A fleet that stays idle, because its tests submit only invalid jobs."""
    with ready_fleet(module_store_url, module_broker_url, tmp_path_factory.mktemp("unchanged")) as found:
        yield found


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (["submit", "missing"], 1, "missing"),
        (["submit", "effect", "--args", '{"key": 7}'], 2, "key"),
        (["submit", "effect", "--args", "{"], 2, "{"),
        (["submit", "effect", "--args", '{"key": "k"}', "--cron", "0 0 31 2 *"], 2, "never fires"),
        (
            ["submit", "effect", "--args", '{"key": "k"}', "--cron", "0 0 * * *", "--tz", "Mars/Olympus"],
            2,
            "Mars/Olympus",
        ),
        (["submit", "effect", "--args", '{"key": "k"}', "--at", "2026-12-01T09:00:00"], 2, "offset"),
        (["cancel", "00000000"], 1, "00000000"),
        (["redrive"], 2, "no dead runs selected"),
        (["status", "--store", "mongodb://x/y"], 2, "mongodb"),
        (["status", "--store", "postgresql://rota:secret@127.0.0.1:1/x"], 3, "127.0.0.1"),
    ],
)
def test_invalid_input_is_rejected_with_its_value_and_changes_nothing(unchanged, args, code, message):
    output = unchanged.rota(*args, code=code)
    assert message in output
    assert "secret" not in output
    for table in ("job", "run", "history", "dead", "key where scope <> 'pass over held runs'"):  # the scheduler's own
        assert unchanged.value(f"select count(*) from rota.{table}") == 0


def test_every_command_reports_a_store_that_is_not_migrated(empty_store_url, broker_url, tmp_path):
    from tests.integration.conftest import Fleet  # noqa: PLC0415

    fleet = Fleet(empty_store_url, broker_url, tmp_path)
    try:
        for command in (["status"], ["scheduler"], ["worker"], ["submit", "effect"]):
            assert "rota migrate" in fleet.rota(*command, code=3)
    finally:
        fleet.close()


def test_a_run_whose_message_was_lost_is_found_and_executed(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_RECONCILE_AFTER"] = "2"
        fleet.start("scheduler")
        worker = fleet.start("worker")
        fleet.until_working()
        fleet.rota("submit", "effect", "--args", json.dumps({"key": "first"}))
        fleet.until("the queue to exist", lambda: fleet.effects("first") == 1)
        worker.send_signal(signal.SIGTERM)
        assert worker.wait(BOUND) == 0
        fleet.rota("submit", "effect", "--args", json.dumps({"key": "gone"}))
        with closing(pika.BlockingConnection(pika.URLParameters(broker_url))) as connection:
            channel = connection.channel()
            fleet.until("the message, to lose it", lambda: channel.basic_get("rota.q.demo", auto_ack=True)[0])
        fleet.start("worker")
        fleet.until("the effect", lambda: fleet.effects("gone") == 1)


def test_an_end_that_the_store_rejects_does_not_affect_other_runs(fleet):
    """Its run is dead, because its result could not be stored."""
    fleet.db.execute(
        "create function refuse() returns trigger language plpgsql as"
        " $$ begin raise exception 'no results of % here', new.handler; end $$;"
        "create trigger refuse before insert on rota.history for each row"
        " when (new.result is not null and new.handler = 'echo') execute function refuse()"
    )
    with Client.open(fleet.store) as client:
        client.submit_many([effect.call(key=f"n{n}") for n in range(20)] + [echo.call(value=1)])
    fleet.until("all ends", lambda: fleet.value("select count(*) from rota.history") == 20)
    assert fleet.value("select count(*) from demo_effect") == 20
    reason = fleet.until("the death", lambda: fleet.value("select reason from rota.dead where handler = 'echo'"))
    assert "cannot be stored" in reason
    assert "no results of echo here" in reason


def test_a_duty_that_fails_in_the_store_stops_no_job(fleet):
    fleet.db.execute(
        "create function refuse() returns trigger language plpgsql as $$ begin raise exception 'no duties'; end $$;"
        "create trigger refuse before update on rota.duty for each row execute function refuse()"
    )
    scheduler = fleet.nodes[0]
    fleet.until("a refusal", lambda: "no duties" in fleet.log_of(scheduler))
    with Client.open(fleet.store) as client:
        client.submit_many([effect.call(key=f"n{n}") for n in range(20)])
    fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") == 20)
    assert fleet.value("select count(*) from rota.member") == 2
