"""The command line without servers: exit codes, preview, config, logs, rates."""

import json
import logging
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest
from rich.text import Text
from rota.cli.commands.preview import answer
from rota.cli.commands.redrive import _Report
from rota.cli.commands.web import address_of
from rota.cli.logs import JsonFormatter, LineFormatter
from rota.cli.main import app
from rota.cli.render import output
from rota.cli.render.status import Rates
from rota.cli.top.terminal import screen
from rota.sched.base.durations import count_text
from rota.sched.base.errors import Unreachable
from typer.testing import CliRunner

from tests import forks

ENV = {f"ROTA_{name}": "" for name in ("STORE", "BROKER", "APP", "DEBUG", "QUEUES")}


def rota(*args, **options):
    return CliRunner().invoke(app, args, env={**ENV, **options.pop("env", {})}, **options)


@pytest.mark.parametrize(("debug", "raises"), [("0", False), ("false", False), ("1", True)])
def test_only_a_true_value_of_rota_debug_shows_a_traceback(debug, raises):
    assert isinstance(rota("jobs", env={"ROTA_DEBUG": debug}).exception, SystemExit) != raises


def test_help_imports_no_drivers_and_no_tables():
    code = "import sys; from rota.cli.main import app; print([m for m in ('sqlalchemy','psycopg','pika','rich.table') if m in sys.modules])"
    done = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


@pytest.mark.parametrize("command", sorted(c.name or c.callback.__name__ for c in app.registered_commands))
def test_every_command_has_help(command):
    assert rota(command, "--help").exit_code == 0


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["jobs"], "ROTA_STORE"),
        (["jobs", "--store", "oracle://x"], "scheme"),
        (["jobs", "--limit", "0"], "limit"),
        (["worker", "--store", "postgresql://h/d", "--broker", "amqp://h"], "ROTA_APP"),
        (["scheduler", "--beat", "9s", "--store", "postgresql://h/d"], "ROTA_BEAT"),
        (["preview", "x"], "cron expression"),
        (["preview", "0 2 * * *", "--tz", "Mars/Base"], "Mars/Base"),
        (["preview"], "give an expression"),
        (["preview", "--batch", "/nowhere/file"], "/nowhere/file"),
        (["schema", "nope"], "job.submit"),
        (["top", "--store", "postgresql://h/d"], "rota top --json"),
    ],
)
def test_invalid_usage_exits_2_with_a_reason(args, message):
    done = rota(*args)
    assert done.exit_code == 2
    assert message in done.output


def test_an_unreachable_store_exits_3_without_its_password():
    done = rota("status", "--store", "postgresql://u:hush@127.0.0.1:1/x")
    assert done.exit_code == 3
    assert "hush" not in done.output


@pytest.mark.tier("rest")
@pytest.mark.parametrize("words", [["jobs", "--store"], ["doctor", "--broker"], ["config", "--store"], ["worker"]])
def test_no_traceback_shows_an_unescaped_password(words):
    url = "postgresql://u:hush@hush/hush@127.0.0.1:1/x"
    environment = {**os.environ, **ENV, "ROTA_DEBUG": "1", "ROTA_STORE": url, "ROTA_BROKER": url}
    done = forks.run([forks.PYTHON, "-P", "-m", "rota.cli", *words, url], environment)
    assert "hush" not in done.stdout + done.stderr
    assert "127.0.0.1" in done.stdout + done.stderr


def test_config_masks_passwords():
    done = rota("config", "--json", env={"ROTA_STORE": "postgresql://u:hush@h/d"})
    assert json.loads(done.output)["store"] == "postgresql://u:***@h/d"


def test_a_batch_gets_one_answer_per_line_in_order():
    lines = [
        '{"expr": "0 2 * * *", "after": "2026-11-30T00:00:00Z", "count": 1, "more": 1}',
        "nonsense",
        '{"expr": "x"}',
    ]
    done = rota("preview", "--batch", "-", input="\n".join(lines))
    one, two, three = map(json.loads, done.output.splitlines())
    assert one == {"fires": ["2026-11-30T02:00:00Z"]}
    assert "error" in two
    assert "error" in three


def test_a_preview_of_an_outage_shows_the_runs_of_each_misfire_policy():
    words = ("preview", "*/10 * * * *", "--after", "2027-06-08T00:05:00Z", "--outage", "1d", "--catchup-limit", "20")
    shown = json.loads(rota(*words, "--json").output)
    assert (shown["due"], shown["since"]) == (144, "2027-06-07T00:05:00Z")
    runs = {policy: len(plan["runs"]) for policy, plan in shown["policies"].items()}
    assert runs == {"run_latest": 1, "run_earliest": 1, "run_all": 20, "skip": 0}
    for plan in shown["policies"].values():
        assert len(plan["runs"]) + sum(each["count"] for each in plan["skipped"]) == 144
    assert "143 ticks" in rota(*words).output
    window = json.loads(rota(*words, "--catchup-window", "35m", "--json").output)
    assert len(window["policies"]["run_all"]["runs"]) == 4
    none = json.loads(
        rota("preview", "0 2 * * *", "--after", "2027-06-08T00:05:00Z", "--outage", "1h", "--json").output
    )
    assert none["due"] == 0
    assert {len(plan["runs"]) for plan in none["policies"].values()} == {0}


@pytest.mark.parametrize("wrong", [{"tz": 1}, {"after": []}, {"count": [1]}, {"count": 10**9}, {"count": True}])
def test_a_batch_line_with_wrong_types_is_an_error(wrong):
    assert set(answer(json.dumps({"expr": "0 2 * * *", **wrong}), 5)) == {"error"}


def record(message):
    return logging.LogRecord("rota.sched.x", logging.INFO, "f", 1, message, None, None)


def test_a_log_record_is_one_line_without_passwords():
    line = LineFormatter().format(record("two\nlines amqp://u:hush@h/"))
    assert "\n" not in line
    assert "hush" not in line
    assert 'logger=sched.x message="two\\nlines amqp://u:***@h/"' in line


@pytest.mark.parametrize("formatter", [LineFormatter, JsonFormatter])
def test_a_log_line_has_no_raw_control_characters(formatter):
    for message in ("\x1b[2J", "cancelled: \x1b]0;pwned\x07 \x9b2J \u202e"):
        assert formatter().format(record(message)).isprintable()


def test_top_prints_no_raw_control_characters():
    line = Text.assemble(("died    ", "bold"), "cancelled: \x1b[2J\n\x9b2J")
    screen([line])
    assert line.plain == "died    cancelled: ␛[2J \N{REPLACEMENT CHARACTER}2J"


def test_a_log_line_masks_secrets_and_has_a_bounded_length():
    noted = record("login with password=hushhush failed" + "x" * 100_000)
    error = ValueError("x" * 100_000 + "\ntoken: hushhush")
    noted.exc_info = (ValueError, error, None)
    line = LineFormatter().format(noted)
    assert "hush" not in line
    assert "token: ***" in line
    assert len(line) < 20_000


def test_json_logs_have_the_same_fields_as_text_logs():
    assert set(json.loads(JsonFormatter().format(record("m")))) == {"at", "level", "logger", "message"}


def view(second, beat_s, **ended):
    return SimpleNamespace(
        now=f"2026-11-30T00:00:{second:02}.000000Z", members=[{"id": 1, "beat_s": beat_s, "ended": ended}]
    )


def test_a_table_too_wide_for_the_terminal_spreads_each_row_over_several_lines(monkeypatch, capsys):
    row = ("r" * 47, "send_invoice", None, "2026-12-17 12:16:15", "because " * 8)
    columns = ["RUN", "HANDLER", "TENANT", "ENDED AT", "REASON"]
    output.table(columns, [row], "no runs")
    assert len(capsys.readouterr().out.splitlines()) == 2
    monkeypatch.setattr(output, "width", lambda: 80)
    output.table(columns, [row], "no runs")
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "r" * 47
    assert lines[1].startswith("  HANDLER send_invoice   ENDED AT 2026-12-17 12:16:15   REASON because")
    assert max(map(len, lines)) <= 80


def test_rates_are_measured_between_heartbeats_not_between_refreshes():
    rates = Rates()
    for second, beat_s, n in ((1, 0.0, 10), (2, 1.0, 10), (6, 0.0, 60)):
        rates.add(view(second, beat_s, succeeded=n))
    assert rates.total() == {"succeeded": pytest.approx(10.0)}


def test_rates_start_over_on_a_new_day():
    rates = Rates()
    rates.add(view(1, 0.0, succeeded=1000))
    rates.add(view(6, 0.0, succeeded=1))
    assert rates.total() == {}


def test_the_version_is_one_word():
    done = rota("--version")
    assert (done.exit_code, len(done.output.split())) == (0, 1)


def test_a_preview_shows_the_fires_of_each_policy_at_the_next_clock_changes():
    args = ["30 2 * * *", "--tz", "Europe/Paris", "--after", "2027-01-01T00:00:00Z", "--around-dst"]
    gap, overlap = json.loads(rota("preview", *args, "--json").output)["changes"]
    assert (gap["at"], gap["moved_s"]) == ("2027-03-28T01:00:00Z", 3600)
    assert gap["fires"] == {"run_after": ["2027-03-28T01:00:00Z"], "shift": ["2027-03-28T01:30:00Z"], "skip": []}
    first, last = "2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"
    assert overlap["fires"] == {"first": [first], "last": [last], "both": [first, last], "skip": []}
    assert "at 02:00 the clock goes forward to 03:00" in rota("preview", *args).output
    assert "does not change" in rota("preview", "30 2 * * *", "--around-dst").output


def test_a_preview_shows_wall_times_the_time_zone_database_and_advice():
    args = ["30 2 1-7 * sun", "--tz", "Europe/Paris", "--after", "2027-03-27T12:00:00Z", "--count", "1"]
    shown = json.loads(rota("preview", *args, "--json").output)
    assert (shown["nominal"], shown["local"]) == (["2027-03-28T02:30:00"], ["2027-03-28T03:00:00+02:00"])
    assert shown["tz_database"]["package"] == "tzdata"
    assert shown["advice"][0].endswith("if you mean both, write '30 2 * * sun#1'")
    assert shown["advice"][0] in rota("preview", *args).output


def test_a_preview_stops_after_max_runs():
    args = ["0 2 * * *", "--after", "2027-01-01T00:00:00Z", "--json", "--max-runs"]
    assert len(json.loads(rota("preview", *args, "2").output)["fires"]) == 2
    assert len(json.loads(rota("preview", *args, "9").output)["fires"]) == 5
    assert "max_runs is 0" in rota("preview", *args, "0").stderr


def test_a_preview_shows_due_times_with_the_jitter_of_a_job():
    args = ["0 * * * *", "--jitter", "30m", "--after", "2027-01-01T00:00:00Z", "--json"]
    job = "01a22b2f-67dd-798b-aad5-ddfa2588df71"
    shown = json.loads(rota("preview", *args, "--job", job).output)
    assert len(shown["due"]) == len(shown["fires"])
    assert all(
        fire[:13] == due[:13] and due[14:16] < "30" for fire, due in zip(shown["fires"], shown["due"], strict=True)
    )
    assert "full id" in rota("preview", *args, "--job", "nightly").stderr
    assert "belong together" in rota("preview", *args).stderr
    for other in (["--outage", "2h"], ["--around-dst"]):
        assert "leave out --jitter" in rota("preview", *args, "--job", job, *other).stderr


def test_a_redrive_that_fails_at_once_is_not_reported_as_interrupted(capsys):
    with pytest.raises(Unreachable), _Report("redriven", named=False, dry_run=False):
        raise Unreachable("the store's user may not do this")
    assert capsys.readouterr().err == ""


def test_counts_are_followed_by_a_singular_or_plural():
    assert [count_text(n, "run") for n in (0, 1, 2)] == ["0 runs", "1 run", "2 runs"]
    assert [count_text(n, "job is", "jobs are") for n in (1, 2)] == ["1 job is", "2 jobs are"]


@pytest.mark.parametrize(("host", "shown"), [("::1", "localhost"), ("2001:db8::1", "[2001:db8::1]")])
def test_the_address_of_the_console_is_valid_for_ipv6(host, shown):
    assert address_of(SimpleNamespace(getsockname=lambda: (host, 7682, 0, 0))) == f"http://{shown}:7682/"
