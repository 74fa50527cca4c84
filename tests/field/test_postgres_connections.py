"""Postgres connections: poolers, failovers, and commits whose answer is lost."""

from __future__ import annotations

import signal
import time

import psycopg
import pytest
import sqlalchemy as sa
from app import effect, flaky_effect, plain
from rota import Client
from rota.sched.model.attempts import End
from rota.sched.store import open_store

from tests.field.relay import LostCommits, Relay
from tests.integration.conftest import fleet_on


def test_pgc_01_everything_works_behind_a_pooler_in_transaction_mode(
    empty_store_url, broker_url, make_pgbouncer, tmp_path
):
    """All clients share five sessions, which the pooler lends for one transaction at a time. One scheduler is killed.

    Without `connection.prepare_threshold = None` in `examine` (sched/store/postgres/connections/hosts.py), prepared statements are unknown.
    """
    pooler = make_pgbouncer(store=empty_store_url)
    open_store(pooler.url).migrate()
    with fleet_on(empty_store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_STORE"] = pooler.url
        for kind in ("scheduler", "scheduler", "worker", "worker"):
            fleet.start(kind)
        fleet.until_working()
        with Client.open(pooler.url) as client:
            for n in range(0, 500, 50):
                client.submit_many([effect.call(key=f"k{n + m}") for m in range(50)])
            fleet.nodes[0].kill()
            for n in range(20):
                client.submit(flaky_effect.call(key=f"f{n}", times=1))
        fleet.until_connected()
        fleet.until("a status without warnings", lambda: fleet.status()["degraded"] == [])
        fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") == 520)
        assert fleet.value("select count(*) from demo_effect") == 520
        assert fleet.value("select count(distinct key) from demo_effect") == 520
        assert fleet.value("select max(attempt) from demo_effect where key like 'k%%'") == 1
        assert "behind a pooler" in fleet.log_of(fleet.nodes[1])


COMMITS = {
    "transaction of a handler": "insert into demo_effect",
    "submit": "insert into rota.key as k",
    "submit of a plain job": "insert into rota.job (id, part, next_run_at, scheduled_for,",
    "claim": "delete from rota.job j using due",
    "dispatch": "dispatch = case when x.limit_group is null",
    "begin": "set state = 'running', owner",
    "finish": "from gone where outcome <> 'dead'",
    "retry": "dispatch = case when not x.again",
}
"""Text in the statements of each kind of transaction, to recognize it."""


def test_pgc_06_a_commit_whose_answer_is_lost_has_one_effect(store_url, broker_url, tmp_path):
    """Without UNDO_REPEATED (sched/store/postgres/jobs/submit.py), a job runs twice. Some run never ends without `adopt` in LOST
    (sched/store/postgres/upkeep/sweep_dead_nodes.py), `redispatch=True` in `compare` (sched/store/postgres/runs/begin_and_end.py), or
    `self._explain(attempt.delivered, standing)` (workers/pipeline.py).
    """
    with LostCommits(store_url, COMMITS, 2) as relay, fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_STORE"] = relay.url
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        with Client.open(relay.url) as client:
            for n in range(20):
                client.submit(effect.call(key=f"e{n}"))
                client.submit(plain.call(key=f"p{n}"))
                client.submit(flaky_effect.call(key=f"f{n}", times=1), key=f"f{n}")
        fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") >= 60)
        assert not +relay.left
        assert fleet.value("select count(*) from rota.history") == 60
        assert fleet.value("select count(*) from rota.run") + fleet.value("select count(*) from rota.job") == 0
        for table, prefixes in (("demo_effect", "ef"), ("demo_plain", "p")):
            rows = fleet.db.execute(f"select key, count(*) from {table} group by key").fetchall()
            assert dict(rows) == {f"{prefix}{n}": 1 for prefix in prefixes for n in range(20)}


# Each process has one connection of each kind, except for the pools of handlers.
MORE_THAN_TWO = """
select application_name, count(*) from pg_stat_activity
where datname = current_database() and application_name like 'rota %' and application_name <> 'rota handlers'
group by 1 having count(*) > 2
"""


@pytest.mark.tier("long")
def test_repeated_short_outages_of_the_store_lose_no_job_and_end_no_process(store_url, broker_url, tmp_path):
    """The store stops answering again and again. Every other time, its connections break as well, so commits are in doubt and
    memberships end. Without `except RotaError` in `run` (sched/scheduler/service.py), a scheduler ends with its membership.
    """
    with Relay(store_url) as relay, fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_STORE"] = relay.url
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        with Client.open(store_url) as client:
            for n in range(10):
                client.submit_many([each.call(key=f"{n}-{m}") for m in range(10) for each in (effect, plain)])
                relay.hold()
                time.sleep(0.5)
                if n % 2:
                    relay.cut()
                relay.release()
                time.sleep(0.1)
        fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") >= 200)
        fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
        rows = fleet.db.execute("select key, count(*) from demo_effect group by key").fetchall()
        assert dict(rows) == {f"{n}-{m}": 1 for n in range(10) for m in range(10)}
        assert fleet.value("select count(*) from rota.history where outcome <> 'succeeded'") == 0
        assert [node.poll() for node in fleet.nodes] == [None, None]
        assert not any("Traceback" in fleet.log_of(node) for node in fleet.nodes)
        fleet.until("the sessions that were cut off to end", lambda: not fleet.db.execute(MORE_THAN_TWO).fetchall())


def test_pgc_03_connections_to_a_store_that_became_read_only_are_closed(fleet):
    """After a failover, connections to the old primary may survive, but it refuses every write.

    Without `errors.ReadOnlySqlTransaction` in `_LOST` (sched/store/postgres/connections/connection.py), they are used for ever.
    """
    database = fleet.value("select current_database()")
    fleet.db.execute(f"alter database {database} set default_transaction_read_only = on")
    fleet.db.execute(
        "select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database()"
        " and application_name like 'rota %'"
    )
    assert "read-only" in fleet.rota("submit", "effect", "--args", '{"key": "k"}', code=3)
    fleet.until("both to be refused", lambda: all("read-only" in fleet.log_of(m) for m in fleet.nodes))
    fleet.db.execute(f"alter database {database} reset default_transaction_read_only")
    fleet.rota("submit", "effect", "--args", '{"key": "k"}')
    fleet.until("the effect", lambda: fleet.effects("k") == 1)
    assert [node.poll() for node in fleet.nodes] == [None, None]


@pytest.mark.parametrize("first", ["the handler", "the completion"])
def test_pgc_03_handlers_connections_to_a_read_only_store_are_closed(cluster, first):
    """The first refused write is the handler's own or the completion of its run.

    Without `context.is_disconnect = True` (sched/store/postgres/connections/engines.py), the pool returns the same connection again.
    """
    *_, begun = cluster.started()
    finish = cluster.store.settle([End(begun.key, begun.fence, "succeeded")])
    (database,) = cluster.sql("select current_database()")[0]
    cluster.sql("create table mine (n int)")
    engine = cluster.store.engine("handlers", 1)

    def work():
        with engine.connect() as connection:
            if first == "the handler":
                connection.execute(sa.text("insert into mine values (1)"))
            cluster.store.drive(connection, finish)
            connection.commit()

    cluster.sql(f"alter database {database} set default_transaction_read_only = on")
    with pytest.raises((sa.exc.DBAPIError, psycopg.Error), match="read-only"):
        work()
    with psycopg.connect(cluster.testbed.url, options="-c default_transaction_read_only=off") as admin:
        admin.execute(f"alter database {database} reset default_transaction_read_only")
    work()
    engine.dispose()
    assert cluster.outcomes(begun.key.job_id) == ["succeeded"]


REPLICATED = ("rota.job", "rota.run", "rota.history", "rota.key", "demo_effect")


def keep(fleet):
    """Copies the tables as a standby would have received them."""
    with fleet.db.transaction():
        for table in REPLICATED:
            fleet.db.execute(f"create table kept_{table.replace('.', '_')} as table {table}")


def go_back(fleet):
    """Restores the copies, as if the standby took over."""
    with fleet.db.transaction():
        for table in REPLICATED:
            fleet.db.execute(f"truncate {table}")
            fleet.db.execute(f"insert into {table} select * from kept_{table.replace('.', '_')}")


def test_pgc_04_a_run_that_waits_again_after_a_failover_is_found_without_its_message(store_url, broker_url, tmp_path):
    """Without the last branch of LOST (sched/store/postgres/upkeep/sweep_dead_nodes.py), the run waits for ever."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_RECONCILE_AFTER"] = "2"
        fleet.start("scheduler")
        fleet.start("worker", "--queue", "other")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            client.submit_many([effect.call(key=f"e{n}") for n in range(5)])
        fleet.until("all to wait", lambda: fleet.value("select count(*) from rota.run where state = 'waiting'") == 5)
        keep(fleet)
        fleet.start("worker")
        fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") == 5)
        go_back(fleet)
        fleet.until("all to end again", lambda: fleet.value("select count(*) from rota.history") == 5)
        assert [fleet.effects(f"e{n}") for n in range(5)] == [1] * 5


def test_pgc_04_jobs_run_again_if_a_failover_lost_the_record_of_their_runs(fleet):
    """The standby lags behind when it takes over, but the broker does not. CLAIM (sched/store/postgres/runs/claim.py) depends on
    nothing but the store, and no node remembers anything that would keep a job from running again.
    """
    scheduler, _ = fleet.nodes
    scheduler.send_signal(signal.SIGSTOP)
    with Client.open(fleet.store) as client:
        for n in range(20):
            client.submit(effect.call(key=f"e{n}"))
            client.submit(plain.call(key=f"p{n}"))
        keep(fleet)
        assert fleet.value("select count(*) from kept_rota_job") == 40
        client.submit(effect.call(key="lost"))
    scheduler.send_signal(signal.SIGCONT)
    fleet.until("all to end", lambda: fleet.value("select count(*) from rota.history") == 41)
    go_back(fleet)
    fleet.until("all to end again", lambda: fleet.value("select count(*) from rota.history") == 40)
    effects = fleet.db.execute("select key, count(*) from demo_effect group by key").fetchall()
    assert dict(effects) == {f"e{n}": 1 for n in range(20)}
    again = "select count(*), count(distinct (key, job, tick)) from demo_plain"
    assert fleet.db.execute(again).fetchone() == (40, 20)
    assert [node.poll() for node in fleet.nodes] == [None, None]
