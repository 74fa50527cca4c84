"""Commands do what they were asked to do, and report what really happens."""

import json
from contextlib import nullcontext
from datetime import timedelta

import pytest
from rota import App, every
from rota.cli import common
from rota.cli.commands import dev
from rota.sched.model.attempts import End
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.testing import Sandbox
from rota.workers.simulated import SimulatedWorker

from tests.unit.monitoring.test_cli import rota

app = App("shop")


@app.handler
def refresh(): ...


@pytest.fixture
def box(monkeypatch):
    with Sandbox(app) as box:
        monkeypatch.setattr(common, "client", lambda _: nullcontext(box.client))
        box.client.submit(refresh.call(), every("1h", overlap="wait"), name="hourly")
        yield box


def commit_and_go_on(client):
    client.trigger("hourly")
    run = SimulatedWorker(client, app).begin(*SimulatedScheduler(client).claim()).run
    client.run(client.store.settle([End(run.key, run.fence, "succeeded", goes_on=True)]))


@pytest.mark.parametrize(("overlap", "words", "runs"), [("wait", "runs once the handler", 0), ("allow", "runs now", 1)])
def test_a_trigger_says_whether_it_waits_for_a_handler_that_has_committed(box, overlap, words, runs):
    box.client.update("hourly", overlap=overlap)
    commit_and_go_on(box.client)
    assert words in rota("trigger", "hourly").output
    assert len(box.run_due()) == runs


def test_a_trigger_says_that_it_waits_for_a_paused_queue(box):
    box.client.pause_queue("shop")
    assert "runs once queue shop is resumed" in rota("trigger", "hourly").output
    assert not box.run_due()


def test_the_remedy_for_an_overlap_shows_a_handler_that_has_committed(box):
    commit_and_go_on(box.client)
    box.now += timedelta(hours=1)
    assert not box.run_due()
    (remedy,) = (each.remedy for each in box.client.explain("hourly") if each.code == "overlap")
    assert "its transaction has committed" in rota(*remedy.split()[1:]).output


@pytest.mark.usefixtures("box")
def test_a_pause_of_no_length_does_not_resume_a_limit():
    rota("limits", "pause", "queue:shop")
    assert rota("limits", "pause", "queue:shop", "--for", "0s").exit_code == 2
    assert json.loads(rota("limits", "list", "--json").output)["paused_until"]


def test_the_load_leaves_out_paused_queues(box):
    assert json.loads(rota("load", "--json").output)["schedules"] == 1
    box.client.pause_queue("shop")
    assert json.loads(rota("load", "--json").output)["schedules"] == 0


@pytest.mark.parametrize(
    ("level", "drain", "options", "expected"),
    [
        ("", "", [], ["warning", "info", 5]),
        ("DEBUG", "1m", [], ["debug", "debug", 60]),
        ("debug", "", ["--log-level", "error"], ["error", "error", 5]),
    ],
)
def test_dev_reads_its_settings_from_the_environment(monkeypatch, level, drain, options, expected):
    seen = []

    async def run(settings, *_):
        seen.append(settings.drain_timeout)

    monkeypatch.setattr(dev, "_run_here", run)
    monkeypatch.setattr(dev.logs, "configure_member", lambda level, of_app, **_: seen.extend([level, of_app]))
    env = {"ROTA_LOG_LEVEL": level, "ROTA_DRAIN_TIMEOUT": drain, "ROTA_STORE": "sqlite:///unused.db"}
    assert rota("dev", f"{__name__}:app", *options, env=env).exit_code == 0
    assert seen == expected


@pytest.mark.usefixtures("box")
@pytest.mark.parametrize("terminal", [True, False])
def test_a_submit_in_a_terminal_says_that_its_key_was_used(monkeypatch, terminal):
    monkeypatch.setattr("typer.testing._NamedTextIOWrapper.isatty", lambda _: terminal, raising=False)
    assert ["no new job" in rota("submit", "refresh", "--key", "k").stderr for _ in range(2)] == [False, terminal]
