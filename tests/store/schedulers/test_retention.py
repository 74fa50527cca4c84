"""Days of history are created in advance and dropped by age, and ending runs never wait for that."""

from __future__ import annotations

import threading
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from rota import every
from rota.sched.model.attempts import End
from rota.sched.model.job import KEY_RECHECK_SECONDS, KEY_SECONDS
from rota.sched.store import open_store
from rota.sched.store.conformance import Cluster
from rota.sched.store.postgres.create_history_days import make_days, make_history
from rota.sched.store.postgres.upkeep import drop_old_history
from rota.sched.store.transaction import transaction

from tests.clock import clock_of
from tests.field.conftest import make_role  # noqa: F401 - a fixture
from tests.store.conftest import PostgresTestbed
from tests.store.stores import on_every_store
from tests.waiting import until

DAY = 86_400.0
KEEP = 14 * DAY
OLD = "20200101"
THERE = f"select relispartition from pg_class where oid = to_regclass('rota.history_{OLD}')"
READ = "select count(*) from rota.history"


def old_day(cluster, day=OLD):
    cluster.sql(
        f"create table rota.history_{day} partition of rota.history for values from ('{day}') to ('{int(day) + 1}')"
    )
    cluster.sql(
        "insert into rota.history (ended_at, job_id, scheduled_for, outcome, queue, handler, args, attempt, losses, due_at)"
        f" values ('{day} 12:00', gen_random_uuid(), now(), 'succeeded', 'mail', 'send', '{{}}', 1, 0, now())"
    )


def again(cluster, keep=KEEP):
    """Runs the next round, a minute later."""
    cluster.testbed.pass_time(60)
    return cluster.run_housekeeping(keep)


def results(cluster):
    return cluster.sql("select told from rota.duty where name = 'retention'")[0][0]


@pytest.fixture
def reader(store_url):
    """Someone who reads history and keeps the transaction open."""
    with psycopg.connect(store_url, application_name="a long report") as connection:
        yield connection


def test_an_old_day_is_dropped_and_newer_days_stay(cluster):
    before = cluster.sql(READ)
    old_day(cluster)
    assert again(cluster) == ["history: day 20200101 ended more than 2w ago: dropped"]
    assert cluster.sql(THERE) == []
    assert cluster.sql(READ) == before
    assert results(cluster) == {"keep_s": KEEP, "why": {}}


def test_an_old_day_is_kept_while_someone_reads_history(cluster, reader):
    """Without READER (sched/store/postgres/upkeep/drop_old_history.py) each round requests a lock, and ending runs wait behind it for 0.1 s."""
    *_, begun = cluster.started()
    old_day(cluster)
    reader.execute(READ)
    until(lambda: again(cluster) and "session" in results(cluster)["why"][OLD])  # when it has been open for a second
    assert results(cluster)["why"][OLD].startswith(f"session {reader.info.backend_pid} (a long report, user ")
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
    assert cluster.sql(THERE) == [(True,)]
    reader.rollback()
    again(cluster)
    assert cluster.sql(THERE) == []
    assert results(cluster)["why"] == {}


def test_a_drop_waits_only_briefly_for_a_new_reader(cluster, reader, monkeypatch):
    monkeypatch.setattr(drop_old_history, "READER", "select null where %s = ''")
    old_day(cluster)
    reader.execute(READ)
    again(cluster)
    assert results(cluster)["why"][OLD] == "it was in use just now"
    assert cluster.sql(THERE) == [(True,)]


DETACH = f"alter table rota.history detach partition rota.history_{OLD}"


def test_a_detached_day_is_kept_and_is_not_late(cluster):
    old_day(cluster)
    cluster.sql(DETACH)
    assert again(cluster) == []
    assert cluster.sql(f"select count(*) from rota.history_{OLD}") == [(1,)]
    assert cluster.run(cluster.store.status()).history["late"] == []
    assert cluster.find("day")[0]["goes_at"] is None


def test_a_day_whose_detach_was_interrupted_is_kept(cluster, reader, store_url):
    old_day(cluster)
    reader.execute(READ)
    with psycopg.connect(store_url, autocommit=True) as keeper:
        keeper.execute("set lock_timeout = '200ms'")

        def interrupted():
            with pytest.raises(psycopg.errors.LockNotAvailable):
                keeper.execute(f"{DETACH} concurrently")
            return cluster.sql("select 1 from pg_inherits where inhdetachpending")

        until(interrupted)
    reader.rollback()
    assert (again(cluster), cluster.sql(THERE)) == ([], [(True,)])


def test_a_day_that_is_detached_during_a_round_is_kept(cluster):
    old_day(cluster)
    assert cluster.run(drop_old_history.old_days(KEEP)) == [OLD]
    cluster.sql(DETACH)
    cluster.run(drop_old_history._drop_unread(OLD))
    assert cluster.sql(THERE) == [(False,)]


def test_an_interrupted_drop_is_finished_in_the_next_round(cluster, store_url):
    old_day(cluster)
    with psycopg.connect(store_url) as scheduler:
        steps, rows = drop_old_history._drop_unread(OLD).queries(), None
        with suppress(StopIteration):
            while True:
                query = steps.send(rows)
                cursor = scheduler.execute(query.sql, query.params)
                rows = cursor.fetchall() if cursor.description else []
        assert scheduler.execute(THERE).fetchall() == []
        scheduler.rollback()
    again(cluster)
    assert cluster.sql(THERE) == []


def test_a_detached_day_that_is_needed_again_is_not_attached(cluster):
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    ((table, number),) = cluster.sql("select tableoid::regclass::text, tableoid::bigint from rota.history")
    cluster.sql(f"alter table rota.history detach partition {table}")
    cluster.run(transaction()(make_days)(-1, 0))
    assert (cluster.sql(READ), cluster.sql(f"select count(*) from {table}")) == ([(0,)], [(0,)])
    assert cluster.sql(f"select count(*) from {table}_kept_{number}") == [(1,)]
    cluster.sql(f"drop table {table}_kept_{number}")


def test_days_are_dropped_through_a_pooler(cluster, make_pgbouncer):
    old_day(cluster)
    pooled = open_store(make_pgbouncer(store=cluster.testbed.url).url)
    cluster.store, direct = pooled, cluster.store
    again(cluster)
    cluster.store = direct
    assert cluster.sql(THERE) == []


def test_a_missing_day_is_created_while_someone_reads_history(cluster, reader):
    last = "select max(inhrelid::regclass::text) from pg_inherits where inhparent = 'rota.history'::regclass"
    ((day,),) = cluster.sql(last)
    cluster.sql(f"drop table {day}")
    reader.execute(READ)
    cluster.run(make_history())
    assert cluster.sql(last) == [(day,)]


def test_missing_days_can_be_created_concurrently(cluster):
    days = cluster.sql("select inhrelid::regclass::text from pg_inherits where inhparent = 'rota.history'::regclass")
    for (name,) in days:
        cluster.sql(f"drop table {name}")
    errors = []

    def make():
        with closing(cluster.store.connection("maker")) as connection:
            try:
                connection.run(make_history())
            except Exception as error:  # noqa: BLE001 - the test checks it below
                errors.append(error)

    makers = [threading.Thread(target=make) for _ in range(6)]
    for each in makers:
        each.start()
    for each in makers:
        each.join()
    assert errors == []
    assert cluster.sql("select count(*) from pg_inherits where inhparent = 'rota.history'::regclass") == [(len(days),)]


def test_expired_keys_are_deleted_in_batches(cluster, monkeypatch):
    monkeypatch.setattr(drop_old_history, "KEYS_AT_ONCE", 2)
    cluster.submit(*(cluster.job(key=f"k{n}") for n in range(5)))
    for row in cluster.find("job"):
        cluster.cancel(row["id"])
    cluster.testbed.pass_time(KEY_SECONDS + KEY_RECHECK_SECONDS)
    cluster.submit(cluster.job(key="kept"))
    again(cluster)
    assert cluster.sql("select key from rota.key") == [("kept",)]


def test_a_missing_right_to_drop_days_is_reported(cluster, make_role):  # noqa: F811
    old_day(cluster)
    cluster.store, direct = open_store(make_role("revoke create on schema rota")), cluster.store
    again(cluster)
    cluster.store = direct
    assert cluster.sql(THERE) == [(True,)]
    assert "may not do this: must be owner" in results(cluster)["why"][OLD]
    assert "must be owner" in cluster.run(cluster.store.status()).history["late"][0]["why"]


THEN = datetime(2031, 5, 5, 12, tzinfo=UTC)


@pytest.fixture
def clock(store_url):
    yield from clock_of(store_url, THEN)


def test_a_day_is_kept_until_its_last_run_is_old_enough(clock):
    with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
        cluster.run(make_history())
        keep = 36 * 3600.0
        # May 5th ends at midnight and is dropped 36 hours later.
        clock.set(datetime(2031, 5, 7, 11, 59, 59, tzinfo=UTC))
        assert "20310505" not in cluster.run(drop_old_history.old_days(keep))
        clock.set(datetime(2031, 5, 7, 12, 0, 0, tzinfo=UTC))
        old = cluster.run(drop_old_history.old_days(keep))
        assert old[-1] == "20310505"
        assert old == sorted(old)


def test_retention_catches_up_after_two_weeks_without_a_scheduler(clock):
    with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
        cluster.run(make_history())
        *_, begun = cluster.started()
        clock.step(timedelta(days=15))
        assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
        again(cluster, 7 * DAY)
        days = [
            d
            for ((d),) in testbed.sql(
                "select right(inhrelid::regclass::text, 8) from pg_inherits where inhparent = "
                "'rota.history'::regclass order by 1"
            )
        ]
        assert days[0] == "20310513"
        assert days[-1] == "20310528"


def test_the_shortest_history_keep_applies_whichever_scheduler_comes_first(cluster):
    old_day(cluster)
    assert again(cluster, 36_500 * DAY) == []
    assert cluster.run_housekeeping(KEEP) == ["history: day 20200101 ended more than 2w ago: dropped"]
    again(cluster, 36_500 * DAY)
    assert results(cluster)["keep_s"] == KEEP
    cluster.testbed.pass_time(120)
    again(cluster, 36_500 * DAY)
    assert results(cluster)["keep_s"] == 36_500 * DAY


def test_a_scheduler_without_a_history_keep_drops_only_what_the_stored_one_allows(cluster):
    old_day(cluster)
    again(cluster, 36_500 * DAY)
    assert [again(cluster, None) for _ in range(4)] == [[]] * 4
    again(cluster, 2 * KEEP)
    old_day(cluster)
    cluster.testbed.pass_time(120)
    assert again(cluster, None) == ["history: day 20200101 ended more than 4w ago: dropped"]


@on_every_store
def test_the_status_has_the_shortest_history_keep(user_store):
    for keep in (KEEP, 10 * KEEP):
        user_store.cluster.run_housekeeping(keep)
    assert user_store.cluster.run(user_store.store.status()).history["keep_s"] == KEEP


def test_a_queue_that_was_deleted_during_a_submit_comes_back(cluster):
    cluster.submit(cluster.job(queue="once"), cluster.job(queue="often", when=every(3600)))
    cluster.sql("delete from rota.queue")
    again(cluster, KEEP)
    assert cluster.sql("select name from rota.queue order by name") == [("often",), ("once",)]
