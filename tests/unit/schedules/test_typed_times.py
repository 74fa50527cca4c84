"""Durations, times, zones and batches of previews, as people type and paste them."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from rota import UsageError, after, cron
from rota.cli.main import app
from rota.cli.options import moment
from rota.sched.base.durations import seconds
from rota.sched.base.time_syntax import ABBREVIATIONS
from rota.sched.gateway import schemas
from rota.sched.node.settings import Settings
from rota.sched.timing.schedule import when_from_json
from rota.sched.timing.zones import zone
from typer.testing import CliRunner

EIGHT = datetime(2026, 12, 1, 8, tzinfo=UTC)


def rota(*words, **options):
    return CliRunner().invoke(app, words, **options)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1h30m", 5400),
        ("1H 30M", 5400),
        ("5\xa0min", 300),
        ("500ms", 0.5),
        (" 2 Days, 4 hours ", 187_200),
        ("1.1h", 3960),
        ("00:00:01.5", 1.5),
        ("1 day 02:00:00", 93_600),
        ("1 day, 2:00:00", 93_600),
        ("P1DT2H", 93_600),
        ("P1DT5M", 86_700),
        ("36000", 36_000),
    ],
)
def test_a_duration_is_the_same_in_python_the_settings_and_a_message(text, expected):
    message = {"handler": "send", "when": {"after": text}}
    schemas.check("job.submit", message)
    assert after(text).after == when_from_json(message["when"]).after == expected
    assert Settings.from_env({"ROTA_DRAIN_TIMEOUT": text}).drain_timeout == expected


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("1M", "minutes or months"),
        ("P1M", "months"),
        ("1 mon 2 days", "no fixed length"),
        ("1:30", "write units"),
        ("1,5h", "comma"),
        ("1h30", "30 has no unit"),
        ("5m 1h", "the largest first"),
        ("-5m", "negative"),
        ("P", "give seconds"),
    ],
)
def test_an_ambiguous_duration_is_rejected_with_its_cause(text, cause):
    with pytest.raises(UsageError, match=cause):
        seconds(text, "delay")


@pytest.mark.parametrize(
    ("value", "meant"), [("600000", "600000ms"), ("20261201", "2026-12-01"), (1796115600.5, "2026-12-01T09:00:00Z")]
)
def test_a_number_that_is_probably_no_seconds_gets_a_warning(value, meant):
    with pytest.warns(UserWarning, match=meant):
        assert after(value).after == float(value)


@pytest.mark.parametrize(
    "text",
    [
        "2026-12-01t08:00:00.000000999z",
        "2026-12-01T07:59:60-00:00",
        "2026-12-01 09:00:00+01",
        "2026-12-01 13:30:00+05:30",
        "2026-12-01 08:53:28+00:53:28",
        "2026-12-01 08:00:00 UTC",
        "Tue 2026-12-01 09:00:00 CET",
        "Tue 2026-12-01 12:00:00 +04",
        "2026-12-01 09:00 Europe/Paris",
    ],
)
def test_a_time_is_the_same_as_a_filter_a_start_and_in_a_message(text):
    schemas.check("job.submit", {"handler": "send", "when": {"cron": "@daily", "start": text}})
    assert moment(text, "--since") == cron("@daily", start=text).start == when_from_json({"at": text}).at == EIGHT


def test_a_filter_takes_the_times_of_lists_and_a_date_as_utc():
    assert moment("2026-12-01 08:00:00", "--since") == EIGHT
    assert moment("2026-12-01", "--since") == EIGHT.replace(hour=0)


def test_the_dates_of_a_schedule_are_whole_days_in_its_zone():
    day = cron("@hourly", tz="Asia/Tokyo", start="2026-12-02", end="2026-12-02")
    assert (day.start, day.end + timedelta.resolution) == (EIGHT.replace(hour=15), EIGHT.replace(day=2, hour=15))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("20400101", "2040-01-01"),
        ("2208988800", "2040-01-01T00:00:00Z"),
        ("2026", "a time or an age"),
        ("01/02/2026", "day and month"),
        ("2026-12-01 09:00 IST", "several zones"),
        ("Mon 2026-12-01 09:00:00 CET", "is a Tue"),
        ("2026-12-01T09:00", "without an offset"),
    ],
)
def test_an_ambiguous_time_is_rejected_with_its_cause(text, cause):
    with pytest.raises(UsageError, match=f"--since is .*{cause}"):
        moment(text, "--since")


@pytest.mark.parametrize(
    "words",
    [
        ("--in", "1M"),
        ("--at", "soon"),
        ("--every", "1h30"),
        ("--cron", "@daily", "--catchup-window", "x"),
        ("--cron", "61 * * * *"),
        ("--cron", "@daily", "--tz", "Mars/Olympus"),
    ],
    ids=str,
)
def test_an_error_names_the_option_that_the_user_typed(words):
    done = rota("submit", "send", *words)
    assert done.exit_code == 2
    assert words[-2] in done.output


def test_a_redrive_refuses_two_steps_to_start_from(tmp_path):
    done = rota(
        "redrive", "trip", "--from-step=flight", "--from-step=hotel", "--store", f"sqlite:///{tmp_path}/jobs.db"
    )
    assert (done.exit_code, "--from-step is given 2 times" in done.output) == (2, True)


def test_names_in_any_letter_case_are_stored_as_every_release_reads_them():
    assert cron("0 9 * March friday", tz="europe/PARIS ").to_json() == {"cron": "0 9 * Mar fri", "tz": "Europe/Paris"}
    assert [Settings(log_level=name).log_level for name in ("DEBUG", "Warn")] == ["debug", "warning"]


@pytest.mark.parametrize("name", ABBREVIATIONS)
def test_the_zone_for_an_abbreviation_has_its_offset(name):
    hours, meant = ABBREVIATIONS[name]
    assert timedelta(hours=hours) in {zone(meant).utcoffset(EIGHT.replace(year=2025, month=month)) for month in (1, 7)}


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("GMT+2", "mean 'Etc/GMT-2'"),
        ("utc-05:00", r"mean 'Etc/GMT\+5'"),
        ("+05:30", "mean 'Asia/Kolkata'"),
        ("-03:30", "use an IANA name"),
        ("pdt", "mean 'America/Los_Angeles'"),
        ("New York", "mean 'America/New_York'"),
        ("Asia/Beijing", "use an IANA name"),
        ("Asia/Mumbai", "use an IANA name"),
        ("America/Atlanta", "use an IANA name"),
    ],
)
def test_a_suggested_zone_has_the_offset_that_was_meant(name, hint):
    with pytest.raises(UsageError, match=hint):
        zone(name)


def test_the_options_of_a_batch_apply_to_lines_without_that_key():
    lines = [
        '{"expr": "0 9 * * *", "id": 7}',
        "",
        '{"Expr": "0 9 * * *", "TZ": "utc"}',
        '{"expr": "@daily", "timezone": "UTC"}',
    ]
    options = ("--tz", "Asia/Tokyo", "--after", "2040-01-01T12:00:00Z", "--count", "1")
    done = rota("preview", "--batch", "-", *options, input="\r\n".join(lines).encode("utf-16"))
    assert [*map(json.loads, done.output.splitlines())] == [
        {"fires": ["2040-01-02T00:00:00Z"]},
        {"fires": ["2040-01-02T09:00:00Z"]},
        {"error": "the field 'timezone' is unknown: did you mean 'tz'?", "line": 4},
    ]


@pytest.mark.parametrize("option", ["--outage", "--tz", "--after"])
def test_a_batch_rejects_an_option_that_it_cannot_apply(option):
    done = rota("preview", "--batch", "-", option, "1d", input='{"expr": "@daily"}')
    assert done.exit_code == 2
    assert option in done.output
