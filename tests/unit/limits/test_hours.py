"""Opening hours, and the pause of all queues: the pure rule, and what a user sees in the sandbox and on the command line."""

import json
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from rota import App, Limit, Snooze, UsageError, cron, every
from rota.cli.main import app as commands
from rota.sched.timing.cron import next_match, parse
from rota.sched.timing.hours import closed_until, minutes_of, stored_hours
from rota.testing import Sandbox
from typer.testing import CliRunner

MINUTE = timedelta(minutes=1)
app = App("shop")
app.calendar("works", closed=["2030-07-15"])


@app.handler(limit=Limit("sms", rate="1/m", open=cron("* 9-19 * * *", tz="Europe/Paris", calendar="FR")))
def text(*, snoozes: bool = False) -> None:
    if snoozes:
        raise Snooze("11h")


@app.handler(limit=Limit("line", open=cron("* 6-13 * * *", calendar="works")))
def build() -> None: ...


@app.handler
def plain() -> None: ...


def utc(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


def starts(runs):
    return [f"{run.at:%m-%d %H:%M}" for run in runs]


@pytest.fixture
def box():
    with Sandbox(app, utc("2030-07-12 18:00")) as box:  # a Friday, at 20:00 in Paris
        yield box


@pytest.mark.tier("rest")
@pytest.mark.parametrize("which", ["open", "closed"])
@pytest.mark.parametrize("expression", ["* 2 * * *", "15-44 0-3,23 * * sun"])
@pytest.mark.parametrize(
    ("tz", "day"),
    [
        ("Europe/Berlin", "2030-03-30"),
        ("Europe/Berlin", "2030-10-26"),
        ("Australia/Lord_Howe", "2030-04-06"),
        ("America/Santiago", "2030-09-07"),
        ("Asia/Kathmandu", "2030-01-05"),
    ],
)
def test_hours_agree_with_the_local_clock_in_each_minute(which, expression, tz, day):
    minutes, opening = minutes_of(stored_hours(cron(expression, tz=tz), which), {}), None
    for at in (utc(day) + n * MINUTE for n in reversed(range(2 * 1440))):
        wall = at.astimezone(ZoneInfo(tz)).replace(tzinfo=None)
        is_open = (next_match(parse(expression), wall - MINUTE) == wall) == (which == "open")
        found = closed_until(*((minutes, None) if which == "open" else (None, minutes)), at + MINUTE / 2)
        opening = at if is_open else opening or found
        assert found == (None if is_open else opening)
        assert is_open or found > at


@pytest.mark.parametrize(
    ("hours", "message"),
    [
        ({"open": cron("0 9-17 * * *")}, "names only single minutes"),
        ({"closed": cron("@daily")}, "names only single minutes"),
        ({"open": cron("* * 9 * * *")}, "leave out the field of seconds"),
        ({"open": "* 9-17 * * *"}, "name its minutes with cron"),
        ({"open": every("1h")}, "name its minutes with cron"),
        ({"open": cron("* 9 * * *", jitter="1m")}, "has jitter, which is for the schedules of jobs"),
        ({"open": cron("* 9 * * *", calendar="FR", roll="next")}, "has roll"),
        ({"closed": cron("* * * * *")}, "would never open"),
        ({"open": cron("* 9 * * sun", calendar="US")}, "would never open"),
    ],
)
def test_mistaken_hours_are_refused(hours, message):
    with pytest.raises(UsageError, match=message):
        Limit("sms", **hours)


def test_a_job_needs_a_roll_for_its_calendar(box):
    when = cron("0 9 * * *", calendar="US")
    box.client.submit(plain.call(), cron("0 9 * * *"), name="daily")
    for give in (
        lambda: box.client.submit(plain.call(), when),
        lambda: box.client.update("daily", when=when),
        lambda: box.client.update("daily", calendar="US"),
        lambda: App("other").schedule("daily", plain.call(), when),
    ):
        with pytest.raises(UsageError, match="needs either roll or business_day"):
            give()
    done = CliRunner().invoke(commands, ["preview", "0 9 * * *", "--calendar", "US"])
    assert (done.exit_code, "needs either roll" in done.stderr) == (2, True)


def test_runs_start_at_the_opening_within_the_rate_and_so_does_a_snoozed_one(box):
    job = box.client.submit(text.call(snoozes=True))
    box.client.submit(text.call())
    box.client.submit(build.call())
    assert box.run_due() == []
    assert any("closed until 2030-07-15" in each.text for each in box.client.explain(job))
    assert box.client.status().standstill == "2 limits are closed"
    assert starts(box.advance("4d")) == ["07-15 07:00", "07-15 07:01", "07-16 06:00", "07-16 07:00"]


def test_a_pause_of_all_queues_ends_by_itself(box):
    box.client.pause_all("2h", except_queues=["alerts"], reason="upgrade")
    job = box.client.submit(plain.call())
    box.client.submit(plain.call(), queue="alerts")
    assert starts(box.run_due()) == ["07-12 18:00"]
    assert box.client.explain(job)[0].remedy == "rota resume --all"
    assert starts(box.advance("3h")) == ["07-12 20:00"]


def test_the_commands(tmp_path):
    def rota(*words, code=0):
        done = CliRunner().invoke(commands, words, env={"ROTA_STORE": f"sqlite:///{tmp_path}/jobs.db"})
        assert done.exit_code == code, done.output
        return done.output

    rota("migrate")
    month = (datetime.now(UTC).month + 5) % 12 + 1
    rota(
        "limits",
        "set",
        "tenant:acme",
        "--open",
        f"* 9 * {month} *",
        "--open",
        f"* 11 * {month} *",
        "--tz",
        "Asia/Tokyo",
    )
    (row,) = map(json.loads, rota("limits", "list", "--json").splitlines())
    assert row["closed_until"][5:16] == f"{month:02}-01T00:00"
    assert "give --open or --closed" in rota("limits", "set", "tenant:acme", "--rate", "1/s", "--tz", "UTC", code=2)
    assert "need --all" in rota("pause", "--queue", "shop", "--for", "1h", code=2)
    assert "leave out ids" in rota("pause", "--all", "--queue", "shop", code=2)
    assert "no queue 'alrets'" in rota("pause", "--all", "--for", "2h", "--except", "alrets")
    assert [json.loads(rota("resume", "--all", "--json"))["changed"] for _ in range(2)] == [True, False]


def test_a_tenant_in_a_long_line_of_closed_ones_starts_at_its_opening_without_a_scan(box):
    marks = box.client.store.bookmarks
    marks.window = 2
    for n in range(12):
        box.client.set_limit(f"tenant:t{n:02}", open=cron(f"* {19 if n == 7 else 23} * * *"))
        box.client.submit(plain.call(), tenant=f"t{n:02}")
    for _ in range(12):
        assert box.run_due() == []
    marks.arrived.clear()
    marks.scans.clear()
    box.now = utc("2030-07-12 19:00")
    assert len(box.run_due()) == 1
