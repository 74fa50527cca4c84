"""`rota doctor` on a healthy fleet, and the problems that it finds."""

from __future__ import annotations

import signal
import socket
from contextlib import closing
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
from rota import Call, Client
from rota.cli.commands import doctor as doctor_command
from rota.cli.commands.doctor import examine
from rota.sched.broker.messages import PROBE
from rota.sched.broker.rabbitmq import policies
from rota.sched.broker.topology import delay_route
from rota.sched.model.names import HandlerRow
from rota.sched.node.settings import Settings
from rota.sched.store import open_store
from rota.sched.store.postgres.create_history_days import make_history
from rota.sched.store.postgres.reading.doctor import id_check
from rota.sched.store.postgres.versions import LATEST
from rota.sched.store.values import NewNode
from rota.sched.timing.zones import zone_source

from tests.conftest import ALARMS, BOUND, low_on
from tests.field.broker import channel
from tests.field.test_dead_letters import set_policy
from tests.waiting import until


@pytest.mark.tier("core")
def test_a_healthy_fleet_passes_all_checks(fleet):
    fleet.rota("submit", "noop")
    fleet.until("the job", lambda: fleet.value("select count(*) from rota.history") == 1)
    # A node's first heartbeat may precede its broker connection. The second one corrects the status.
    fleet.until("a healthy doctor", lambda: fleet.doctor()[0] == 0)
    code, checks = fleet.doctor()
    assert code == 0, [check for check in checks.values() if check["state"] != "ok"]
    assert {"store", "clock", "history", "members", "broker", "topology", "numbers"} <= checks.keys()
    assert {"transaction ids", "multixact ids", "policies"} <= checks.keys()
    assert all(check["remedy"] for check in checks.values() if check["state"] != "ok")


@pytest.mark.tier("long")
def test_parked_messages_are_reported_with_their_reasons_and_a_remedy(fleet):
    fleet.until_connected()
    with channel(fleet.env["ROTA_BROKER"]) as publishing:
        publishing.basic_publish("rota.submit", "job.submit", b"no JSON", pika.BasicProperties(type="job.submit"))
        publishing.basic_publish("rota.submit", "job.sumbit", b"{}")
        publishing.basic_publish(*delay_route(1, "gone"), b"{}")
        publishing.basic_publish("rota.dead", "", b"{}", pika.BasicProperties(type=PROBE))
    fleet.until("three to be parked", lambda: fleet.status()["parked"] == 3)
    assert "parked" in fleet.status()["degraded"]
    code, checks = fleet.doctor()
    assert code == 0
    text = checks["rota.parked"]["text"]
    assert text.startswith("3 messages are parked: 1 because ")
    assert "it left the delay ladder for queue gone, which did not exist" in text
    assert "routing key 'job.sumbit' is not a command" in text
    assert "Expecting value" in text
    assert "rota parked list" in checks["rota.parked"]["remedy"]
    assert "rota.dead" not in checks


def test_a_worker_does_not_start_beside_another_app_with_its_handler_name_and_queue(fleet):
    with Client.open(fleet.store) as client:
        other = client.run(client.store.join(NewNode("worker", "host", 1, "0", lease=3600)))
        client.run(client.store.declare(other, [HandlerRow("echo", "other", "demo", {})], ["demo"]))
    worker = fleet.start("worker")
    assert worker.wait(60) == 1
    assert "apps demo and other both have a handler 'echo'" in fleet.log_of(worker)


def test_apps_with_a_handler_name_and_a_queue_in_common_are_reported_by_doctor(fleet):
    with Client.open(fleet.store) as client:
        client.run(client.store.announce([HandlerRow("echo", "other", "demo", {})], ["demo"]))
    fleet.start("worker")
    warning = "apps demo and other each have a handler 'echo' and serve queue demo"
    fleet.until("the status", lambda: "handler_clash" in fleet.status()["degraded"])
    code, checks = fleet.doctor()
    assert (code, checks["handlers"]["state"]) == (1, "failed")
    assert warning in checks["handlers"]["text"]


def test_doctor_finds_and_fixes_numbers_that_went_back_when_a_backup_was_restored(fleet):
    scheduler, worker = fleet.nodes
    worker.send_signal(signal.SIGTERM)
    assert worker.wait(BOUND) == 0
    fleet.value("select setval('rota.number', 1000)")
    fleet.rota("submit", "noop")
    fleet.until("the message", lambda: fleet.doctor()[1].get("consumers"))
    scheduler.send_signal(signal.SIGTERM)
    assert scheduler.wait(BOUND) == 0
    for statement in ("delete from rota.run", "delete from rota.member", "select setval('rota.number', 10)"):
        fleet.db.execute(statement)  # as in an older backup

    code, checks = fleet.doctor()
    assert code == 1
    assert checks["numbers"]["state"] == "failed"
    assert "--fix-fence" in checks["numbers"]["remedy"]
    assert fleet.doctor("--fix-fence")[1]["numbers"]["state"] == "ok"
    assert fleet.doctor()[1]["numbers"]["state"] == "ok"
    assert fleet.value("select last_value from rota.number") > 1001


@pytest.mark.parametrize(("schema", "remedy"), [("0007", "run `rota migrate`"), ("9999", "upgrade Rota on this host")])
def test_a_schema_of_another_version_fails_and_names_the_remedy(store_url, schema, remedy):
    with psycopg.connect(store_url) as connection:
        connection.execute("update rota.migration set version_num = %s", [schema])
    (store,) = [check for check in examine(Settings(store=store_url)) if check.name == "store"]
    assert store.state == "failed"
    assert store.remedy.startswith(remedy)


@pytest.fixture
def checked_policies(store_url, broker_url, services, management, monkeypatch):
    """Runs the checks of policies against the management API of the test broker, which needs the tag `management`."""
    user = urlsplit(broker_url).username
    management.request("PUT", f"/api/users/{user}", {"password": user, "tags": "management"})
    monkeypatch.setattr(policies, "PORT", urlsplit(services.management).port or policies.PORT)
    settings = Settings(store=store_url, broker=broker_url)
    return lambda: [check for check in examine(settings) if check.name == "policies"]


def test_policies_that_drop_messages_are_reported_with_their_queues(checked_policies, management, broker_url):
    assert [check.state for check in checked_policies()] == ["ok"]
    set_policy(
        management, broker_url, "^rota.commands$", **{"expires": 600_000, "max-length": 10, "overflow": "drop-head"}
    )
    (check,) = checked_policies()
    assert (check.state, check.text) == (
        "warning",
        "policy policy sets expires 600000, max-length 10, overflow drop-head for rota.commands",
    )


def test_a_setting_names_the_management_api(store_url, broker_url, services, management):
    def checks(url):
        settings = Settings(store=store_url, broker=broker_url, broker_management=url)
        assert urlsplit(url).password not in (
            urlsplit(settings.to_json()["broker_management"]).password,
            *repr(settings).split(),
        )
        return [check for check in examine(settings) if check.name == "policies"]

    set_policy(management, broker_url, "^rota.delay", **{"dead-letter-routing-key": "failed"})
    exchanges = {"pattern": "^rota.jobs$", "apply-to": "exchanges", "definition": {"alternate-exchange": "rest"}}
    management.request("PUT", f"/api/policies{urlsplit(broker_url).path}/rest", exchanges)
    operators = {"pattern": "^rota.commands$", "apply-to": "queues", "definition": {"message-ttl": 5}}
    management.request("PUT", f"/api/operator-policies{urlsplit(broker_url).path}/short", operators)
    ladder, jobs, commands = sorted(checks(services.management), key=lambda check: check.text)
    assert commands.text == "policy short sets message-ttl 5 for rota.commands"
    assert "dead-letter-routing-key failed for rota.delay.v1.00 and 17 more" in ladder.text
    assert ladder.remedy.startswith("retries lose their route")
    assert (jobs.state, jobs.text) == ("warning", "policy rest sets alternate-exchange rest for rota.jobs")
    api = urlsplit(services.management)
    for wrong, text in (("http", "it answered 401"), ("amqp", "give a URL such as https://")):
        (check,) = checks(f"{wrong}://nobody:secret@{api.hostname}:{api.port}")
        assert (check.state, text in check.text, "secret" in check.text) == ("warning", True, False)


def test_policies_are_not_checked_if_the_management_api_does_not_answer(checked_policies, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setattr(policies, "PORT", silent.getsockname()[1])
        monkeypatch.setattr(policies, "TIMEOUT", 0.1)
        (check,) = checked_policies()
    assert check.state == "ok"
    assert check.text.startswith("not checked: this needs the management API on port ")


@pytest.mark.parametrize(("age", "state"), [(210_000_000, "ok"), (500_000_000, "warning"), (1_300_000_000, "failed")])
def test_transaction_ids_are_reported_long_before_they_run_out(age, state):
    check = id_check("transaction ids", age, 200_000_000)
    assert (check.state, bool(check.remedy)) == (state, state != "ok")


@pytest.mark.parametrize("resource", ALARMS)
def test_an_alarm_of_the_broker_is_named(store_url, node, node_url, resource):
    with low_on(resource, node):
        until(lambda: resource in node.eval("rabbit_alarm:get_alarms()."), "the alarm")
        failed = [check for check in examine(Settings(store=store_url, broker=node_url)) if check.state == "failed"]
    (alarm,) = [check for check in failed if check.name not in {"no_scheduler", "no_worker"}]
    assert alarm.text.startswith(f"RabbitMQ has a {resource} alarm")


def test_nodes_report_their_zone_rules_and_clocks(fleet):
    fleet.until("both clocks", lambda: len(fleet.doctor()[1]["clock"]["figures"]) == 3)
    assert list(fleet.doctor()[1]["zones"]["figures"].values()) == [zone_source().iana] * 3


SILENT = """insert into rota.member (id, kind, host, pid, version, lease_s, beat_at) overriding system value
values (999, 'worker', 'gone', 1, (select max(version) from rota.member), 5, now() - interval '20 s')"""
AHEAD = """insert into rota.member (id, kind, state, host, pid, version, ended_at, watermark) overriding system value
values (998, 'scheduler', 'left', 'gone', 1, (select max(version) from rota.member), now(), 1000000000)"""
NO_DAYS = """do $$ declare day regclass; begin
  for day in select inhrelid::regclass from pg_inherits where inhparent = 'rota.history'::regclass
      and right(inhrelid::regclass::text, 8) > to_char(now() at time zone 'utc', 'YYYYMMDD') loop
    execute format('drop table %s', day);
  end loop; end $$"""
CLASH = """insert into rota.handler (name, app, queue, args_schema, seen_at) values ('echo', 'other', 'demo', '{}', now());
insert into rota.served (queue, app, seen_at) values ('demo', 'other', now())"""
SEEDED = {
    "paused": ("update rota.queue set paused = true", "update rota.queue set paused = false"),
    "paused jobs": ("update rota.job set paused = true", "update rota.job set paused = false"),
    "members": (
        "update rota.member set version = '99.0.1' where kind = 'worker'",
        "update rota.member set version = (select min(version) from rota.member)",
    ),
    "silent": (SILENT, "delete from rota.member where id = 999"),
    "handlers": (CLASH, "delete from rota.handler where app = 'other'; delete from rota.served where app = 'other'"),
    "queues": ("insert into rota.queue (name) values ('no name')", "delete from rota.queue where name = 'no name'"),
    "numbers": (AHEAD, "delete from rota.member where id = 998"),
    "history": (NO_DAYS, None),
}
"""Faults in the store, by the check that finds them: the statements that cause and undo them. None stands for housekeeping."""


def test_doctor_finds_each_of_twelve_seeded_faults_and_nothing_else(fleet, monkeypatch):
    """The faults come one after the other, on a stack that works."""
    monkeypatch.setattr(doctor_command, "STALE_YEARS", 1000)  # the locked tzdata gets older
    fleet.rota("submit", "noop")
    fleet.rota("submit", "noop", "--every", "1h", "--name", "hourly")
    settings = Settings(store=fleet.store, broker=fleet.env["ROTA_BROKER"])

    def problems():
        return {check.name for check in examine(settings) if check.state != "ok"}

    def healthy(after):
        fleet.until(f"a healthy stack after {after}, not {problems()}", lambda: not problems())

    # The administrator of the tests is named like Rota's schema, which is a fault of its own.
    fleet.db.execute(f"alter database {fleet.db.info.dbname} set search_path = public")
    healthy("its start")
    for name, (seed, undo) in SEEDED.items():
        fleet.db.execute(seed)
        assert name in problems()
        if undo is None:
            with Client.open(fleet.store) as client:
                client.run(make_history())
        else:
            fleet.db.execute(undo)
        healthy(name)
    with channel(fleet.env["ROTA_BROKER"]) as broker:
        broker.basic_publish("rota.submit", "job.submit", b"no JSON", pika.BasicProperties(type="job.submit"))
        fleet.until("rota.parked", lambda: "rota.parked" in problems())
        fleet.rota("parked", "drop", "--all")
        healthy("rota.parked")
        # The scheduler restores the binding twice a minute, so it may once be faster than doctor.
        assert any(broker.queue_unbind("rota.dead", "rota.dead", "") and "dead letters" in problems() for _ in range(2))
        healthy("dead letters")
    scheduler, worker = fleet.nodes
    worker.terminate()
    assert worker.wait(BOUND) == 0
    assert "no_worker" in problems()
    scheduler.terminate()
    assert scheduler.wait(BOUND) == 0
    assert "no_scheduler" in problems()


def test_doctor_does_not_ask_for_a_worker_for_the_message_of_a_cancelled_run(fleet):
    with Client.open(fleet.store) as client:
        job = client.submit(Call("noop", {}, "mial"))
        fleet.until("the message", lambda: fleet.doctor()[1].get("consumers"))
        client.cancel(job)
    fleet.until("the next figures of the scheduler", lambda: "consumers" not in fleet.doctor()[1])


def test_the_tables_of_a_newer_release_are_not_taken_for_those_of_the_user(fleet):
    def remedy():
        with closing(open_store(fleet.store)) as store:
            return " ".join(each.remedy for each in store.side_effects())

    fleet.db.execute(f"alter database {fleet.db.info.dbname} set search_path = rota, public")
    fleet.db.execute("create table rota.novelty ()")
    fleet.db.execute("update rota.migration set version_num = %s", [LATEST])
    assert "alter table rota.novelty" in remedy()
    fleet.db.execute("update rota.migration set version_num = %s", [f"{int(LATEST) + 1:04}"])
    assert "alter table" not in remedy()
