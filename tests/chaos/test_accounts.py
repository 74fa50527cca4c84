"""Accounts detect lost jobs and duplicate effects."""

import contextlib
import json
from datetime import UTC, datetime, timedelta

import flow_app
import order_app
import ordering
import psycopg
import pytest
from accounts import Accounts, Acknowledged
from app import prepare
from batch_app import TABLES
from batches import FAILURES, Batches
from flows import Flow, Flows
from rota import Call, Client
from rota.sched.base.ids import new_job_id
from rota.sched.scheduler.simulated import SimulatedScheduler

NOON = datetime(2026, 11, 30, 12, tzinfo=UTC)


@pytest.fixture
def store(store_url):
    prepare(store_url)
    with contextlib.closing(psycopg.connect(store_url, autocommit=True)) as connection:
        yield connection


@pytest.fixture
def acks():
    return Acknowledged()


@pytest.fixture
def accounts(store, acks):
    return Accounts(acks, lambda sql, *params: store.execute(sql, params or None).fetchall())


def effect(store, job, key, tick=NOON, table="demo_effect"):
    store.execute(f"insert into {table} (key, job, tick, attempt, fence) values (%s, %s, %s, 1, 1)", [key, job, tick])


def ended(store, job, tick, outcome, reason=None):
    store.execute(
        "insert into rota.history (ended_at, job_id, scheduled_for, outcome, reason, queue, handler, args, attempt,"
        " losses, due_at) values (clock_timestamp(), %s, %s, %s, %s, 'demo', 'effect', '{}', 1, 0, %s)",
        [job, tick, outcome, reason, tick],
    )


def schedule(acks, step):
    job = new_job_id()
    acks.steps["s"] = step
    acks.record(acks.schedules, [job], ["s"])
    return job


def test_an_acknowledged_job_without_an_effect_is_lost_even_if_the_history_says_succeeded(store, acks, accounts):
    job = new_job_id()
    acks.record(acks.effects, [job], ["k"])
    ended(store, job, NOON, "succeeded")
    assert accounts.lost_jobs() == [job]
    assert accounts.lost() == 1
    assert not accounts.settled()
    effect(store, job, "another key")
    assert accounts.lost() == 1
    effect(store, job, "k")
    assert accounts.lost() == 0
    assert accounts.settled()


def test_a_plain_job_owes_an_effect_in_its_own_table(store, acks, accounts):
    job = new_job_id()
    acks.record(acks.plain, [job], ["k"])
    effect(store, job, "k")
    assert accounts.lost() == 1
    effect(store, job, "k", table="demo_plain")
    assert accounts.lost() == 0


def test_a_second_effect_of_one_tick_is_a_duplicate(store, acks, accounts):
    job = new_job_id()
    acks.record(acks.effects, [job], ["k"])
    for tick in (NOON, NOON, NOON + timedelta(seconds=1)):
        effect(store, job, "k", tick)
    assert accounts.figures()["duplicate_effects"] == 1


def test_each_part_of_an_effect_is_owed_once(store, acks, accounts):
    job, found = new_job_id(), []
    acks.record(acks.effects, [job], ["k"])
    acks.parts[job] = 2
    effect(store, job, "k")
    for part in (1, 1, 0):
        store.execute("insert into demo_part values (%s, %s)", [job, part])
        found.append((accounts.lost(), accounts.figures()["duplicate_effects"]))
    assert found == [(1, 0), (1, 1), (0, 1)]


def test_a_cancelled_job_owes_no_parts_and_may_have_none(store, acks, accounts):
    job = new_job_id()
    acks.record(acks.optional, [job], ["k"])
    acks.parts[job] = 2
    ended(store, job, NOON, "cancelled", "by a user")
    assert (accounts.lost(), accounts.unwanted_effects()) == (0, [])
    store.execute("insert into demo_part values (%s, 0)", [job])
    assert accounts.unwanted_effects() == [job]


@pytest.mark.parametrize("step", [1.0, 1.5, 0.1])
def test_a_missing_tick_between_the_first_and_last_effect_is_lost(store, acks, accounts, step):
    job = schedule(acks, step)
    first = NOON + timedelta(microseconds=50_001)
    ticks = [first + n * timedelta(seconds=step) for n in range(100)]
    for tick in ticks[:40] + ticks[43:]:
        effect(store, job, "s", tick)
    assert accounts.lost() == 3
    assert accounts.ticks() == 100
    ended(store, job, ticks[40], "skipped", "overlap: this tick was skipped (...)")
    assert accounts.lost() == 2
    ended(store, job, ticks[41], "succeeded")
    assert accounts.lost() == 3  # counted twice: as a gap, and as a succeeded run without an effect
    effect(store, job, "s", ticks[41])
    effect(store, job, "s", ticks[42])
    assert accounts.lost() == 0


def test_one_history_row_can_explain_a_range_of_skipped_ticks(store, acks, accounts):
    job = schedule(acks, 2.0)
    effect(store, job, "s", NOON)
    effect(store, job, "s", NOON + timedelta(seconds=20))
    assert accounts.lost() == 9
    last = "2026-11-30T12:00:18.000000Z"
    why = f"misfire: 9 ticks from this one to {last} were skipped (misfire=run_latest)"
    ended(store, job, NOON + timedelta(seconds=2), "skipped", why)
    assert accounts.lost() == 0


def test_a_schedule_that_never_ticked_is_lost(acks, accounts):
    schedule(acks, 2.0)
    assert accounts.lost() == 1


def test_last_steps_and_ticks_that_ran_early_twice_or_never_are_found(store, store_url):
    store.execute(";".join(TABLES))
    batches = Batches(store_url, lambda sql: store.execute(sql).fetchall(), 1, 30)
    batches.last_steps += ["good", "early", "twice", "never"]
    steps = [("good", None), ("early", "no effect"), *[("twice", None), ("member", None)] * 2]
    store.cursor().executemany("insert into demo_step values (%s, %s)", steps)
    ticks = [("overlapping", 5), ("pausing", 5), ("pausing", 7), ("pausing", 7)]
    store.cursor().executemany("insert into demo_tick values (%s, %s, 0)", ticks)
    cases = ["early: no effect", "twice", "never", "member", "pausing@7", "pausing@6"]
    assert batches.findings() == {name: [case] for name, case in zip(FAILURES, cases, strict=True)}
    assert len(batches.problems()) == len(FAILURES)


def test_steps_that_are_lost_doubled_or_differ_from_their_results_and_runs_that_sleep_for_good_are_found(
    store, store_url
):
    store.execute(flow_app.TABLE)
    flows = Flows(store_url, lambda sql: store.execute(sql).fetchall(), 1)
    flows.flows = {
        key: Flow(key, signalled=True) for key in ("good", "lost", "twice", "token", "unsignalled", "asleep")
    }
    flows.flows["late"] = Flow("late", patience=1.0)
    notes = {(key, step): "t" for key in flows.flows for step in flow_app.STEPS}
    notes |= {
        (key, "last"): json.dumps([*"ttt", key if key not in {"late", "unsignalled"} else None]) for key in flows.flows
    }
    notes["token", "block"] = "another"
    del notes["lost", "last"], notes["asleep", "last"]
    rows = [("twice", "block", "t"), *((*where, note) for where, note in notes.items())]
    store.cursor().executemany("insert into demo_flow values (%s, %s, %s)", rows)
    with Client.open(store_url) as client:
        client.submit(Call("flow", {"key": "asleep"}, "demo"))
        SimulatedScheduler(client).claim()
    store.execute("update rota.run set state = 'sleeping', waits_for = 'signal'")
    assert flows.findings() == {
        "steps_lost": ["lost/last"],
        "steps_twice": ["twice/block"],
        "results_wrong": ['token: ["t", "t", "t", "token"]', 'unsignalled: ["t", "t", "t", null]'],
        "asleep_for_good": ["asleep"],
    }
    assert flows.failed_jobs() == ["lost", "twice", "token", "unsignalled", "asleep"]


@pytest.fixture
def ordered(store, store_url):
    store.execute(";".join(order_app.TABLES))
    return ordering.Orders(store_url, lambda sql: store.execute(sql).fetchall(), 1)


def test_ordered_effects_that_are_lost_doubled_unwanted_or_early_and_blocked_keys_are_found(store, store_url, ordered):
    jobs = {token: new_job_id() for token in ("good", "lost", "twice", "late", "early", "other")}
    for token, job in jobs.items():
        store.execute(ordering.RECORD, {"key": "b" if token == "other" else "a", "token": token, "job": job})
    effects = [("a", "good"), ("b", "other"), *(("a", each) for each in ("twice", "twice", "early", "undone", "late"))]
    store.cursor().executemany("insert into demo_ordered (key, token) values (%s, %s)", effects)
    assert ordered.settled()
    with Client.open(store_url) as client:
        client.submit(Call("ordered", {}, "demo"), order_key="c")
    cases = ["lost", "twice", "undone", "early before late", "c"]
    assert ordered.findings() == {name: [case] for name, case in zip(ordering.FAILURES, cases, strict=True)}
    assert ordered.failed_jobs() == [jobs[token] for token in ("lost", "twice", "late", "early")]
    assert not ordered.settled()
