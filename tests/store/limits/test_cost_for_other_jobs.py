"""A job without a limit pays nothing for the limits of others. These tests count the rows that a store reads."""

from contextlib import closing

import pytest
from rota.sched.model.attempts import End
from rota.sched.model.limits import EnforceLimits, SetLimit
from rota.sched.model.names import HandlerRow
from rota.sched.store.conformance import House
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


def _plain_jobs(house):
    """Claims, fires and retries jobs without a limit, and changes a limit of others."""
    scheduler, worker = house.join(), house.join("worker")
    house.submit(house.job(), house.job(tenant="acme"), house.job(when=every(60)))
    house.bed.pass_time(61)
    dispatches = house.claim(scheduler)
    assert len(dispatches) == 3
    house.run(house.store.limits(SetLimit("tenant:t7", running=2)))
    house.run(house.store.limits(EnforceLimits()))
    begun = house.begin(worker, *dispatches)
    ends = [End(run.key, run.fence, "snooze", seconds=1, redispatch=bool(n)) for n, run in enumerate(begun)]
    assert house.run(house.store.settle(ends)) == {}
    house.bed.pass_time(2)
    assert len(house.claim(scheduler)) == 2


def test_postgres_finds_limits_by_their_names(house, monkeypatch):
    house.sql(OTHERS, 2000)
    read, run = {}, house.run

    def counted(txn):
        def steps():
            ((before,),) = yield Query(READ)
            result = yield from txn.steps()
            ((after,),) = yield Query(READ)
            read[txn.name] = max(read.get(txn.name, 0), after - before)
            return result

        return run(Transaction(txn.name, steps, txn.pinned))

    monkeypatch.setattr(house, "run", counted)
    _plain_jobs(house)
    assert {"claim", "fire", "settle", "limits"} <= read.keys()
    assert max(read.values()) < 50, read


def test_the_sql_store_finds_limits_by_their_names(tmp_path, monkeypatch):
    with closing(SqlTestbed(f"sqlite:///{tmp_path}/jobs.db")) as bed, closing(House(bed)) as house:
        house.run(house.store.limits(SetLimit("tenant:t7", running=1)))
        monkeypatch.setattr(house.store, "known_limits", lambda: pytest.fail("it read all limits"))
        house.run(house.store.announce([HandlerRow("send", "app", "mail", {})], ["mail"]))
        _plain_jobs(house)


def test_a_portion_of_new_gates_reads_no_other_held_runs(house):
    house.sql(HOLD, '["mail", ["gone", ""]]', 1, 3000)
    plan = Plan(house, Transaction("renew_gates", lambda: house.store.renew_gates(None, 50), pinned=True))
    assert plan.indexes("run") == {"run_pkey"}
    assert plan.rows_discarded("run") < 1000


@on_every_store
def test_the_figures_of_members_come_without_the_status(place):
    house = place.house
    live, left = house.join("worker"), house.join("worker")
    house.run(house.store.beat(live, {"run_s": {"mail": 0.5}}))
    house.run(house.store.leave(left, {"run_s": {"mail": 9.0}}))
    assert [each["run_s"] for each in house.run(house.store.figures())] == [{"mail": 0.5}]
