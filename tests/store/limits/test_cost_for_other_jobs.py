"""A job without a limit pays nothing for the limits of others. These tests count the rows that a store reads."""

from contextlib import closing

import pytest
from rota.sched.model.attempts import End
from rota.sched.model.limits import EnforceLimits, SetLimit
from rota.sched.model.names import HandlerRow
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.transaction import Query, Transaction
from rota.sched.timing.schedule import every

from tests.store.schema.test_query_plans import HOLD, Plan
from tests.store.stores import on_every_store

OTHERS = """
with handlers as (
  insert into rota.handler (name, app, queue, args_schema, options, seen_at)
  select 'h' || n, 'other', 'other', '{}', jsonb_build_object('limit', jsonb_build_object('name', 'l' || n)), now()
  from generate_series(1, %s) n)
insert into rota.limits (name, handlers, own)
select name, handlers, '{"running": 1}' from generate_series(1, 2000) n,
  lateral (values ('tenant:t' || n, '{}'), ('l' || n, array['h' || n])) x(name, handlers)
"""
READ = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relid = 'rota.limits'::regclass"


def _plain_jobs(cluster):
    """Claims, fires and retries jobs without a limit, and changes a limit of others."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(), cluster.job(tenant="acme"), cluster.job(when=every(60)))
    cluster.testbed.pass_time(61)
    dispatches = cluster.claim(scheduler)
    assert len(dispatches) == 3
    cluster.run(cluster.store.limits(SetLimit("tenant:t7", running=2)))
    cluster.run(cluster.store.limits(EnforceLimits()))
    begun = cluster.begin(worker, *dispatches)
    ends = [End(run.key, run.fence, "snooze", seconds=1, redispatch=bool(n)) for n, run in enumerate(begun)]
    assert cluster.run(cluster.store.settle(ends)) == {}
    cluster.testbed.pass_time(2)
    assert len(cluster.claim(scheduler)) == 2


def test_postgres_finds_limits_by_their_names(cluster, monkeypatch):
    cluster.sql(OTHERS, 2000)
    read, run = {}, cluster.run

    def counted(txn):
        def queries():
            ((before,),) = yield Query(READ)
            result = yield from txn.queries()
            ((after,),) = yield Query(READ)
            read[txn.name] = max(read.get(txn.name, 0), after - before)
            return result

        return run(Transaction(txn.name, queries, txn.use_indexes))

    monkeypatch.setattr(cluster, "run", counted)
    _plain_jobs(cluster)
    assert {"claim", "fire", "settle", "limits"} <= read.keys()
    assert max(read.values()) < 50, read


def test_the_sql_store_finds_limits_by_their_names(tmp_path, monkeypatch):
    with closing(SqlTestbed(f"sqlite:///{tmp_path}/jobs.db")) as testbed, closing(Cluster(testbed)) as cluster:
        cluster.run(cluster.store.limits(SetLimit("tenant:t7", running=1)))
        monkeypatch.setattr(cluster.store, "known_limits", lambda: pytest.fail("it read all limits"))
        cluster.run(cluster.store.announce([HandlerRow("send", "app", "mail", {})], ["mail"]))
        _plain_jobs(cluster)


def test_a_portion_of_new_gates_reads_no_other_held_runs(cluster):
    cluster.sql(HOLD, '["mail", ["gone", ""]]', 1, 3000)
    plan = Plan(cluster, Transaction("renew_gates", lambda: cluster.store.renew_gates(None, 50), use_indexes=True))
    assert plan.indexes("run") == {"run_pkey"}
    assert plan.rows_discarded("run") < 1000


@on_every_store
def test_the_figures_of_members_come_without_the_status(user_store):
    cluster = user_store.cluster
    live, left = cluster.join("worker"), cluster.join("worker")
    cluster.run(cluster.store.beat(live, {"run_s": {"mail": 0.5}}))
    cluster.run(cluster.store.leave(left, {"run_s": {"mail": 9.0}}))
    assert [each["run_s"] for each in cluster.run(cluster.store.figures())] == [{"mail": 0.5}]
