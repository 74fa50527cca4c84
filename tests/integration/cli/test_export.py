"""`rota export` with a real store, and the days of history that `rota status` and `rota doctor` report as overdue."""

from __future__ import annotations

import gzip
import hashlib
import json
import subprocess
from datetime import UTC, datetime

import pytest
from rota.cli.main import app
from rota.sched.model.attempts import End
from rota.sched.store.postgres.upkeep.drop_old_history import _note
from typer.testing import CliRunner

from tests import forks

DAY = "2026-11-02"
TABLE = "rota.history_20261102"
ROWS = f"""
insert into rota.history (ended_at, job_id, scheduled_for, outcome, reason, queue, handler, args, attempt, losses, due_at, result)
select '{DAY}T00:00:00Z'::timestamptz + make_interval(secs => n), gen_random_uuid(), now(), 'succeeded', 'why "é"', 'mail', 'send',
  jsonb_build_object('n', n, 'text', repeat('x', 300)), 1, 0, now(), to_jsonb(n)
from generate_series(0, 4999) n
"""


@pytest.fixture
def rota(store_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return lambda *args: CliRunner().invoke(app, args, env={"ROTA_STORE": store_url, "ROTA_DEBUG": ""})


@pytest.fixture
def day(cluster):
    """A past day with 5,000 runs."""
    cluster.sql(f"create table {TABLE} partition of rota.history for values from ('{DAY}') to ('2026-11-03')")
    cluster.sql(ROWS)
    return DAY


def within_a_day(act):
    """Today's date (UTC) and the result of `act`. If midnight passes in between, it repeats `act`."""
    while True:
        today = datetime.now(UTC).date()
        result = act()
        if datetime.now(UTC).date() == today:
            return str(today), result


def lines(path):
    return [json.loads(line) for line in gzip.decompress(path.read_bytes()).splitlines()]


def test_large_arguments_are_exported_but_not_listed(rota, day, cluster, tmp_path):
    cluster.sql(f"delete from {TABLE} where result > '1'")
    cluster.sql(f"update {TABLE} set args = jsonb_build_object('text', repeat('x', 200000))")
    assert rota("export", "--day", day, "--out", "all.gz").exit_code == 0
    assert [run["args"] for run in lines(tmp_path / "all.gz")] == [{"text": "x" * 200_000}] * 2
    assert rota("runs", "--history", "--json").stdout.count("large arguments, left out") == 2


def test_a_day_is_exported_completely_and_in_the_format_of_rota_runs(rota, day, tmp_path):
    done = rota("export", "--day", day, "--json")
    assert done.exit_code == 0, done.output
    summary = json.loads(done.stdout)
    path = tmp_path / summary["file"]
    assert (summary["day"], summary["rows"], summary["complete"], summary["bytes"]) == (
        day,
        5000,
        True,
        path.stat().st_size,
    )
    assert summary["sha256"] == hashlib.sha256(path.read_bytes()).hexdigest()
    rows = lines(path)
    assert [row["result"] for row in rows] == list(range(5000))
    listed = map(json.loads, rota("runs", "--history", "--limit", "5000", "--json").stdout.splitlines())
    assert sorted(rows, key=str) == sorted(listed, key=str)
    assert [each.name for each in tmp_path.iterdir() if "part" in each.name] == []

    again = rota("export", "--day", day, "--out", "again.gz")
    assert again.stdout.startswith(f"{day}: 5000 runs, ")
    assert (tmp_path / "again.gz").read_bytes() == path.read_bytes()


@pytest.mark.tier("core")
def test_only_its_owner_can_read_an_exported_file(rota, day, tmp_path):
    (tmp_path / "mine").touch(0o644)
    assert rota("export", "--day", day, "--out", "mine", "--force").exit_code == 0
    assert (tmp_path / "mine").stat().st_mode & 0o777 == 0o600


def test_an_existing_file_is_replaced_only_with_force(rota, day, tmp_path):
    (tmp_path / "mine").write_text("mine")
    refused = rota("export", "--day", day, "--out", "mine")
    assert (refused.exit_code, "--force" in refused.output) == (1, True)
    assert (tmp_path / "mine").read_text() == "mine"
    assert rota("export", "--day", day, "--out", "mine", "--force").exit_code == 0
    assert len(lines(tmp_path / "mine")) == 5000


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        ([], 2, "--list"),
        (["--list", "--day", DAY], 2, "--list"),
        (["--day", "soon"], 2, "yesterday"),
        (["--day", "2020-01-01"], 1, "no history of 2020-01-01"),
        (["--day", "today", "--out", "nowhere/x"], 1, "nowhere/x"),
    ],
)
def test_an_invalid_export_fails_with_a_reason(rota, args, code, message):
    done = rota("export", *args)
    assert (done.exit_code, message in done.output) == (code, True)


def test_an_empty_export_warns_of_an_unknown_handler(rota, day):
    assert "handler 'sned' is unknown" in rota("export", "--day", day, "--handler", "sned", "--out", "a.gz").stderr
    assert not rota("export", "--day", day, "--handler", "send", "--out", "b.gz").stderr


def test_a_day_that_is_dropped_during_its_export_leaves_no_file(rota, cluster, day, tmp_path, monkeypatch):
    find = type(cluster.store).find

    def gone(self, kind, which):
        if which.after:
            cluster.sql(f"drop table if exists {TABLE}")
        return find(self, kind, which)

    monkeypatch.setattr(type(cluster.store), "find", gone)
    done = rota("export", "--day", day)
    assert (done.exit_code, f"no history of {day}" in done.output) == (1, True)
    assert list(tmp_path.iterdir()) == []


def test_an_export_of_today_warns_that_the_day_is_not_over(rota, cluster, tmp_path):
    def end_and_export():
        *_, begun = cluster.started()
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
        return rota("export", "--day", "today", "--out", "today.gz", "--force", "--json")

    _, done = within_a_day(end_and_export)
    assert "is not over" in done.stderr
    assert (json.loads(done.stdout)["complete"], json.loads(done.stdout)["rows"]) == (False, 1)


def test_an_export_to_stdout_writes_its_summary_to_stderr(store_url, day):
    done = subprocess.run(
        [forks.program("rota"), "export", "--store", store_url, "--day", day, "--out", "-", "--json"],
        capture_output=True,
        check=True,
    )
    assert len(gzip.decompress(done.stdout).splitlines()) == 5000
    assert json.loads(done.stderr)["sha256"] == hashlib.sha256(done.stdout).hexdigest()


@pytest.mark.tier("core")
def test_the_days_are_listed_with_the_time_when_each_is_dropped(rota, cluster, day):
    cluster.run(_note(86_400.0 * 14, {}, unset=False))
    today, listed = within_a_day(lambda: rota("export", "--list", "--json"))
    first, *_, last = map(json.loads, listed.stdout.splitlines())
    assert first["day"] == day
    assert first["goes_at"] == "2026-11-17T00:00:00.000000Z"
    assert first["bytes"] > 1_000_000
    assert last == {**last, "day": today, "open": True}
    assert "2026-11-17 00:00:00" in rota("export", "--list").stdout


def doctor(rota):
    checks = [json.loads(line) for line in rota("doctor", "--json").stdout.splitlines()]
    return {check["name"]: check for check in checks}


def test_an_overdue_day_is_reported_with_the_session_that_blocks_it(rota, cluster):
    cluster.sql(
        "create table rota.history_20200101 partition of rota.history for values from ('20200101') to ('20200102')"
    )
    assert "history late" not in doctor(rota)  # no scheduler has stored how long it keeps history
    cluster.run(_note(86_400.0, {"20200101": "session 4711 (pg_dump)"}, unset=False))
    late = {"day": "2020-01-01", "since": "2020-01-03T00:00:00.000000Z", "why": "session 4711 (pg_dump)"}
    view = json.loads(rota("status", "--json").stdout)
    assert view["history"] == {"keep_s": 86_400.0, "oldest": "2020-01-01", "late": [late]}
    assert "history_late" in view["degraded"]
    assert "2020-01-01 since 2020-01-03T00:00: session 4711 (pg_dump)" in rota("status").stdout
    check = doctor(rota)["history late"]
    assert "should have been dropped at 2020-01-03T00:00:00.000000Z: session 4711 (pg_dump)" in check["text"]
    assert check["figures"] == [late]
