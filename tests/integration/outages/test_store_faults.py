"""A store that refuses writes for a while."""

import asyncio
import json

import pytest
from rota.sched.node.settings import Settings
from rota.sched.scheduler.service import Scheduler

FULL = """
create function refuse() returns trigger language plpgsql as
  $$ begin raise exception 'could not extend file: No space left on device' using errcode = 'disk_full'; end $$;
"""
NO_EFFECTS = "create trigger refuse before insert on demo_effect for each row execute function refuse()"
NO_FIGURES = """
create trigger refuse before update on rota.member for each row when (length(new.stats::text) > 100) execute function refuse()
"""
HANDLERS = ("effect", "aeffect", "isolated_effect")
FAILED_TWICE = "select count(*) from rota.run where jsonb_array_length(errors) >= 2"
DEAD_OR_ALIVE = "select (select count(*) from rota.run) + (select count(*) from rota.dead)"


@pytest.mark.tier("long")
def test_a_full_disk_does_not_cost_a_run_its_only_attempt(fleet):
    """The handlers run in a thread, in the event loop, and in an isolated process."""
    fleet.db.execute(FULL + NO_EFFECTS)
    for handler in HANDLERS:
        fleet.rota("submit", handler, "--args", json.dumps({"key": handler}), "--attempts", "1")
    fleet.until("failures", lambda: fleet.value(FAILED_TWICE) == len(HANDLERS))
    assert "No space left on device" in json.dumps(fleet.value("select errors from rota.run limit 1"))
    fleet.db.execute("drop trigger refuse on demo_effect")
    fleet.until("ends", lambda: not fleet.value(DEAD_OR_ALIVE))
    assert [fleet.effects(handler) for handler in HANDLERS] == [1, 1, 1]
    assert fleet.db.execute("select distinct attempt from rota.history").fetchall() == [(1,)]


def test_heartbeats_go_on_when_the_disk_has_no_room_for_the_nodes_figures(fleet):
    """Otherwise, recovery would declare live workers dead. After three losses, it would treat their runs as poison."""
    fleet.db.execute(FULL + NO_FIGURES)
    at = fleet.value("select clock_timestamp()")
    beats = "select count(*) from rota.member where state = 'live' and kind = 'worker' and beat_at > %s"
    fleet.until("heartbeats", lambda: fleet.value(beats, at))


async def test_a_scheduler_logs_an_unexpected_error_and_goes_on(store_url, broker_url, monkeypatch, caplog):
    faults = [NotImplementedError("can't parse timestamptz with DateStyle 'SQL, DMY'")]

    async def membership(_self, stop):
        await asyncio.sleep(0)
        if faults:
            raise faults.pop()
        stop.set()

    monkeypatch.setattr(Scheduler, "_registration", membership)
    await Scheduler(Settings(store=store_url, broker=broker_url)).run(asyncio.Event())
    assert "can't parse timestamptz" in caplog.text
