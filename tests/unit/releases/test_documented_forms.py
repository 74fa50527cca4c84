"""The ways to call Rota that earlier releases have documented keep working (docs/explanation/stability.md)."""

import copy
import dataclasses
import inspect
import json
from datetime import UTC, datetime
from unittest.mock import create_autospec

import pytest
from rota import App, AsyncClient, Client, Submission, UsageError, after, cron, every
from rota.cli.main import app as command_line
from rota.sched.model.request import new_jobs
from rota.sched.timing.due_ticks import advance
from rota.sched.timing.schedule import Schedule, when_from_json
from rota.testing import Sandbox
from typer.testing import CliRunner

DAY = 86_400
shop = App("shop")


@shop.handler
def send(to: str = "a") -> None: ...


@pytest.fixture
def sandbox():
    with Sandbox(shop, datetime(2026, 1, 1, tzinfo=UTC)) as sandbox:
        yield sandbox


@pytest.fixture
def rota(sandbox):
    """Runs a command with --json on the sandbox's store. Returns its objects, and what it printed to stderr."""

    def run(*words):
        done = CliRunner().invoke(command_line, [*words, "--json"], env={"ROTA_STORE": sandbox.client.store.masked_url})
        assert done.exit_code == 0, done.output
        return [json.loads(line) for line in done.stdout.splitlines()], done.stderr

    return run


def test_a_submission_takes_options_by_position_and_has_them_as_attributes():
    item = Submission(send.call(), after(5), "k", None, "mail", "acme", {"attempts": 2}, 30, "1h")
    assert (item.key, item.name, item.queue, item.tenant, item.timeout) == ("k", None, "mail", "acme", 30)
    (job,) = new_jobs([item])
    assert (job.key, job.queue, job.tenant, job.policy.timeout, job.policy.expires) == ("k", "mail", "acme", 30, 3600)


def test_replace_changes_one_field_of_a_submission_and_keeps_the_others():
    item = Submission(send.call(), key="k", tenant="acme", on_conflict="keep")
    (job,) = new_jobs([dataclasses.replace(item, key="other")])
    assert (job.key, job.tenant, job.on_conflict) == ("other", "acme", "keep")
    assert item.options == {"key": "k", "tenant": "acme", "on_conflict": "keep"}


def test_a_copy_of_a_submission_has_only_the_given_options():
    item = Submission(send.call(), key="k")
    assert dataclasses.replace(item, queue="mail").options == {"key": "k", "queue": "mail"}
    assert dataclasses.replace(item, tenant=None).options == {"key": "k", "tenant": None}
    assert dataclasses.asdict(item)["tenant"] is None


def test_the_attributes_and_the_options_of_a_submission_change_together():
    item = Submission(send.call(), key="k")
    item.options["key"], item.tenant = "other", "acme"
    copy.copy(item).tenant = "rival"
    assert (item.key, item.options) == ("other", {"key": "other", "tenant": "acme"})


def test_equal_submissions_stay_two_jobs_in_a_set():
    one, other = (Submission(send.call(), key="k") for _ in range(2))
    assert one == other != Submission(send.call())
    assert len({one, other}) == 2


def test_a_schedule_is_declared_by_keywords_or_by_position():
    app, when = App("shop"), cron("0 2 * * *")
    app.schedule(name="a", call=send.call(), when=when, expect="1d")
    app.schedule("b", send.call(), when, "1d")
    app.schedule("c", send.call(), when, name=None, key=None, expect="1d")
    for name, entry in app.schedules.items():
        assert (entry.name, entry.call, entry.when, entry.expect) == (name, send.call(), when, DAY)
    assert app.schedules["a"].options == {"expect": "1d"}
    with pytest.raises(UsageError, match="leave out name and key"):
        app.schedule("d", send.call(), when, name="e")


async def test_mocks_of_the_async_client_can_be_awaited():
    assert not inspect.iscoroutinefunction(AsyncClient.for_tenant)
    methods = [name for name, _ in inspect.getmembers(Client, inspect.isfunction) if not name.startswith("_")]
    lists = ["approvals", "causes", "dead", "ended_schedules", "jobs", "members", "runs", "schedules", "stream"]
    methods.remove("for_tenant")
    assert [name for name in methods if not inspect.iscoroutinefunction(getattr(AsyncClient, name))] == lists
    assert [name for name in methods if inspect.iscoroutinefunction(getattr(Client, name))] == []
    client = create_autospec(AsyncClient, instance=True)
    await client.submit(send.call(), key="k")
    client.submit.assert_awaited_once_with(send.call(), key="k")
    assert inspect.signature(AsyncClient.submit) == inspect.signature(Client.submit)


def test_a_catchup_limit_above_the_maximum_warns_at_the_callers_line(sandbox):
    sandbox.client.submit(send.call(), every("1h", catchup_limit=1000), name="hourly")
    for ask in (
        lambda: cron("0 2 * * *", catchup_limit=1001),
        lambda: every(5, catchup_limit=1001),
        lambda: when_from_json({"every": 5, "catchup_limit": 1001}),
        lambda: sandbox.client.update("hourly", catchup_limit=1001),
    ):
        with pytest.warns(UserWarning, match="catchup_limit is 1001, but Rota runs at most the latest 1000") as caught:
            ask()
        assert [(each.filename, each.lineno) for each in caught] == [(__file__, ask.__code__.co_firstlineno)]
    assert len(sandbox.advance("150m")) == 2  # the stored schedule causes no warning


def test_commands_warn_of_a_catchup_limit_above_the_maximum(sandbox, rota):
    sandbox.client.submit(send.call(), every("1h"), name="hourly")
    _, warning = rota("update", "hourly", "--catchup-limit", "5000")
    assert warning.startswith("rota: catchup_limit is 5000, but")


def test_history_says_that_a_stored_catchup_limit_was_above_the_maximum():
    schedule = Schedule.from_json({"every": 60, "misfire": "run_all", "catchup_limit": 5000})
    start = datetime(2026, 1, 1, tzinfo=UTC)
    (skipped,) = advance(schedule, "job", start, start.replace(day=2), live=0).skipped
    assert (skipped.count, skipped.why) == (441, "misfire=run_all, catchup_limit=1000, the maximum, instead of 5000")


def test_load_says_whether_its_limit_has_left_out_schedules(sandbox, rota):
    sandbox.client.submit_many([(send.call(), every("1h"))] * 2)
    loads = [rota("load", *limit)[0][0] for limit in ((), ("--limit", "2"), ("--limit", "1"))]
    assert [(load["schedules"], load["cut"]) for load in loads] == [(2, False), (2, False), (1, True)]


def test_top_takes_a_broker(rota, monkeypatch):
    monkeypatch.setattr("rota.cli.top.terminal.follow", lambda *_: None)
    assert rota("top", "--broker", "amqp://rota:secret@mq/") == ([], "")


def test_a_submission_refuses_a_misspelt_option_before_a_copy_can_drop_it():
    with pytest.raises(UsageError, match="unknown option 'kye'"):
        Submission(send.call(), kye="k")
