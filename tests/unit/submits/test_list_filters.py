"""Programs and commands list, redrive and cancel with the same filters."""

import json
import sqlite3
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
import typer
from rota import App, AsyncClient, CauseRow, DayRow, JobRow, NoRetry, NotFound, Retry, RunRow, UsageError, after, every
from rota.cli import actions, common
from rota.cli.main import app as commands
from rota.sched.client import cancel, lists
from rota.sched.model.filters import JOB_FILTERS, RUN_FILTERS, JobKeywords, RunKeywords
from rota.sched.store.sql import reading
from rota.sched.store.views import COLUMNS, Filter
from rota.testing import Sandbox
from typer.testing import CliRunner

from tests.typecheck import mypy

pytestmark = pytest.mark.tier("rest")

app = App("shop")


@app.handler
def fail(n: int) -> None:
    raise NoRetry(f"no user {n}")


@app.handler(retry=Retry(attempts=5, base="1h"))
def flaky(n: int) -> None:
    raise OSError(f"timeout {n}")


@app.handler
def fine(n: int) -> None: ...


@pytest.fixture
def box(monkeypatch):
    """Has five each of dead runs, retrying runs, succeeded runs and jobs. A page has two rows."""
    monkeypatch.setattr(lists, "PAGE", 2)
    monkeypatch.setattr(cancel, "PORTION", 2)
    with Sandbox(app, datetime(2026, 1, 1, 8, 30, tzinfo=UTC)) as box:
        box.client.submit_many(handler.call(n) for handler in (fail, flaky, fine) for n in range(5))
        box.client.submit_many((fine.call(n), after(f"{9 - n}d")) for n in range(5))
        box.run_due()
        monkeypatch.setattr(common, "client", lambda _: box.client)
        yield box


def numbers(rows):
    return sorted(row["args"]["n"] for row in rows)


def rota(*words):
    done = CliRunner().invoke(commands, [*words, "--json"])
    assert done.exit_code == 0, done.output
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_each_list_has_all_its_rows(box):
    client = box.client
    assert numbers(client.jobs()) == [0, 1, 2, 3, 4]
    for rows, state in ((client.runs(), "retrying"), (client.dead(), "dead"), (client.runs(history=True), "succeeded")):
        assert sorted((row["args"]["n"], row["state"]) for row in rows) == [(n, state) for n in range(5)]
    assert [row["args"]["n"] for row in client.jobs(limit=3)] == [4, 3, 2]
    assert numbers(client.runs(cause="no user #", arg={"n": 3})) == numbers(
        client.dead(cause="no user #", arg={"n": 3})
    )
    assert client.status().dead == 5


async def test_an_async_client_lists_the_same(box):
    async with AsyncClient(box.client.store) as client:
        assert [row async for row in client.dead()] == list(box.client.runs(state="dead"))
        assert numbers([row async for row in client.jobs(arg={"n": "2"})]) == [2]
        assert (await client.status()).dead == 5


def test_a_recent_search_says_where_it_began(box, monkeypatch):
    monkeypatch.setattr(reading, "RECENT", 3)
    found = box.client.runs(history=True, recent=True)
    ends = [run["ended_at"] for run in box.client.runs(history=True, limit=4)]
    assert ([run["ended_at"] for run in found], found.searched_since) == (ends[:3], ends[2])


def test_a_list_reads_a_page_only_when_it_is_needed(box, monkeypatch):
    find, asked = box.client.store.find, []
    monkeypatch.setattr(box.client.store, "find", lambda *request: asked.append(request) or find(*request))
    rows = box.client.jobs()
    assert [next(rows) and len(asked) for _ in range(5)] == [1, 1, 2, 2, 3]


@pytest.mark.parametrize(
    "which",
    [
        {"history": True, "state": "running"},
        {"state": "running", "cause": "x"},
        {"arg": {"n": None}},
        {"arg": {"n": 10**5000}},
    ],
)
def test_a_filter_that_can_match_nothing_is_refused(box, which):
    with pytest.raises(UsageError):
        box.client.runs(**which)


def test_the_types_have_the_keys_of_rows_and_filters(box):
    assert CauseRow.__annotations__.keys() == next(box.client.causes()).keys()
    assert DayRow.__annotations__.keys() == box.client.history_days()[0].keys()
    assert list(JobRow.__annotations__) == COLUMNS["job"].split()
    assert RunRow.__annotations__.keys() == {
        name for kind in ("run", "dead", "history") for name in COLUMNS[kind].split()
    }
    assert JobKeywords.__annotations__.keys() == JOB_FILTERS.keys()
    assert RunKeywords.__annotations__.keys() == RUN_FILTERS.keys()


@pytest.mark.parametrize("name", ["runs", "dead", "redrive", "discard"])
def test_each_command_that_selects_runs_has_each_filter(name):
    assert {each.name for each in typer.main.get_command(commands).commands[name].params} >= RUN_FILTERS.keys()


@pytest.mark.parametrize("name", ["jobs", "runs", "dead"])
def test_a_command_says_when_its_default_limit_has_cut_the_list(box, monkeypatch, name):
    def listed(shown, *options):
        monkeypatch.setattr("rota.cli.commands.lists.SHOWN", shown)
        done = CliRunner().invoke(commands, [name, "--json", *options])
        return len(done.stdout.splitlines()), "--limit" in done.stderr

    assert [listed(4), listed(5), listed(4, "--limit", "3")] == [(4, True), (5, False), (3, False)]


def test_the_state_dead_lists_dead_runs(box):
    assert numbers(rota("runs", "--state", "dead")) == [0, 1, 2, 3, 4]
    assert rota("runs", "--history", "--state", "dead") == rota("dead")


def test_redrive_and_discard_select_by_argument_and_job(box):
    (one,) = box.client.dead(arg={"n": 1})
    assert rota("discard", "--arg", "n=0")[-1]["discarded"] == 1
    assert rota("redrive", "--job", one["job_id"])[-1]["redriven"] == 1
    assert numbers(box.client.dead()) == [2, 3, 4]


def test_a_button_of_the_console_keeps_the_filters_of_its_screen(box):
    (cause,) = rota("dead", "--causes", "--arg", "n=2")
    rota(*actions.command(actions.ACTIONS["discard"], actions.runs_of(cause, {"arg": "n=2"})))
    assert numbers(box.client.dead()) == [0, 1, 3, 4]


def test_a_store_that_searches_only_ended_runs_by_error_cancels_no_others(box, monkeypatch):
    find = box.client.store.find
    monkeypatch.setattr(box.client.store, "find", lambda kind, which: find(kind, replace(which, error=None)))
    box.client.cancel(error="timeout 2")
    assert numbers(box.client.runs()) == [0, 1, 3, 4]


def test_a_cancel_takes_the_jobs_and_live_runs_that_match(box):
    planned = box.client.cancel(arg={"n": 1}, dry_run=True)
    assert (len(planned.targets), numbers(box.client.jobs())) == (2, [0, 1, 2, 3, 4])
    assert box.client.cancel(arg={"n": 1}) == planned
    assert rota("cancel", "--error", "timeout 2")[-1]["cancelled"] == 1
    assert rota("cancel", "--state", "scheduled", "--arg", "n=3")[-1]["cancelled"] == 1
    assert (numbers(box.client.jobs()), numbers(box.client.runs())) == ([0, 2, 4], [0, 3, 4])


def test_a_cancel_goes_in_batches_up_to_its_limit(box):
    batches = []
    done = box.client.cancel(everything=True, limit=6, progress=batches.append)
    assert ([len(each.targets) for each in batches], done.more) == ([2, 2, 1, 1], True)
    done = box.client.cancel(everything=True, limit=4)
    assert (len(done.targets), done.more) == (4, False)


def test_a_dry_run_counts_the_run_of_a_schedule_once(box):
    job = box.client.submit(flaky.call(9), every("1h"), name="hourly")
    box.client.trigger("hourly")
    planned = box.client.cancel(job="hourly", schedules=True, dry_run=True)
    assert planned.targets == (job.id,)
    assert box.client.cancel(job="hourly", schedules=True) == planned


@pytest.mark.parametrize(
    ("which", "error"),
    [
        ({}, UsageError),
        ({"limit": 1}, UsageError),
        ({"target": "x", "queue": "shop"}, UsageError),
        ({"cause": "x"}, UsageError),
        ({"queue": "shpo"}, NotFound),
        ({"handler": "fien"}, NotFound),
    ],
)
def test_a_cancel_with_a_doubtful_selection_is_refused(box, which, error):
    with pytest.raises(error):
        box.client.cancel(**which)
    assert len(list(box.client.jobs())) == 5


@pytest.mark.parametrize("which", [{"day": "2026-01-01"}, {"page": 20}], ids=["export", "list"])
def test_the_work_of_sqlite_for_a_page_of_history_does_not_grow_with_history(which, monkeypatch):
    monkeypatch.setattr(reading, "PAGE", 20)
    steps, work = [], []

    def count(connection, _):
        if isinstance(connection, sqlite3.Connection):
            connection.set_progress_handler(lambda: steps.append(1), 10)

    sa.event.listen(sa.Engine, "connect", count)
    try:
        with Sandbox(app, datetime(2026, 1, 1, tzinfo=UTC)) as box:
            for jobs in (50, 150):
                for n in range(jobs):
                    box.client.cancel(box.client.submit(fine.call(n), after("1d")).id)
                    box.now += timedelta(seconds=1)
                first = box.client.run(box.client.store.find("history", Filter(**which, limit=None)))
                steps.clear()
                box.client.run(box.client.store.find("history", Filter(**which, limit=None, after=first.after)))
                work.append(len(steps))
    finally:
        sa.event.remove(sa.Engine, "connect", count)
    assert 0 < work[1] < 1.5 * work[0]


def test_mypy_finds_a_misspelled_policy_filter_and_key(tmp_path):
    lines = [
        "from rota import Client, cron, every",
        "client = Client.open('sqlite:///x', timeout=1); cron('* * * * *', misfire='skip'); every(1, overlap='wait')",
        "cron('* * * * *', misfire='skpi')",
        "every(1, overlpa='skip')",
        "client.update('x', overlap='skpi')",
        "client.runs(tennant='x')",
        "next(client.jobs())['nmae']",
        "next(client.causes())['rnus']",
        "from rota import AsyncClient, Call, RunRow, When",
        "async def first(client: AsyncClient) -> RunRow: return await anext(client.dead(recent=True))",
        "async def wrong(client: AsyncClient) -> object: return await client.dead()",
    ]
    done = mypy("-c", "\n".join(lines), cwd=tmp_path)
    assert {int(line.split(":")[1]) for line in done.stdout.splitlines() if ": error:" in line} == {*range(3, 9), 11}


@pytest.mark.parametrize("which", [{"handler": "flaky"}, {"everything": True}])
def test_a_cancel_by_filter_takes_the_runs_of_a_schedule_and_leaves_the_schedule(box, which):
    box.client.submit(flaky.call(9), every("1h"), name="hourly")
    run = box.client.trigger("hourly").key
    assert str(run) in box.client.cancel(**which).targets
    assert box.client.get("hourly").state == "scheduled"
