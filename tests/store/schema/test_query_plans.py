"""Plans of the hot statements on full and empty stores: they use indexes, and a backlog slows down no other queue."""

from __future__ import annotations

import math
import re
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from rota.sched.base.ids import PARTITIONS, RunKey, new_job_id
from rota.sched.model.attempts import End
from rota.sched.model.limits import SetLimit
from rota.sched.model.urgent import UrgentLane
from rota.sched.scheduler import pacing
from rota.sched.store.postgres.connections.session import Session
from rota.sched.store.postgres.fragments.arrays import array
from rota.sched.store.postgres.jobs import needs, order
from rota.sched.store.postgres.limits import admission, limits
from rota.sched.store.postgres.reading import lists
from rota.sched.store.postgres.runs import begin_and_end, overtaking, urgent
from rota.sched.store.postgres.runs.claim import POLL, PROBE, READY, URGENT_READY, claim_text
from rota.sched.store.postgres.schedules import fire_schedules
from rota.sched.store.postgres.upkeep import clock_changes, housekeeping, sweep_dead_nodes
from rota.sched.store.transaction import Query, transaction

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.store.transaction import Transaction

JOBS = """
insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, args, created_at)
select id, get_byte(uuid_send(id), 15) & 63, %s, due, due, 'send', '{"n": 1}', now()
from (select gen_random_uuid() as id, now() - make_interval(secs => n - %s) as due from generate_series(1, %s) n) x
"""
RUNS = """
insert into rota.run (job_id, scheduled_for, part, state, dispatch, scheduler, fence, owner, queue, handler, args,
  due_at, claimed_at, ready_at)
select id, date_trunc('hour', now()), get_byte(uuid_send(id), 15) & 63,
  case when running then 'running' else 'waiting' end, n, 1, case when running then n end,
  case when running then 1 end, 'mail', 'send', '{"n": 1}', now(), now(),
  case when n %% 100 = 2 then now() - interval '1 s' end
from (select gen_random_uuid() as id, n, n %% 2 = 1 as running from generate_series(1, %s) n) x
"""
HOLD = """
insert into rota.run (job_id, scheduled_for, part, state, dispatch, queue, handler, args, due_at, claimed_at, waits_for, limit_group)
select gen_random_uuid(), now(), n %% 64, 'held', 0, 'mail', 'send', '{}', now() + n * interval '1 ms', now(), 'limit', %s
from generate_series(%s::int, %s::int) n
"""
KEY = """job_id::text, to_char(scheduled_for at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"""


class Plan:
    """The plan from EXPLAIN (ANALYZE, BUFFERS) for a transaction's first statement, or for `sql`. Rolls the transaction back."""

    def __init__(self, cluster: Any, txn: Transaction[Any], sql: str | None = None) -> None:
        assert txn.use_indexes, f"{txn.name} is a hot statement"
        connection, queries = cluster.connection.driver_connection(), txn.queries()
        connection.execute(Session(connection).begin(txn), prepare=False)
        query = next(queries)
        while sql not in {None, query.sql}:
            query = queries.send(connection.execute(query.sql, query.params).fetchall())
        explained = connection.execute(f"explain (analyze, buffers, format json) {query.sql}", query.params)
        (self.root,) = (each["Plan"] for each in explained.fetchone()[0])
        connection.execute("rollback", prepare=False)
        self.buffers = self.root["Shared Hit Blocks"] + self.root["Shared Read Blocks"]

    def nodes(self, node: dict[str, Any] | None = None) -> Iterator[dict[str, Any]]:
        node = node or self.root
        yield node
        for child in node.get("Plans", ()):
            yield from self.nodes(child)

    def indexes(self, table: str) -> set[str]:
        return {n["Index Name"] for n in self.nodes() if "Index Name" in n and n["Relation Name"] == table}

    def scanned_whole(self) -> set[str]:
        """Tables that are read completely."""
        return {n["Relation Name"] for n in self.nodes() if n["Node Type"] == "Seq Scan"}

    def rows_discarded(self, table: str) -> int:
        """The number of rows of a table that were read but did not match."""
        mine = [n for n in self.nodes() if n.get("Relation Name") == table]
        return int(sum(n.get("Rows Removed by Filter", 0) * n["Actual Loops"] for n in mine))


@pytest.fixture
def keys(cluster) -> dict[str, list[tuple[RunKey, int]]]:
    """Runs by state, with their dispatch numbers, in a store with 200,000 jobs, half of them due, and 20,000 runs."""
    cluster.sql(JOBS, "mail", 100_000, 200_000)
    cluster.sql(RUNS, 20_000)
    cluster.sql("analyze rota.job, rota.run")
    rows = cluster.sql(f"select state, {KEY}, dispatch from rota.run order by dispatch limit 400")
    return {
        state: [(RunKey(job, tick), number) for found, job, tick, number in rows if found == state]
        for state in ("waiting", "running")
    }


def _plans_of_a_claim(cluster, node, closed=()):
    """The plans of POLL and CLAIM."""
    me = cluster.scheduling.scheduler(node)
    for _ in range(2):  # the first poll finds the lanes
        me.polls.at = 0.0
        poll = Plan(cluster, cluster.scheduling.claim(node, closed, 500), POLL)
        cluster.run(cluster.scheduling.claim(node, closed, 0))
    me.polls.at, me.polls.of_queue, me.polls.asleep, me.expected_at = math.inf, {}, not me.load.awake, 0.0
    me.due.sought = set(me.due.queues)
    me.held.any_limit = cluster.sql("select exists (select from rota.limits)")[0][0]
    return poll, Plan(cluster, cluster.scheduling.claim(node, closed, 500), claim_text(limits=me.held.any_limit))


def test_hot_statements_use_their_indexes_on_a_full_store(cluster, keys):
    node = cluster.join()
    store = cluster.store
    cluster.sql("insert into rota.queue (name) values ('mail'), ('other')")
    poll, claim = _plans_of_a_claim(cluster, node)
    assert (poll.indexes("job"), poll.indexes("run")) == (
        {"job_due", "job_schedule", "job_waiting"},
        {"run_ready", "run_held", "run_pkey"},
    )
    assert "job_due" in claim.indexes("job")
    assert claim.rows_discarded("job") == 0
    assert claim.buffers < 20_000  # 500 rows move between two tables; reading the whole backlog would take far more
    _, idle = _plans_of_a_claim(cluster, node, closed=["mail"])
    assert idle.buffers < 64 * 6  # one index lookup for each lane

    begin = Plan(cluster, store.begin(node, [(key, n) for key, n in keys["waiting"]]))
    ends = [End(key, n, "succeeded") for key, n in keys["running"]]
    finish = Plan(cluster, store.settle(ends))
    back = Plan(cluster, store.settle([End(key, n, "retry", seconds=5.0) for key, n in keys["running"]]))
    for plan in (begin, finish, back):
        assert plan.indexes("run") == {"run_pkey"}
        assert plan.rows_discarded("run") == 0

    lanes = {
        "parts": array(range(PARTITIONS)),
        "queues": array(["mail"] * PARTITIONS),
        "lows": array(["-infinity"] * PARTITIONS),
    }
    ready = Plan(cluster, _alone(READY, {"node": node, "limit": 50, "per_lane": 50, **lanes}))
    assert "run_ready" in ready.indexes("run")
    zones = Plan(cluster, clock_changes.recompute(clock_changes.OUTDATED, ""))
    assert zones.indexes("job") == {"job_zone_data"}
    assert zones.buffers < 10

    for plan in (claim, idle, begin, finish, back, ready, poll, zones):
        assert not plan.scanned_whole() & {"job", "run"}


@pytest.mark.tier("long")
def test_a_poll_of_many_queues_reads_the_lanes_only_of_those_with_rows(cluster, keys):
    node = cluster.join()
    cluster.sql("insert into rota.queue (name) select 'mail' union select 'q' || n from generate_series(1, 50) n")
    cluster.sql("update rota.run set queue = 'q7' where ready_at is not null")
    cluster.sql(JOBS, "q9", 3600, 1)
    poll, _ = _plans_of_a_claim(cluster, node)
    cluster.scheduling.scheduler(node).polls.at = 0.0
    probe = Plan(cluster, cluster.scheduling.claim(node, (), 500), PROBE)
    assert (probe.indexes("job"), probe.indexes("run")) == ({"job_due"}, {"run_ready"})
    assert probe.rows_discarded("job") + probe.rows_discarded("run") == 0
    assert max(n["Actual Loops"] for n in poll.nodes()) == 2 * PARTITIONS


def test_a_poll_reads_no_jobs_and_runs_that_are_due_much_later(cluster):
    node = cluster.join()
    cluster.sql("insert into rota.queue (name) values ('mail')")
    cluster.sql(JOBS, "mail", 100_000, 5_000)
    cluster.sql(RUNS, 1_000)
    cluster.sql("update rota.run set ready_at = now() + interval '1 day' where state = 'waiting'")
    cluster.sql("analyze rota.job, rota.run")
    poll, _ = _plans_of_a_claim(cluster, node)
    read = {n["Index Name"]: n["Actual Rows"] for n in poll.nodes() if "Index Name" in n}
    assert (read["job_due"], read["run_ready"]) == (0, 0)


def test_the_search_for_unused_queues_reads_no_jobs_of_other_queues(cluster):
    cluster.sql("insert into rota.queue (name) values ('mail'), ('unused')")
    cluster.sql(JOBS, "mail", 100_000, 20_000)
    cluster.sql("analyze rota.job")
    plan = Plan(cluster, _alone(housekeeping.UNUSED))
    assert "job" not in plan.scanned_whole()
    assert plan.buffers < 5 * PARTITIONS  # one index lookup for each lane


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    "state",
    [
        "schedule = null",
        "schedule = '{}'",
        "schedule = '{}', waits_for = 'limit'",
        "waits_for = 'turn', next_run_at = null",
        "paused = true",
    ],
)
def test_a_job_in_any_index_keeps_its_queue(cluster, state):
    cluster.sql("insert into rota.queue (name) values ('mail'), ('unused')")
    cluster.sql(JOBS, "mail", 100_000, 1)
    cluster.sql(f"update rota.job set {state}")
    assert {name for (name,) in cluster.sql(housekeeping.UNUSED)} & {"mail", "unused"} == {"unused"}


def test_statistics_of_an_empty_store_cause_no_full_scans(cluster):
    cluster.sql("insert into rota.queue (name) values ('mail')")
    cluster.sql("analyze rota.job, rota.run")
    node, key = cluster.join(), RunKey(new_job_id(), "2026-01-01T00:00:00.000000Z")
    store = cluster.store
    plans = {
        **dict(zip(("poll", "claim"), _plans_of_a_claim(cluster, node), strict=True)),
        "begin": Plan(cluster, store.begin(node, [(key, 1)])),
        "finish": Plan(cluster, store.settle([End(key, 1, "succeeded")])),
        "give_back": Plan(cluster, store.settle([End(key, 1, "release")])),
    }
    assert {name for name, plan in plans.items() if plan.scanned_whole() & {"job", "run"}} == set()


def test_outdated_statistics_do_not_slow_down_batches(cluster):
    """After a redrive of very many runs, for example, the planner may still expect a single run."""
    node, store = cluster.join(), cluster.store
    cluster.sql(RUNS, 2_000)
    cluster.sql("delete from rota.run where dispatch > 1")
    cluster.sql("analyze rota.run")
    cluster.sql(RUNS, 20_000)
    rows = cluster.sql(f"select {KEY}, dispatch, state from rota.run where dispatch > 1 limit 200")
    waiting = [(RunKey(job, tick), number) for job, tick, number, state in rows if state == "waiting"]
    running = [(RunKey(job, tick), number) for job, tick, number, state in rows if state == "running"]
    for txn in (
        store.begin(node, waiting),
        store.settle([End(key, n, "succeeded") for key, n in running]),
        store.settle([End(key, n, "retry", seconds=5.0) for key, n in running]),
    ):
        plan = Plan(cluster, txn)
        read = sum(n["Actual Rows"] * n["Actual Loops"] for n in plan.nodes() if n.get("Relation Name") == "run")
        assert read <= 3 * len(rows), txn.name


def test_the_number_of_runs_of_one_job_does_not_slow_down_their_begin(cluster):
    """A backfill gives one job thousands of runs."""
    runs = RUNS.replace("gen_random_uuid()", f"'{new_job_id()}'::uuid")
    cluster.sql(runs.replace("date_trunc('hour', now())", "now() + n * interval '1 s'"), 10_000)
    rows = cluster.sql(f"select {KEY}, dispatch from rota.run where state = 'waiting' order by dispatch limit 100")
    plan = Plan(
        cluster, cluster.store.begin(cluster.join(), [(RunKey(job, tick), number) for job, tick, number in rows])
    )
    assert plan.buffers < 20 * len(rows)


def test_a_new_store_claims_as_fast_as_an_old_one(cluster):
    """The statistics are from a time when the store was nearly empty. Without SAME_JOB (sched/store/postgres/fragments/conditions.py), each claim
    compared each of its jobs with all stored ones.
    """
    node = cluster.join()
    cluster.sql(JOBS, "mail", 0, 300)
    cluster.sql("delete from rota.job")
    cluster.sql("analyze rota.job")
    cluster.sql(JOBS, "mail", 0, 20_000)
    cluster.sql("insert into rota.queue (name) values ('mail')")
    _, plan = _plans_of_a_claim(cluster, node)
    read = sum(n["Actual Rows"] * n["Actual Loops"] for n in plan.nodes() if n.get("Relation Name") == "job")
    assert 500 <= read <= 3 * 500 + PARTITIONS


def test_no_index_covers_columns_that_every_attempt_changes(cluster):
    """So begin, retry and changes of `errors` are heap-only updates. `ready_at` is null for nearly all runs."""
    rows = cluster.sql(
        """select a.attname, pg_get_expr(i.indpred, i.indrelid) from pg_index i
        join pg_attribute a on a.attrelid = i.indrelid and a.attnum = any(i.indkey) where i.indrelid = 'rota.run'::regclass"""
    )
    assert {name for name, _ in rows} == {
        *("job_id", "scheduled_for", "part", "queue", "ready_at", "claimed_at"),
        *("limit_group", "due_at", "expires_at", "waits_for", "tenant"),
    }
    conditions = " ".join({where for _, where in rows if where})
    assert set(re.findall(r"[a-z]+_at", conditions)) == {"ready_at", "expires_at"}


@pytest.mark.tier("long")
def test_the_backlog_of_a_capped_queue_does_not_slow_down_other_queues(cluster):
    node = cluster.join()
    cluster.sql("insert into rota.queue (name) values ('mail'), ('capped')")
    cluster.sql(JOBS, "mail", 0, 100)
    cluster.sql("analyze rota.job")
    _, alone = _plans_of_a_claim(cluster, node, closed=["capped"])
    cluster.sql(JOBS, "capped", 0, 200_000)
    cluster.sql("analyze rota.job")
    _, loaded = _plans_of_a_claim(cluster, node, closed=["capped"])
    assert loaded.indexes("job") == alone.indexes("job")
    assert loaded.buffers < 3 * alone.buffers, f"{loaded.buffers} buffers with the backlog, {alone.buffers} without"


def test_the_number_of_held_runs_does_not_slow_down_the_next_start(cluster):
    node = cluster.join()
    cluster.run(cluster.store.limits(SetLimit("queue:mail", running=1)))
    gates = '["mail", ["queue:mail", ""]]'

    def costs(first, last):
        cluster.sql(HOLD, gates, first, last)
        cluster.sql("analyze rota.run")
        lanes = Plan(cluster, _alone(admission.GROUPS, {"most": 500, "after": ""}))
        admit = Plan(
            cluster,
            _alone(admission.ADMIT, {"node": node, "groups": [gates], "numbers": [10], "priorities": [0], "paced": []}),
        )
        assert admit.root["Actual Rows"] == 10
        for plan in (lanes, admit):
            assert not plan.scanned_whole() & {"run"}
        return lanes.buffers, admit.buffers

    few, many = costs(1, 1_000), costs(-160_000, -60_000)  # a rollback has left its mark on the first runs
    assert all(b <= 1.3 * a + 10 for a, b in zip(few, many, strict=True)), (few, many)


@pytest.mark.parametrize("analyzed", [False, True])
def test_the_statements_for_urgent_jobs_read_few_rows_of_a_flood(cluster, analyzed):
    gates = '["mail", ["queue:mail", ""]]'
    cluster.sql("insert into rota.queue (name) values ('mail')")
    cluster.sql(
        JOBS.replace("args,", "args, policy,").replace("1}',", """1}', '{"priority": 5}',"""), "mail", 0, 10_000
    )
    cluster.sql(RUNS, 1_000)
    cluster.sql(HOLD, gates, 1, 10_000)
    cluster.sql("""update rota.run set policy = '{"priority": 5}'""")
    cluster.sql("vacuum analyze rota.job, rota.run" if analyzed else "vacuum rota.job, rota.run")
    lanes = {"node": cluster.join(), "limit": 2, "roomy": [], **urgent.lane_arrays({UrgentLane("mail", 5): 2})}
    asked = {"queue": "mail", "tick": None, "handlers": ["send"], "most": 2, "above": 0}
    statements = {
        urgent.DUE_LANES: {},
        urgent.WAITING: lanes,
        urgent.HELD_GROUPS: {"priorities": [9, 5], "after": ["", ""], "most": 100},
        claim_text(limits=True, urgent=True): lanes,
        URGENT_READY: lanes,
        fire_schedules.URGENT: lanes,
        overtaking.EARLIER: asked,
        admission.GROUPS_IN: {"gates": [gates], "most": 2},
    }
    for sql, params in statements.items():
        plan = Plan(cluster, _alone(sql, params))
        read = sum(node["Actual Rows"] * node["Actual Loops"] for node in plan.nodes() if "Index Name" in node)
        assert not plan.scanned_whole() & {"job", "run"}, sql
        assert read + plan.rows_discarded("job") + plan.rows_discarded("run") < 50, sql


@pytest.mark.parametrize("left", [0, 1])
def test_statistics_without_held_runs_do_not_slow_down_their_start(cluster, left):
    """With any other index, the lookup of each group would read all held runs."""
    groups = [f'["mail", ["customers", "{n}"]]' for n in range(10)]
    cluster.sql(RUNS, 300)
    cluster.sql("delete from rota.run where dispatch > %s", left)
    cluster.sql("analyze rota.run")
    for each in groups:
        cluster.sql(HOLD, each, 1, 50)
    take = {"node": cluster.join(), "groups": groups, "numbers": [1] * len(groups), "paced": []}
    take["priorities"] = [0] * len(groups)
    statements = {
        admission.GROUPS: {"most": 2},
        admission.BETWEEN: {"low": "", "high": "]", "most": 5},
        admission.GROUPS_IN: {"gates": groups, "most": 2},
        admission.AHEAD: {"limit_group": groups[0], "due_at": "infinity", "most": 2, "priority": 0},
        admission.ADMIT: take,
        admission.PROBE: take,
        admission.BEGUN_FIRST: take,
        limits.OUTDATED: take,
    }
    for sql, params in statements.items():
        assert Plan(cluster, _alone(sql, params)).indexes("run") - {"run_pkey"} == {"run_held"}, sql


PLACES = "insert into rota.order_place select gen_random_uuid(), n %% 10, n, false from generate_series(1, %s) n"
EDGES = """
insert into rota.need (waiter, place, member, regardless, own) select gen_random_uuid(), 0, gen_random_uuid(), false, false
from generate_series(1, %s)
"""


def _fill_after_analyze(cluster, table, insert):
    """Gives a table 2,000 rows, and the statistics of an empty one."""
    cluster.sql(insert, 300)
    cluster.sql(f"delete from rota.{table}")
    cluster.sql(f"analyze rota.{table}")
    cluster.sql(insert, 2_000)


def test_statistics_without_order_keys_do_not_slow_down_the_end_of_a_job(cluster, store_url):
    _fill_after_analyze(cluster, "order_place", PLACES)
    with psycopg.connect(store_url, options="-c plan_cache_mode=force_generic_plan") as connection:
        left = connection.execute(
            "select rota.leave_line(%s, false)", cluster.sql("select job_id from rota.order_place")[0]
        )
        scans = connection.execute("select pg_stat_get_xact_numscans('rota.order_place_line'::regclass)")
        assert (left.fetchone(), scans.fetchone()) == ((True,), (0,))
    cluster.sql("insert into rota.order_line values ('3', 0)")
    first = Plan(cluster, _alone(order.FIRST_JOBS, [["3"]]))
    assert [n["Actual Rows"] for n in first.nodes() if n.get("Relation Name") == "order_place"] == [1]


def test_statistics_without_batches_do_not_slow_down_the_search_for_waiters(cluster):
    _fill_after_analyze(cluster, "need", EDGES)
    for sql in (needs.EDGES_TO, needs.WAITING_FOR):
        assert Plan(cluster, _alone(sql, {"ids": array([new_job_id()])})).indexes("need") == {"need_member"}


def test_outdated_statistics_do_not_stall_sweeps(cluster):
    """Sweeps share a connection with claims, so a slow sweep stops all claims. With statistics that showed a single run, one
    statement read all runs for each run of its batch, and took half a minute. Without SAME_RUN and a materialized `x` in `_locked`
    (sched/store/postgres/upkeep/sweep_dead_nodes.py), this test exceeds the time limit of statements.
    """
    node, worker, store = cluster.join(), cluster.join("worker"), cluster.store
    cluster.sql(RUNS, 2_000)
    cluster.sql("delete from rota.run where dispatch > 1")
    cluster.sql("analyze rota.run")
    key = RunKey(new_job_id(), "2026-01-01T00:00:00.000000Z")

    def duties():
        cluster.scan_all_runs()
        cluster.run(store.begin(worker, [(key, 1)], [], 60))
        cluster.run(store.redispatch([(key, 1)]))
        return cluster.run(store.sweep(60, ["mail"], 3600))

    for _ in range(12):
        duties()
    cluster.sql("delete from rota.run")
    cluster.sql(RUNS, 20_000)
    cluster.sql("update rota.run set scheduler = %s, owner = owner - owner + %s, ready_at = null", node, node)
    cluster.run(store.leave(node))
    done = duties()
    assert done.requeued + done.adopted == sweep_dead_nodes.PORTION


@pytest.mark.tier("long")
def test_claims_skip_dead_rows_that_an_old_snapshot_keeps(cluster, store_url, monkeypatch):
    """Without the low watermarks in POLL, CLAIM and READY (sched/store/postgres/runs/claim.py) each one reads all dead rows."""
    monkeypatch.setattr(pacing, "DEEP", timedelta(seconds=0))
    monkeypatch.setattr(pacing.Polls, "note_writers", lambda *_: None)  # other tests have transactions on this server
    node = cluster.join()
    cluster.sql("insert into rota.queue (name) values ('mail')")

    def store_jobs(number, later="0"):
        due = "clock_timestamp() + %s::interval as due"
        cluster.sql(JOBS.replace("now() - make_interval(secs => n - %s) as due", due), "mail", later, number)

    def costs():
        for _ in range(2):
            cluster.sql("update rota.run set ready_at = clock_timestamp()")  # as after a redrive
            cluster.testbed.wake()
            while cluster.run(cluster.scheduling.claim(node, (), 5000)).dispatches:
                pass
            cluster.testbed.sql("select pg_sleep(2.5)")  # longer than TRAIL
        plans = _plans_of_a_claim(cluster, node)
        me = cluster.scheduling.scheduler(node)
        me.ready.sought = set(me.ready.queues)
        return [plan.buffers for plan in (*plans, Plan(cluster, cluster.scheduling.claim(node, (), 500), READY))]

    with psycopg.connect(store_url) as old:
        old.execute("set transaction isolation level repeatable read")
        old.execute("select count(*) from rota.job")
        store_jobs(2_000, "1 day")
        store_jobs(200)
        before = costs()
        store_jobs(20_000)
        after = costs()
        assert cluster.sql("select count(*)::int from rota.job") == [(2_000,)]
        # A deeper index and late cleaning cost up to twice as much; reading all dead rows costs ten times as much or more.
        assert all(a <= 3 * b + PARTITIONS for a, b in zip(after, before, strict=True)), (before, after)


LIVING = """
insert into rota.run (job_id, scheduled_for, part, state, dispatch, scheduler, fence, owner, queue, handler, args, due_at,
  claimed_at, expires_at)
select gen_random_uuid(), now(), n %% 64, case when n %% 2 = 1 then 'running' else 'waiting' end, n, %(scheduler)s,
  case when n %% 2 = 1 then n end, case when n %% 2 = 1 then %(worker)s::bigint end, 'mail', 'send', '{}', now(), now() - %(ago)s::interval,
  now() + interval '1 hour' - %(ago)s::interval
from generate_series(1, %(n)s) n
"""

BEHIND = """
select coalesce(low, '-infinity') < (select min(claimed_at) from rota.run) from rota.duty where name = 'recovery'
"""


@transaction(use_indexes=True)
def _alone(sql: str, params: Any = None) -> Any:
    yield Query(sql, params)


def test_sweeps_and_status_skip_dead_rows_that_an_old_snapshot_keeps(cluster, store_url):
    """While the snapshot is open, deleted rows cannot be vacuumed. Without ALIVE (sched/store/postgres/fragments/conditions.py), or if TAKE_DUTY
    (sweep_dead_nodes.py) did not move its low watermark, these statements would read them all.
    """
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.sql("insert into rota.queue (name) values ('mail') on conflict do nothing")

    def lives(n: int, ago: str) -> None:
        params = {"scheduler": scheduler, "worker": worker, "n": n, "ago": ago}
        with psycopg.connect(store_url) as connection:
            connection.execute(LIVING, params)

    def rounds() -> None:
        cluster.scan_all_runs()
        cluster.sweep()
        assert cluster.sql(BEHIND) == [(False,)]

    def costs() -> dict[str, int]:
        rows = cluster.sql(f"select {KEY} from rota.run where state = 'running' order by dispatch limit 50")
        held = {"ids": array(row[0] for row in rows), "ticks": array(row[1] for row in rows)}
        lanes = {"parts": array(range(PARTITIONS)), "queues": array(["mail"] * PARTITIONS)}
        seen = {**lanes, "lows": array([cluster.sql("select clock_timestamp()")[0][0].isoformat()] * PARTITIONS)}
        txns = {
            "sweep": cluster.store.sweep(60, [], 0),
            "lost": _alone(sweep_dead_nodes.LOST, {"empty": [], "after": 3600}),
            "owned": _alone(begin_and_end.OWNED, {"node": worker, **held}),
            "runs": _alone(lists.STATUS_RUNS),
            "oldest": _alone(lists.STATUS_OLDEST, seen),
            "due": _alone(lists.STATUS_DUE, {**seen, "each": 10_001}),
            "scheduled": _alone(lists.STATUS_SCHEDULED, {**seen, "each": 10_001}),
        }
        return {name: Plan(cluster, txn).buffers for name, txn in txns.items()}

    cluster.sql("analyze rota.run")
    lives(400, "20 min")
    rounds()
    before = costs()
    with psycopg.connect(store_url) as old:
        old.execute("set transaction isolation level repeatable read")
        old.execute("select count(*) from rota.run")
        lives(50_000, "15 min")
        cluster.sql(JOBS, "mail", 0, 50_000)
        cluster.sql("delete from rota.run")
        cluster.sql("delete from rota.job")
        lives(400, "10 min")
        rounds()
        after = costs()
    deeper = PARTITIONS  # one more index level costs one more buffer for each lane
    assert {name: (n, before[name]) for name, n in after.items() if n > 1.3 * before[name] + deeper} == {}
    assert cluster.run(cluster.store.status()).runs == {"waiting": 200, "running": 200, "retrying": 0, "held": 0}


@pytest.mark.tier("core")
def test_the_low_watermark_stays_below_claims_that_commit_late(cluster, store_url):
    """Its runs are dated from its start. Without `5 min` in TAKE_DUTY (sched/store/postgres/upkeep/sweep_dead_nodes.py) sweeps and status miss them."""
    scheduler = cluster.join()
    with psycopg.connect(store_url) as late:
        params = {"scheduler": scheduler, "worker": None, "n": 2, "ago": "4 min"}
        late.execute(LIVING.replace("n %% 2 = 1", "false"), params)
        cluster.scan_all_runs()
        cluster.sweep()
        late.commit()
    assert cluster.run(cluster.store.status()).runs["waiting"] == 2
