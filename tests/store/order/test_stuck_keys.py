"""A key never stands still unseen, and never because of a job that was cancelled or replaced."""

from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from rota import after, at
from rota.sched.model import order
from rota.sched.model.limits import SetLimit
from rota.sched.store.status import summary

from tests.store.order import test_order
from tests.store.stores import POSTGRES, on, on_every_store

line = test_order.line


def call_off(line, way, **options):
    if way == "cancel":
        line.client.cancel(line.jobs[1], **options)
    else:
        line.submit(3, key="first", on_conflict="replace", **options)


def stuck(line):
    return {each["order_key"]: each["why"] for each in line.client.status().stuck_keys}


@on_every_store
@pytest.mark.parametrize("way", ["cancel", "replace"])
@pytest.mark.parametrize("death", ["last attempt", "lost workers"])
def test_a_job_that_was_called_off_dies_without_blocking_its_key(line, way, death):
    line.submit(1, key="first")
    line.submit(2)
    assert line.begin() == [1]
    call_off(line, way)
    if death == "last attempt":
        line.end(1, "dead")
    else:
        line.user_store.sql(f"update {line.table('run')} set losses = 100")
        line.cluster.lose(line.scheduler, line.worker)
        line.worker = line.cluster.join("worker")
    assert line.client.get(line.jobs[1]).state == "dead"
    assert (line.client.status().blocked_keys["count"], line.begin()) == (0, [2])


@on(POSTGRES)
@pytest.mark.parametrize("way", ["cancel", "replace"])
def test_a_death_does_not_wait_for_a_caller_that_calls_the_job_off(line, way):
    line.submit(1, key="first")
    line.submit(2)
    assert line.begin() == [1]
    with psycopg.connect(line.user_store.url) as connection:
        call_off(line, way, connection=connection)
        assert line.after(1, "dead") == []
    line.cluster.recover(line.scheduler)
    assert (line.client.get(line.jobs[1]).state, line.begin()) == ("dead", [2])


@on_every_store
def test_a_sweep_frees_the_key_of_a_job_whose_replacement_shows_only_after_its_death(line):
    line.submit(1, 2)
    assert (line.begin(), line.after(1, "dead")) == ([1], [])
    line.user_store.sql(f"insert into {line.table('replaced_job')} values ('{line.jobs[1]}', '{line.jobs[2]}')")
    line.cluster.recover(line.scheduler)
    assert line.begin() == [2]


@on_every_store
def test_a_job_that_has_just_gone_to_sleep_again_is_stuck_since_its_time(line):
    line.submit(1, when=at(datetime.now(UTC) - timedelta(days=400)))
    line.submit(2)
    line.begin()
    line.end(1, "retry", seconds=600.0, redispatch=True)
    line.user_store.sql(f"update {line.table('run')} set state = 'sleeping', waits_for = 'time'")
    assert [each["stuck_s"] > 86_400 for each in line.client.status().stuck_keys] == [True]


@on_every_store
def test_a_key_is_stuck_while_the_rate_of_a_redrive_delays_its_first_job(line):
    for n, key in enumerate(["soon", "later"]):
        line.submit(n, order_key=key)
        line.begin()
        line.end(n, "dead")
    line.submit(9, order_key="later")
    line.client.redrive(everything=True, per_second=0.001)
    assert stuck(line) == {"later": "delayed"}


@on_every_store
def test_the_status_says_why_each_key_is_stuck(line, monkeypatch):
    firsts = ["dead", "running", "retrying", "paused run", "asleep", "alone"]
    for n, key in enumerate(firsts):
        line.submit(n, order_key=key)
    line.begin()
    line.end(0, "dead")
    for n in (2, 3, 4):
        line.end(n, "retry", seconds=600.0, redispatch=True)
    line.client.pause(line.jobs[3])
    line.user_store.sql(
        f"update {line.table('run')} set state = 'sleeping', waits_for = 'time', due_at = retry_at where order_key = 'asleep'"
    )
    line.submit(10, order_key="delayed", when=after("1h"))
    line.submit(11, order_key="needs", needs=[line.jobs[5]])
    line.submit(12, order_key="paused")
    line.client.pause(line.jobs[12])
    line.submit(13, order_key="paused queue", queue="closed")
    line.client.pause_queue("closed")
    line.submit(14, order_key="queued")
    line.cluster.run(line.cluster.store.limits(SetLimit("queue:narrow", running=1)))
    line.submit(15, order_key=None, queue="narrow")
    line.submit(16, order_key="held", queue="narrow")
    line.cluster.claim(line.scheduler)
    line.submit(17, order_key="just first")
    for key in [*firsts[1:-1], "delayed", "needs", "paused", "paused queue", "queued", "held", "just first"]:
        line.submit(99, order_key=key)
    at_once = {"dead": "dead", "asleep": "sleeping", "delayed": "delayed", "needs": "needs"}
    at_once |= dict.fromkeys(["paused", "paused run", "paused queue"], "paused")
    monkeypatch.setattr(order, "SLOW_SECONDS", 3600)
    assert stuck(line) == at_once
    monkeypatch.setattr(order, "SLOW_SECONDS", 0)
    slow = {each: each for each in ("running", "retrying", "queued", "held")}
    assert stuck(line) == at_once | slow
    status = line.client.status()
    texts = {each["order_key"]: order.stuck_text(each) for each in status.stuck_keys if each["why"] == "paused"}
    assert texts == {"paused": "is paused", "paused run": "is paused", "paused queue": "is in the paused queue closed"}
    assert status.jobs_waiting == len(list(line.client.jobs(state="waiting"))) == 12
    assert {each["order_key"]: each["behind"] for each in status.stuck_keys if each["behind"] != 1} == {"dead": 0}


@on_every_store
def test_the_status_lists_the_keys_that_are_stuck_longest(line):
    for n in range(order.LISTED + 1):
        line.submit(n, n + 100, order_key=f"key {99 - n}", when=after("1h"))
    assert [each["job_id"] for each in line.client.status().stuck_keys] == [line.jobs[n] for n in range(order.LISTED)]


def test_a_store_that_knows_only_blocked_keys_shows_those():
    row = {"order_key": "a", "job_id": "1", "behind": 2}
    empty = dict.fromkeys(["nodes", "queues", "deaths", "days", "clashes"], ())
    empty |= {name: {} for name in ("due_s", "partitions", "jobs", "runs")}
    blocked = {"count": 1, "longest": [row]}
    view = summary(now="2026-01-01T00:00:00Z", oldest_running=None, keep=None, dead=1, blocked_keys=blocked, **empty)
    assert view.stuck_keys == [{**row, "why": "dead", "stuck_s": 0.0}]


@on_every_store
def test_a_pause_is_blamed_for_a_run_that_was_on_its_way_to_a_worker(line, monkeypatch):
    monkeypatch.setattr(order, "SLOW_SECONDS", 0)
    for n in (1, 2):
        line.submit(n, order_key="k", queue="closed")
    assert line.cluster.claim(line.scheduler)
    line.client.pause_queue("closed")
    assert stuck(line) == {"k": "paused"}
    assert not line.client.pause(line.jobs[1]).continues
    line.client.resume_queue("closed")
    assert stuck(line) == {"k": "paused"}
    line.client.resume(line.jobs[1])
    assert line.cluster.claim(line.scheduler)
    assert [each.remedy.split()[1] for each in line.client.explain(line.jobs[2])] == ["worker"]


@on_every_store
def test_a_pause_is_blamed_for_a_held_run_and_for_a_queued_later_attempt(line):
    line.submit(1, order_key="again")
    line.begin()
    line.end(1, "retry", redispatch=True)
    line.cluster.run(line.cluster.store.limits(SetLimit("queue:narrow", running=1)))
    for n, key in enumerate([None, "held", "held", "again"], 2):
        line.submit(n, order_key=key, queue="narrow")
    line.cluster.claim(line.scheduler)
    line.client.pause(line.jobs[1])
    line.client.pause_queue("narrow")
    assert stuck(line) == {"again": "paused", "held": "paused"}


@pytest.mark.parametrize(("second", "found"), [(10, ("sleeping", 10)), (25, ("sleeping", 25)), (50, ("queued", 30))])
def test_a_woken_run_that_nothing_starts_counts_as_queued(second, found):
    at = "2027-01-01T00:00:{:02}.000000Z".format
    assert order.stuck(order.Head("k", "job", 1, True, "sleeping", at(20), at(0), None), at(second)) == found
