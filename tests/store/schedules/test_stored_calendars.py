"""Calendars in the stores: storing and deleting them, the sweep after a change, and edits of their schedules."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from rota import App, Call, Client, Conflict, NotFound, UsageError, cron, every, rrule
from rota.sched.store.common import recompute_cursors
from rota.sched.store.common.calendars import write_calendar
from rota.sched.store.transaction import transaction
from rota.sched.timing import calendars
from rota.sched.timing.calendars import Calendar
from rota.testing import Sandbox

from tests.store.stores import POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND, until

PAY = Call("pay", {}, "mail")
START = "2060-03-01T00:00:00Z"
LAST, BEFORE = "2060-03-31", "2060-03-30"  # a Wednesday and a Tuesday


def payday(**more):
    return cron("0 17 L * *", **{"calendar": "factory", "roll": "previous", "start": START} | more)


@pytest.fixture
def client(user_store):
    with closing(Client(user_store.store, "ann")) as client:
        client.set_calendar("factory")
        yield client


def day(user_store, job):
    """The date of the stored cursor."""
    return user_store.cluster.future(job.id)["scheduled_for"][:10]


def stored(user_store, job):
    return user_store.cluster.future(job.id)["schedule"]


def close_without_sweep(user_store, *days):
    """Changes the calendar as a client does that dies after the commit."""
    user_store.cluster.run(transaction()(write_calendar)(user_store.store, Calendar("factory", closed=days)))


def sql(user_store, text):
    return user_store.sql(text.replace("rota_", user_store.store.prefix))


@on_every_store
def test_a_client_stores_lists_and_deletes_calendars(client):
    client.set_calendar("bank", base="US", closed={LAST: "Fête 100%"}, weekend=["sun"])
    assert [each.name for each in client.calendars()] == ["bank", "factory"]
    assert client.calendar("bank") == Calendar("bank", base="US", closed={LAST: "Fête 100%"}, weekend=["sun"])
    assert client.calendar("US").base == "US"
    with pytest.raises(UsageError, match="names in capitals are codes"):
        client.set_calendar("US", base="US")
    with pytest.raises(UsageError, match=r"no calendar 'factry'.*`rota calendars`"):
        client.submit(PAY, payday(calendar="factry"))
    with pytest.raises(NotFound, match="did you mean 'factory'"):
        client.calendar("factry")
    job = client.for_tenant("acme").submit(PAY, payday(), name="payroll")
    client.pause(job)
    with pytest.raises(Conflict, match="in use by payroll"):
        client.delete_calendar("factory")
    client.update(job, calendar="bank")
    client.delete_calendar("factory")
    for request in (client.calendar, client.delete_calendar):
        with pytest.raises(NotFound):
            request("factory")
    with pytest.raises(UsageError, match="no calendar 'factory'"):
        client.update(job, calendar="factory")
    client.cancel(job)
    client.delete_calendar("bank")
    assert client.calendars() == []


@on_every_store
def test_an_error_shows_a_tenant_no_name_of_another_calendar(client):
    client.set_calendar("customer-globex")
    acme = client.for_tenant("acme")
    job = acme.submit(PAY, payday())
    for request in (
        lambda: acme.submit(PAY, payday(calendar="customer-acme")),
        lambda: acme.update(job, calendar="customer-acme"),
    ):
        with pytest.raises(UsageError, match="there is no calendar 'customer-acme'") as refused:
            request()
        assert "globex" not in str(refused.value)


@on_every_store
def test_a_change_moves_exactly_the_ticks_on_its_days(user_store, client, monkeypatch):
    monkeypatch.setattr(recompute_cursors, "BATCH", 2)
    client.set_calendar("other")
    whens = [payday(), payday(jitter="1h", tz="Europe/Berlin"), payday(roll="next"), payday(roll="skip")]
    whens += [payday(calendar="other"), cron("0 17 15 * *", calendar="factory", roll="next", start=START)]
    jobs = [client.submit(PAY, when) for when in whens]
    client.pause(jobs[0])
    before = [user_store.cluster.future(job.id) for job in jobs]
    assert client.set_calendar("factory", closed=[LAST]) == 4
    assert [day(user_store, job) for job in jobs] == [BEFORE, BEFORE, "2060-04-01", "2060-04-30", LAST, "2060-03-15"]
    assert user_store.cluster.future(jobs[1].id)["next_run_at"].startswith(BEFORE)
    assert client.set_calendar("factory", closed=[LAST]) == 0
    assert client.set_calendar("factory") == 4
    assert [user_store.cluster.future(job.id) for job in jobs] == before


@on_every_store
def test_a_scheduler_finishes_the_sweep_and_an_edit_does_not_wait_for_it(user_store, client):
    waits, edited = client.submit(PAY, payday()), client.submit(PAY, payday())
    close_without_sweep(user_store, LAST)
    assert client.update(edited, misfire="skip").next.startswith(BEFORE)
    assert (day(user_store, waits), day(user_store, edited)) == (LAST, BEFORE)
    assert "calendar factory: 1 schedule has a new next tick" in user_store.cluster.run_housekeeping()
    assert day(user_store, waits) == BEFORE


@on_every_store
def test_a_newer_release_of_holidays_wins(user_store, client, monkeypatch):
    client.submit(PAY, payday(calendar="US"))
    for release in ("900.0000.000", "000.0001.000"):
        monkeypatch.setattr(calendars, "holidays_release", lambda release=release: release)
        user_store.cluster.run_housekeeping()
        assert "@900.0000.000" in sql(user_store, "select zone_data from rota_job")[0]


@on_every_store
def test_newer_zone_rules_reach_each_kind_of_schedule(user_store, client):
    start = "2060-03-31 17:00 Europe/Berlin"
    jobs = [client.submit(PAY, every(each, start=start)) for each in ("1mo", "1d")]
    jobs += [client.submit(PAY, payday(tz="Europe/Berlin", **end)) for end in ({}, {"end": LAST, "roll": "skip"})]
    sql(user_store, "update rota_job set zone_data = replace(zone_data, substr(zone_data, 1, 6), '2000a ')")
    close_without_sweep(user_store, LAST)  # which leaves the last schedule no tick
    user_store.cluster.run_housekeeping()
    assert [day(user_store, job) for job in jobs] == [LAST, LAST, BEFORE, LAST]
    assert sum(mark.startswith("2000a") for mark in sql(user_store, "select zone_data from rota_job")) <= 1
    assert not any(user_store.cluster.future(job.id)["paused"] for job in jobs)


@on_servers
def test_a_sweep_skips_a_locked_schedule_and_the_next_one_finds_it(user_store, client):
    locked, free = client.submit(PAY, payday()), client.submit(PAY, payday())
    with user_store.engine.connect() as connection:
        client.pause(locked, connection=connection)
        assert client.set_calendar("factory", closed=[LAST]) == 1
    assert (day(user_store, locked), day(user_store, free)) == (LAST, BEFORE)
    user_store.cluster.run_housekeeping()
    assert day(user_store, locked) == BEFORE


@on_servers
def test_a_submit_from_an_old_snapshot_is_swept(user_store, client):
    client.submit(PAY)  # creates the queue
    with user_store.engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        connection.execute(sa.text("select * from charge"))
        client.set_calendar("factory", closed=[LAST])
        job = client.submit(PAY, payday(), connection=connection)
        user_store.cluster.run_housekeeping()
        connection.commit()
    user_store.cluster.run_housekeeping()
    assert day(user_store, job) == BEFORE


@on(POSTGRES)
def test_a_change_does_not_wait_for_an_open_submit(user_store, client):
    with user_store.engine.connect() as connection:
        job = client.submit(PAY, payday(), connection=connection)
        assert client.set_calendar("factory", closed=[LAST]) == 0
        connection.commit()
    user_store.cluster.run_housekeeping()
    assert day(user_store, job) == BEFORE


@on_servers
def test_a_delete_waits_for_an_open_submit_and_is_then_refused(user_store, client):
    processes = (
        "pg_stat_activity where query"
        if user_store.store.prefix == "rota."
        else "information_schema.processlist where info"
    )
    with ThreadPoolExecutor(1) as thread, user_store.engine.connect() as connection:
        client.submit(PAY, payday(), connection=connection)
        deleting = thread.submit(client.delete_calendar, "factory")
        until(lambda: user_store.sql(f"select 1 from {processes} like 'delete from rota_calendar%'"))
        connection.commit()
        with pytest.raises(Conflict, match="in use"):
            deleting.result(BOUND)


@on_every_store
def test_an_edit_switches_between_the_kinds_and_the_calendars(user_store, client):
    job = client.submit(PAY, cron("0 9 * * *", start=START))
    for parts, fields, first in [
        ({"calendar": "factory", "business_day": -1}, "cron calendar business_day", LAST),
        ({"roll": "next"}, "cron calendar roll", "2060-03-01"),
        ({"every": "1mo", "start": "2060-03-06T09:00:00Z"}, "months calendar roll", "2060-03-08"),
        (
            {"rrule": "DTSTART;TZID=Asia/Tokyo:20600307T180000\nRRULE:FREQ=YEARLY"},
            "rrule tz calendar roll",
            "2060-03-08",
        ),
        ({"calendar": None}, "rrule tz", "2060-03-07"),
        ({"cron": ["0 18 9 * *", "0 18 20 * *"]}, "cron tz", "2060-03-09"),
    ]:
        client.update(job, **parts)
        assert (stored(user_store, job).keys(), day(user_store, job)) == ({"start", *fields.split()}, first)
    with pytest.raises(UsageError, match="cron and rrule: "):
        client.update(job, cron="0 9 * * *", rrule="FREQ=DAILY")
    client.delete_calendar("factory")


@on_every_store
def test_an_anchor_lasts_through_edits_and_upserts(user_store, client):
    def upsert(call):
        when = every("1mo", calendar="factory", roll="next", max_runs=5, end=START)
        return client.submit(call, when, name="rent", on_conflict="replace")

    job = upsert(PAY)
    anchor = stored(user_store, job)["anchor"]
    assert upsert(PAY).duplicate
    client.update(job, roll="previous")
    job = upsert(Call("bill", {}, "mail"))
    assert stored(user_store, job)["anchor"] == anchor
    client.update(job, start="2050-01-31T09:00:00Z")
    assert "anchor" not in stored(user_store, job)


@on("sqlite")
def test_an_interval_keeps_its_phase_when_it_gets_a_calendar(user_store, client):
    client.set_calendar("always", weekend=[])
    soon = (datetime.now(UTC) + timedelta(days=2, hours=5)).replace(microsecond=0)
    job = client.submit(PAY, every("7d", start=soon))
    edited = client.update(job, start=None, calendar="always", roll="next")
    assert [*map(datetime.fromisoformat, edited.next_ticks)] == [soon + timedelta(weeks=n) for n in range(3)]


def test_an_upsert_does_not_restart_a_rule_that_has_ended():
    app, runs = App("shop"), []

    @app.handler
    def remind() -> None:
        runs.append(1)

    with Sandbox(app, datetime(2030, 1, 1, tzinfo=UTC)) as box:
        for _ in range(3):
            box.client.submit(remind.call(), rrule("FREQ=HOURLY;COUNT=2"), name="remind", on_conflict="replace")
            box.advance("3h")
    assert len(runs) == 2
