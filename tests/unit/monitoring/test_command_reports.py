"""Commands do what they were asked to do, and report what really happens."""

import json
from contextlib import nullcontext

import pytest
from rota import App, every
from rota.cli import common
from rota.cli.commands import dev
from rota.testing import Sandbox
from typer.testing import CliRunner

from tests.unit.monitoring.test_cli import rota

pytestmark = pytest.mark.tier("rest")

app = App("shop")


@app.handler
def refresh(): ...


@pytest.fixture
def box(monkeypatch):
    with Sandbox(app) as box:
        monkeypatch.setattr(common, "client", lambda _: nullcontext(box.client))
        box.client.submit(refresh.call(), every("1h", overlap="wait"), name="hourly")
        yield box


def test_a_trigger_says_that_it_waits_for_a_paused_queue(box):
    box.client.pause_queue("shop")
    assert "runs once queue shop is resumed" in rota("trigger", "hourly").output
    assert not box.run_due()


@pytest.mark.usefixtures("box")
def test_a_pause_of_no_length_does_not_resume_a_limit():
    rota("limits", "pause", "queue:shop")
    assert rota("limits", "pause", "queue:shop", "--for", "0s").exit_code == 2
    assert json.loads(rota("limits", "list", "--json").output)["paused"]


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
    monkeypatch.setattr(dev.logs, "configure_node", lambda level, of_app, **_: seen.extend([level, of_app]))
    env = {"ROTA_LOG_LEVEL": level, "ROTA_DRAIN_TIMEOUT": drain, "ROTA_STORE": "sqlite:///unused.db"}
    assert rota("dev", f"{__name__}:app", *options, env=env).exit_code == 0
    assert seen == expected


@pytest.mark.usefixtures("box")
@pytest.mark.parametrize("terminal", [True, False])
def test_a_submit_in_a_terminal_says_that_its_key_was_used(monkeypatch, terminal):
    monkeypatch.setattr(
        f"{CliRunner.isolation.__module__}._NamedTextIOWrapper.isatty", lambda _: terminal, raising=False
    )
    assert ["no new job" in rota("submit", "refresh", "--key", "k").stderr for _ in range(2)] == [False, terminal]
