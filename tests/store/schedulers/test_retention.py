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
from rota.sched.store.conformance import House
from rota.sched.store.postgres.create_history_days import make_days, make_history
from rota.sched.store.postgres.upkeep import drop_old_history
from rota.sched.store.transaction import transaction

from tests.clock import clock_of
from tests.field.conftest import make_role  # noqa: F401 - a fixture
from tests.store.conftest import PostgresTestbed
from tests.store.stores import on_every_store
from tests.waiting import until

pytestmark = pytest.mark.tier("core")

DAY = 86_400.0
KEEP = 14 * DAY
OLD = "20200101"
THERE = f"select relispartition from pg_class where oid = to_regclass('rota.history_{OLD}')"
READ = "select count(*) from rota.history"


def old_day(house, day=OLD):
    house.sql(
        f"create table rota.history_{day} partition of rota.history for values from ('{day}') to ('{int(day) + 1}')"
    )
    house.sql(
        "insert into rota.history (ended_at, job_id, scheduled_for, outcome, queue, handler, args, attempt, losses, due_at)"
        f" values ('{day} 12:00', gen_random_uuid(), now(), 'succeeded', 'mail', 'send', '{{}}', 1, 0, now())"
    )


def again(house, keep=KEEP):
    """Runs the next round, a minute later."""
    house.bed.pass_time(60)
    return house.keep_house(keep)


def results(house):
    return house.sql("select told from rota.duty where name = 'retention'")[0][0]


@pytest.fixture
def reader(store_url):
    """Someone who reads history and keeps the transaction open."""
    with psycopg.connect(store_url, application_name="a long report") as connection:
        yield connection


def test_an_old_day_is_dropped_and_newer_days_stay(house):
    before = house.sql(READ)
    old_day(house)
    assert again(house) == ["history: day 20200101 ended more than 2w ago: dropped"]
    assert house.sql(THERE) == []
    assert house.sql(READ) == before
    assert results(house) == {"keep_s": KEEP, "why": {}}


def test_an_old_day_is_kept_while_someone_reads_history(house, reader):
    """Without READER (sched/store/postgres/upkeep/drop_old_history.py) each round requests a lock, and ending runs wait behind it for 0.1 s."""
    *_, begun = house.started()
    old_day(house)
    reader.execute(READ)
    until(lambda: again(house) and "session" in results(house)["why"][OLD])  # when it has been open for a second
    assert results(house)["why"][OLD].startswith(f"session {reader.info.backend_pid} (a long report, user ")
    assert house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
    assert house.sql(THERE) == [(True,)]
    reader.rollback()
    again(house)
    assert house.sql(THERE) == []
    assert results(house)["why"] == {}


def test_a_drop_waits_only_briefly_for_a_new_reader(house, reader, monkeypatch):
    monkeypatch.setattr(drop_old_history, "READER", "select null where %s = ''")
    old_day(house)
    reader.execute(READ)
    again(house)
    assert results(house)["why"][OLD] == "it was in use just now"
    assert house.sql(THERE) == [(True,)]


DETACH = f"alter table rota.history detach partition rota.history_{OLD}"


def test_a_detached_day_is_kept_and_is_not_late(house):
    old_day(house)
    house.sql(DETACH)
    assert again(house) == []
    assert house.sql(f"select count(*) from rota.history_{OLD}") == [(1,)]
    assert house.run(house.store.status()).history["late"] == []
    assert house.find("day")[0]["goes_at"] is None


def test_a_day_whose_detach_was_interrupted_is_kept(house, reader, store_url):
    old_day(house)
    reader.execute(READ)
    with psycopg.connect(store_url, autocommit=True) as keeper:
        keeper.execute("set lock_timeout = '200ms'")

        def interrupted():
            with pytest.raises(psycopg.errors.LockNotAvailable):
                keeper.execute(f"{DETACH} concurrently")
            return house.sql("select 1 from pg_inherits where inhdetachpending")

        until(interrupted)
    reader.rollback()
    assert (again(house), house.sql(THERE)) == ([], [(True,)])


def test_a_day_that_is_detached_during_a_round_is_kept(house):
    old_day(house)
    assert house.run(drop_old_history.old_days(KEEP)) == [OLD]
    house.sql(DETACH)
    house.run(drop_old_history._drop_unread(OLD))
    assert house.sql(THERE) == [(False,)]


def test_an_interrupted_drop_is_finished_in_the_next_round(house, store_url):
    old_day(house)
    with psycopg.connect(store_url) as scheduler:
        steps, rows = drop_old_history._drop_unread(OLD).steps(), None
        with suppress(StopIteration):
            while True:
                query = steps.send(rows)
                cursor = scheduler.execute(query.sql, query.params)
                rows = cursor.fetchall() if cursor.description else []
        assert scheduler.execute(THERE).fetchall() == []
        scheduler.rollback()
    again(house)
    assert house.sql(THERE) == []


def test_a_detached_day_that_is_needed_again_is_not_attached(house):
    *_, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")]))
    ((table, number),) = house.sql("select tableoid::regclass::text, tableoid::bigint from rota.history")
    house.sql(f"alter table rota.history detach partition {table}")
    house.run(transaction()(make_days)(-1, 0))
    assert (house.sql(READ), house.sql(f"select count(*) from {table}")) == ([(0,)], [(0,)])
    assert house.sql(f"select count(*) from {table}_kept_{number}") == [(1,)]
    house.sql(f"drop table {table}_kept_{number}")


@pytest.mark.tier("rest")
def test_days_are_dropped_through_a_pooler(house, make_pgbouncer):
    old_day(house)
    pooled = open_store(make_pgbouncer(store=house.bed.url).url)
    house.store, direct = pooled, house.store
    again(house)
    house.store = direct
    assert house.sql(THERE) == []


def test_a_missing_day_is_created_while_someone_reads_history(house, reader):
    last = "select max(inhrelid::regclass::text) from pg_inherits where inhparent = 'rota.history'::regclass"
    ((day,),) = house.sql(last)
    house.sql(f"drop table {day}")
    reader.execute(READ)
    house.run(make_history())
    assert house.sql(last) == [(day,)]


def test_missing_days_can_be_created_concurrently(house):
    days = house.sql("select inhrelid::regclass::text from pg_inherits where inhparent = 'rota.history'::regclass")
    for (name,) in days:
        house.sql(f"drop table {name}")
    errors = []

    def make():
        with closing(house.store.link("maker")) as link:
            try:
                link.run(make_history())
            except Exception as error:  # noqa: BLE001 - the test checks it below
                errors.append(error)

    makers = [threading.Thread(target=make) for _ in range(6)]
    for each in makers:
        each.start()
    for each in makers:
        each.join()
    assert errors == []
    assert house.sql("select count(*) from pg_inherits where inhparent = 'rota.history'::regclass") == [(len(days),)]


def test_expired_keys_are_deleted_in_batches(house, monkeypatch):
    monkeypatch.setattr(drop_old_history, "KEYS_AT_ONCE", 2)
    house.submit(*(house.job(key=f"k{n}") for n in range(5)))
    for row in house.find("job"):
        house.cancel(row["id"])
    house.bed.pass_time(KEY_SECONDS + KEY_RECHECK_SECONDS)
    house.submit(house.job(key="kept"))
    again(house)
    assert house.sql("select key from rota.key") == [("kept",)]


def test_a_missing_right_to_drop_days_is_reported(house, make_role):  # noqa: F811
    old_day(house)
    house.store, direct = open_store(make_role("revoke create on schema rota")), house.store
    again(house)
    house.store = direct
    assert house.sql(THERE) == [(True,)]
    assert "may not do this: must be owner" in results(house)["why"][OLD]
    assert "must be owner" in house.run(house.store.status()).history["late"][0]["why"]


THEN = datetime(2031, 5, 5, 12, tzinfo=UTC)


@pytest.fixture
def clock(store_url):
    yield from clock_of(store_url, THEN)


def test_a_day_is_kept_until_its_last_run_is_old_enough(clock):
    with closing(PostgresTestbed(clock.url)) as bed, closing(House(bed)) as house:
        house.run(make_history())
        keep = 36 * 3600.0
        # May 5th ends at midnight and is dropped 36 hours later.
        clock.set(datetime(2031, 5, 7, 11, 59, 59, tzinfo=UTC))
        assert "20310505" not in house.run(drop_old_history.old_days(keep))
        clock.set(datetime(2031, 5, 7, 12, 0, 0, tzinfo=UTC))
        old = house.run(drop_old_history.old_days(keep))
        assert old[-1] == "20310505"
        assert old == sorted(old)


def test_retention_catches_up_after_two_weeks_without_a_scheduler(clock):
    with closing(PostgresTestbed(clock.url)) as bed, closing(House(bed)) as house:
        house.run(make_history())
        *_, begun = house.started()
        clock.step(timedelta(days=15))
        assert house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
        again(house, 7 * DAY)
        days = [
            d
            for ((d),) in bed.sql(
                "select right(inhrelid::regclass::text, 8) from pg_inherits where inhparent = "
                "'rota.history'::regclass order by 1"
            )
        ]
        assert days[0] == "20310513"
        assert days[-1] == "20310528"


def test_the_shortest_history_keep_applies_whichever_scheduler_comes_first(house):
    old_day(house)
    assert again(house, 36_500 * DAY) == []
    assert house.keep_house(KEEP) == ["history: day 20200101 ended more than 2w ago: dropped"]
    again(house, 36_500 * DAY)
    assert results(house)["keep_s"] == KEEP
    house.bed.pass_time(120)
    again(house, 36_500 * DAY)
    assert results(house)["keep_s"] == 36_500 * DAY


def test_a_scheduler_without_a_history_keep_drops_only_what_the_stored_one_allows(house):
    old_day(house)
    again(house, 36_500 * DAY)
    assert [again(house, None) for _ in range(4)] == [[]] * 4
    again(house, 2 * KEEP)
    old_day(house)
    house.bed.pass_time(120)
    assert again(house, None) == ["history: day 20200101 ended more than 4w ago: dropped"]


@on_every_store
def test_the_status_has_the_shortest_history_keep(place):
    for keep in (KEEP, 10 * KEEP):
        place.house.keep_house(keep)
    assert place.house.run(place.store.status()).history["keep_s"] == KEEP


def test_a_queue_that_was_deleted_during_a_submit_comes_back(house):
    house.submit(house.job(queue="once"), house.job(queue="often", when=every(3600)))
    house.sql("delete from rota.queue")
    again(house, KEEP)
    assert house.sql("select name from rota.queue order by name") == [("often",), ("once",)]
