"""Time zone rules: their source, the ticks of changed rules, and zones that do not exist."""

from __future__ import annotations

import json
import os
import subprocess
from datetime import datetime, timedelta

import pytest
from rota import Client, cron
from rota.cli.main import app
from rota.sched.base.durations import instant
from rota.sched.base.errors import UsageError
from rota.sched.model.job import Call
from rota.sched.timing.due_ticks import advance
from rota.sched.timing.recompute import by_current_rules
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import next_tick
from rota.sched.timing.zones import zone_source
from typer.testing import CliRunner

from tests.field.instants import ticks
from tests.integration.conftest import ROTA

MOVED = [
    ("America/Vancouver", "2026-11-01T16:00"),
    ("America/Edmonton", "2026-11-01T15:00"),
]


@pytest.mark.parametrize(("tz", "expected"), MOVED)
def test_tzd_01_rules_of_this_year_are_known_and_the_preview_shows_their_release(tz, expected):
    """With the system's files (`ZoneInfo(name)` in `zone`, sched/timing/zones.py), ticks can be an hour off."""
    assert ticks("0 9 * * *", tz, "2026-10-31T18:00:00Z", 1) == [expected]
    shown = json.loads(CliRunner().invoke(app, ["preview", "0 9 * * *", "--tz", tz, "--json"]).output)
    assert shown["tz_database"] == {"package": "tzdata", "version": zone_source().version, "iana": zone_source().iana}


HOUR = timedelta(hours=1)
STORED = instant("2027-06-10T06:00:00Z", "stored")
"""9:00 in Cairo with daylight saving time. Tripoli stands for Cairo after a withdrawal of that rule."""


def test_tzd_03_a_rule_that_is_withdrawn_and_restored_neither_loses_nor_doubles_a_tick():
    """Without the offset in a tick's mark (`zone_mark` in sched/timing/recompute.py), 8:00 is mistaken for 9:00."""
    summer, winter = (Schedule(cron="0 8,9 * * *", tz=tz) for tz in ("Africa/Cairo", "Africa/Tripoli"))
    eight, now = STORED - HOUR, STORED - 12 * HOUR
    assert by_current_rules(winter, eight, f"2000a {3 * 3600}", now) == STORED
    assert by_current_rules(summer, STORED, f"2000a {2 * 3600}", now) == eight


def test_tzd_03_a_tick_that_new_rules_move_into_the_past_is_late_but_not_lost():
    """Without `ran` in `recomputed` (sched/timing/ticks.py), the run of 9:00 would have the identity of the run of 8:00."""
    eight_and_nine = Schedule(cron="0 8,9 * * *", tz="Africa/Cairo")
    now = STORED + HOUR / 2
    moved = by_current_rules(eight_and_nine, STORED + HOUR, f"2000a {2 * 3600}", now)
    assert STORED < moved < now
    assert advance(eight_and_nine, "job", moved, now, live=False).next == STORED + 24 * HOUR - HOUR


def test_tzd_04_one_expression_in_two_zones_is_two_schedules(store_url):
    """Without the zone in a schedule's JSON (`to_json` in sched/timing/schedule.py), both are in UTC."""
    call = Call("send", {}, "mail")
    with Client.open(store_url) as client:
        refs = [client.submit(call, cron("0 15 * * *", tz=tz)) for tz in ("Europe/Madrid", "America/Chicago")]
        jobs = [client.get(ref.id).job for ref in refs]
    assert jobs[0]["id"] != jobs[1]["id"]
    hours = [datetime.fromisoformat(job["scheduled_for"]).hour for job in jobs]
    assert (hours[0] in {13, 14}, hours[1] in {20, 21}) == (True, True)


def test_tzd_06_a_schedule_without_a_zone_is_in_utc_on_every_host():
    """Without the default of `tz` in `Schedule` (sched/timing/schedule.py), the zone would have to be guessed."""
    command = [ROTA, "preview", "30 9 * * *", "--after", "2026-12-01T00:00:00Z", "--count", "1", "--json"]
    unset = {name: value for name, value in os.environ.items() if name != "TZ"}
    previews = [
        json.loads(subprocess.run(command, env=env, capture_output=True, check=True).stdout)
        for env in (unset, {**unset, "TZ": "Asia/Tokyo"})
    ]
    assert previews[0] == previews[1]
    assert (previews[0]["fires"], previews[0]["tz"]) == (["2026-12-01T09:30:00Z"], "UTC")
    assert Schedule(cron="30 9 * * *").tz == "UTC"


@pytest.mark.parametrize(
    ("tz", "message"),
    [
        ("Europe/Chicago", "did you mean 'America/Chicago'"),
        ("../../etc/passwd", "use an IANA name"),
        ("", "use an IANA name"),
        ("Z", "did you mean 'UTC'"),
        ("US/Pacific-New", "did you mean 'US/Pacific'"),
    ],
)
def test_tzd_07_an_unknown_zone_is_rejected_with_a_suggestion(tz, message):
    """Without `hint` (sched/timing/zones.py), there is no suggestion."""
    with pytest.raises(UsageError, match=message):
        cron("0 9 * * *", tz=tz)
    assert next_tick(Schedule(cron="0 9 * * *", tz="EST5EDT"), STORED, STORED) == STORED + 7 * HOUR


def test_tzd_07_a_zone_that_no_longer_exists_pauses_only_its_own_schedule(cluster):
    """Without the `except` around `advance` (`add` in sched/store/postgres/schedules/fire_schedules.py), every claim fails."""
    scheduler = cluster.join()
    gone, good = cluster.job(when=cron("0 9 * * *")), cluster.job()
    cluster.submit(gone, good)
    unknown = """update rota.job set schedule = '{"cron": "0 9 * * *", "tz": "Asia/Atlantis"}',
      next_run_at = now() - interval '1 minute' where id = %s"""
    cluster.sql(unknown, gone.id)
    assert [d.job_id for d in cluster.claim(scheduler)] == [good.id]
    paused, reason = cluster.sql(
        "select paused, paused_reason from rota.job left join rota.pause on target = id::text where id = %s", gone.id
    )[0]
    assert paused
    assert "'Asia/Atlantis' does not exist" in reason
