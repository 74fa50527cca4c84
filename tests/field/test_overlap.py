"""Ticks that are due while a run of their job is alive. The tests use seconds in place of minutes."""

from __future__ import annotations

import json
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

import pika
import pytest
from field_app import held, records_missed, records_missed_isolated, spans
from rota import Client, every

from tests.conftest import BOUND
from tests.field.broker import channel
from tests.store.year import STRETCH

if TYPE_CHECKING:
    from tests.field.conftest import Field

OVERLAPPING = """
select count(*) from field_span a join field_span b on a.key = b.key and a.tick < b.tick
where b.began < a.ended and a.began < b.ended
"""
SECOND = timedelta(seconds=1)


def working(field: Field) -> None:
    field.start("scheduler")
    field.start("worker")
    field.until_working()


BEATS = "select array_agg(beat_at order by id) from rota.member"


def ran(field: Field, key: str) -> int:
    return int(field.value("select count(*) from field_span where key = %s and ended is not null", key))


def states(field: Field, job_id: str) -> list[str]:
    order = "select state from rota.run where job_id = %s order by scheduled_for"
    return [state for (state,) in field.db.execute(order, [job_id])]


def waits(field: Field, job_id: str) -> bool:
    """Whether a tick of this schedule waits for a run to end."""
    return bool(field.value("select waits_for = 'limit' from rota.job where id = %s", job_id))


def accounted(field: Field, job_id: str) -> tuple[list[datetime], dict[datetime, str]]:
    """The ticks that ran, and the skipped ones with their reasons. No run may be alive. One row of a late claim covers several
    ticks.
    """
    rows = field.db.execute(
        "select scheduled_for, outcome, reason from rota.history where job_id = %s order by 1", [job_id]
    )
    found = rows.fetchall()
    return (
        [tick for tick, outcome, _ in found if outcome == "succeeded"],
        {
            tick + n * SECOND: reason
            for tick, outcome, reason in found
            if outcome == "skipped"
            for n in range(int(STRETCH.match(reason)[2] or 1))
        },
    )


@pytest.mark.tier("long")
def test_ovl_01_skip_starts_no_second_copy_and_records_the_ticks_in_between(field):
    """A run takes two and a half intervals. Without `live=live` (sched/model/planning.py), each tick starts another
    run at the same time.
    """
    working(field)
    with Client.open(field.store) as client:
        ref = client.submit(spans.call(key="slow", seconds=2.5), every(1, overlap="skip", misfire="run_all"))
        field.until("three runs", lambda: ran(field, "slow") >= 3)
        client.cancel(ref.id)
    field.until("the last run to end", lambda: states(field, ref.id) == [])
    assert field.value(OVERLAPPING) == 0
    starts, skipped = accounted(field, ref.id)
    between = {starts[0] + n * SECOND for n in range((starts[-1] - starts[0]) // SECOND)} - set(starts)
    assert between
    assert between <= set(skipped)
    reasons = {skipped[tick] for tick in between}
    assert all(
        r.startswith("overlap: ") and r.endswith("(overlap=skip, and a run of this job is alive)") for r in reasons
    )


def test_ovl_02_a_policy_applies_to_its_schedule_and_not_to_other_jobs_of_the_handler(field):
    """While a run of the schedule is alive, a command, a one-off job and another schedule use the same handler. All of them run
    at once, and the schedule's next tick does not wait for them. Without `where job_id = any(%(ids)s::uuid[])` in
    ALIVE_JOBS (sched/store/postgres/schedules/fire_schedules.py), it would.
    """
    working(field)
    args = {"key": "other", "way": "return"}
    with Client.open(field.store) as client:
        ref = client.submit(held.call(key="own", way="return"), every(1, overlap="wait"))
        field.until("a tick that waits for a run", lambda: waits(field, ref.id))
        assert "waits until its run has ended" in field.rota("show", ref.id)
        client.submit(held.call(**args))
        body = json.dumps({"handler": "held", "args": args, "key": "by message"}).encode()
        with channel(field.env["ROTA_BROKER"]) as service:
            service.basic_publish(
                "rota.submit", "job.submit", body, pika.BasicProperties(type="job.submit", app_id="shop")
            )
        field.until("both to run at the same time", lambda: field.executions("other") == 2)
        twin = client.submit(held.call(key="twin", way="return"), every(1, overlap="wait"))
        field.until("the same of the other schedule", lambda: waits(field, twin.id))
        assert field.executions("own") == 1
        field.open("own-1")
        field.until("the next tick, while the others run", lambda: field.executions("own") == 2)
        assert field.value("select count(*) from rota.history where outcome = 'succeeded'") == 1
        for job in (ref, twin):
            client.cancel(job.id, running=True)
        for gate in ("own-2", "other-1", "other-2", "twin-1"):
            field.open(gate)


@pytest.mark.tier("long")
def test_ovl_04_ticks_that_wait_do_not_queue_up(field):
    """A run takes two and a half intervals. Without `schedule.overlap in {"wait", "cancel_other"}` (sched/model/planning.py), each tick
    would start a run.
    """
    working(field)
    with Client.open(field.store) as client:
        ref = client.submit(spans.call(key="queue", seconds=2.5), every(1, overlap="wait"))
        field.until("four runs", lambda: ran(field, "queue") >= 4)
        assert len(states(field, ref.id)) <= 1
        client.cancel(ref.id)
    field.until("the last run to end", lambda: states(field, ref.id) == [])
    assert field.value(OVERLAPPING) == 0
    starts, skipped = accounted(field, ref.id)
    assert {reason.partition(":")[0] for reason in skipped.values()} == {"misfire"}
    ticks = {*starts, *skipped}
    assert {min(ticks) + n * SECOND for n in range((max(ticks) - min(ticks)) // SECOND + 1)} == ticks


def test_ovl_05_a_run_between_two_attempts_counts_as_alive_and_is_not_overtaken(field):
    """The first run waits for its retry, and more ticks are due. With ` and state = 'running'` after
    `from rota.run where job_id = any(%(ids)s::uuid[])` in ALIVE_JOBS (sched/store/postgres/schedules/fire_schedules.py), a tick would run
    between the first run's attempts.
    """
    working(field)
    with Client.open(field.store) as client:
        ref = client.submit(
            held.call(key="k", way="raise"),
            every(1, overlap="wait", misfire="run_earliest"),
            retry={"attempts": 2, "base": 600},
        )
        field.until("the first to run", lambda: field.executions("k") == 1)
        field.open("k-1")
        field.until(
            "the retry and a tick that waits", lambda: states(field, ref.id) == ["retrying"] and waits(field, ref.id)
        )
        first = field.value("select scheduled_for from rota.run")
        second = field.value("select scheduled_for from rota.job")
        field.until("more ticks", lambda: field.value("select clock_timestamp()") > second + 2 * SECOND)
        assert states(field, ref.id) == ["retrying"]
        field.db.execute("update rota.run set ready_at = clock_timestamp() where state = 'retrying'")
        field.until("the second attempt", lambda: field.executions("k") == 2)
        assert states(field, ref.id) == ["running"]
        field.open("k-2")
        field.until("the tick that waited to run", lambda: field.executions("k") == 3)
        client.cancel(ref.id, running=True)
        field.open("k-3")
    keys = field.db.execute("select idempotency_key from field_seen order by time").fetchall()
    ticks = [datetime.fromisoformat(key.partition("@")[2]) for (key,) in keys]
    assert ticks == [first, first, second]
    assert field.value("select count(*) from rota.dead") == 1


def test_a_tick_that_waits_for_a_run_whose_worker_is_killed_runs_once(field):
    """Another worker takes over the run, and after its end the tick starts. That worker is killed as well, right after the end. The tick
    is not lost, and runs.
    """
    field.start("scheduler")
    victim = field.start("worker", "--concurrency", "1")
    field.until_working()
    with Client.open(field.store) as client:
        ref = client.submit(held.call(key="k", way="transaction"), every(1, overlap="wait", max_runs=2))
        field.until("a tick that waits", lambda: waits(field, ref.id))
        field.until("the handler to begin", lambda: field.executions("k") == 1)
        victim.kill()
        heir = field.start("worker", "--concurrency", "1")
        field.until("the other worker to run it", lambda: field.executions("k") == 2)
        assert states(field, ref.id) == ["running"]
        field.open("k-2")
        field.until("the tick that waited to run", lambda: field.executions("k") == 3)
        assert field.running_on(heir) == 1
        heir.kill()
        field.start("worker")
        field.until("the tick to run again", lambda: field.executions("k") == 4)
        field.open("k-4")
    field.until("all to end", lambda: states(field, ref.id) == [])
    assert field.value("select count(*) from field_effect") == 2
    assert field.value("select count(distinct fence) from field_effect") == 2
    assert field.value("select count(*) from rota.history where outcome = 'succeeded'") == 2


@pytest.mark.tier("long")
def test_a_tick_with_cancel_other_stops_the_running_one_and_runs_when_it_has_ended(field):
    """The cancel takes the same path as that of `rota cancel --running`: a notification of the store, the control exchange and
    `ctx.cancelled`. Heartbeats would also reveal it, but none is sent during the test. Without `self._publisher.publish(...)` in
    `_broadcast_cancel` (sched/scheduler/service.py), or `self._cancel_requested.set()` (workers/service.py), nothing is stopped.
    """
    field.env |= {"ROTA_BEAT": "600", "ROTA_LEASE": "1800"}
    working(field)
    field.until("both to have joined", lambda: len(field.value(BEATS)) == 2)
    field.until(
        "the worker to report its schedules", lambda: field.value("select bool_or(stats <> '{}') from rota.member")
    )
    joined = field.value(BEATS)
    with Client.open(field.store) as client:
        ref = client.submit(spans.call(key="long", seconds=600), every(2, overlap="cancel_other"))
        field.until("three runs to be stopped", lambda: ran(field, "long") >= 3)
        client.cancel(ref.id, running=True)
    field.until("all to end", lambda: states(field, ref.id) == [])
    assert field.value(BEATS) == joined
    assert field.value(OVERLAPPING) == 0
    reasons = field.db.execute("select distinct reason from rota.history where outcome = 'cancelled'").fetchall()
    assert sum("cancelled by overlap=cancel_other: the tick" in reason for (reason,) in reasons) >= 2


@pytest.mark.tier("long")
def test_handlers_know_how_many_ticks_were_missed(field):
    """One handler runs in a thread, and one in an isolated process."""
    working(field)
    with Client.open(field.store) as client:
        refs = [client.submit(each.call(key=each.name), every(1)) for each in (records_missed, records_missed_isolated)]
        on_time = "select count(distinct key) from field_missed where missed = 0 and not catchup"
        field.until("both to run on time", lambda: field.value(on_time) == 2)
        for node in field.nodes:
            node.terminate()
            node.wait(BOUND)
        due = "select count(*) from rota.job where scheduled_for < clock_timestamp() - interval '5 s'"
        field.until("ticks to be missed", lambda: field.value(due) == 2)
        field.start("scheduler")
        field.start("worker")
        late = "select count(distinct key) from field_missed where missed >= 3"
        field.until("both to record them", lambda: field.value(late) == 2)
        for ref in refs:
            client.cancel(ref.id)
