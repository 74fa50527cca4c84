"""A look at held runs costs the same, however many keys, tenants and paused keys there are."""

from __future__ import annotations

import pytest
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.store.common.limits.next_starts import Bookmarks, look
from rota.sched.store.transaction import Query, transaction

HOLD = """
insert into rota.run (job_id, scheduled_for, part, state, dispatch, queue, handler, args, due_at, claimed_at, waits_for, limit_group)
select gen_random_uuid(), now(), n %% 64, 'held', 0, 'mail', 'send', '{}', now(), now(), 'limit', replace(%s, 'N', n::text)
from generate_series(%s::int, %s::int) n
"""
TENANTS = """
insert into rota.limits (name, own) select 'tenant:' || n, '{"running": 1}' from generate_series(%s::int, %s::int) n
"""
READ = """
select sum(pg_stat_get_xact_tuples_returned(oid))::int from pg_class
where relnamespace = 'rota'::regnamespace and (relname like 'run%%' or relname like 'limits%%')
"""


@transaction(use_indexes=True)
def _rows_of_a_look(store):
    now = yield from store.lock_limits()
    ((before,),) = yield Query(READ, [])
    admission = yield from look(store, Bookmarks(), {"mail"}, now, 500)
    ((after,),) = yield Query(READ, [])
    assert admission.take
    return after - before


@pytest.mark.parametrize("gates", ['["mail", ["queue:mail", "N"]]', '["mail", ["tenant:N", ""]]'])
def test_a_look_reads_no_more_rows_among_10_000_groups_than_among_500(cluster, gates):
    cluster.sql("""insert into rota.limits (name, key, own) values ('queue:mail', 'tenant', '{"running": 16}')""")

    def cost(first, last):
        cluster.sql(HOLD, gates, first, last)
        cluster.sql(TENANTS, first, last)
        cluster.sql("analyze rota.run, rota.limits")
        return cluster.run(_rows_of_a_look(cluster.store))

    few, many = cost(1, 500), cost(501, 10_000)
    assert 0 < many <= 1.3 * few


def test_the_rows_of_idle_keys_are_deleted(cluster):
    cluster.run(cluster.store.limits(SetLimit("queue:mail", running=16)))
    for key, seconds in (("over", 1.0), ("paused", None)):
        cluster.run(cluster.store.limits(PauseLimit("queue:mail", seconds, "me", key=key)))
    cluster.testbed.pass_time(61)
    cluster.run(cluster.store.limits(PauseLimit("queue:mail", 60.0, "me", key="new")))
    assert cluster.sql("select own ->> 'key' from rota.limits where name ^@ 'key:' order by 1") == [
        ("new",),
        ("paused",),
    ]


def test_a_look_reads_few_groups_while_its_limit_has_room_for_few(cluster, monkeypatch):
    cluster.sql("""insert into rota.limits (name, key, own) values ('queue:mail', 'tenant', '{"running": 1}')""")
    cluster.sql(HOLD, '["mail", ["queue:mail", "N"]]', 1, 500)
    marks, read, held_in = Bookmarks(), [], cluster.store.held_in
    monkeypatch.setattr(cluster.store, "held_in", lambda gates, most: read.append(len(gates)) or held_in(gates, most))

    @transaction(use_indexes=True)
    def one_look():
        return (yield from look(cluster.store, marks, {"mail"}, (yield from cluster.store.lock_limits()), 500))

    assert [sum(cluster.run(one_look()).take.values()) for _ in range(2)] == [1, 1]
    assert read == [100, 12]
