"""With --json, a command writes only JSON to stdout."""

import json
import signal

import pytest
import typer
from rota import Client, every
from rota.cli.main import app
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from typer.testing import CliRunner

from tests import forks
from tests.waiting import BOUND, until

NOISY = """
import atexit, os, subprocess
from rota import App, every

def noise(where):
    print(f"printed {where}")
    os.write(1, f"written {where}\\n".encode())
    subprocess.run(["echo", f"echoed {where}"], check=True)

noise("at the import")
atexit.register(print, "printed at the exit")
app = App("shop")

@app.handler
def plain() -> None:
    noise("in a handler")

@app.handler(isolate="process")
def isolated() -> None:
    noise("in a process")

app.schedule("declared", plain.call(), every("1d"))
"""
CELERY = """
from celery import Celery

print("printed at the import")
app = Celery("shop")
app.conf.beat_schedule = {"often": {"task": "shop.task", "schedule": 3600}}

@app.task(name="shop.task")
def task():
    pass
"""
LINES = {
    "access allow": ["ann submit"],
    "access revoke": ["ann"],
    "apply": ["noisy:app"],
    "check": ["noisy:app"],
    "approve": ["hourly nothing"],
    "backfill": ["hourly --from 2026-01-01 --to 2026-01-02 --dry-run"],
    "calendars add": ["nothing --closed 2030-12-24"],
    "calendars delete": ["nothing"],
    "calendars set": ["office --base FR"],
    "calendars show": ["office", "US --year 2030"],
    "cancel": ["hourly --dry-run", "--handler nothing", "nothing"],
    "dead": ["", "--causes"],
    "deny": ["hourly nothing"],
    "discard": ["--all", "--all --dry-run"],
    "doctor": ["", "beat:app"],
    "erase": ["--tenant nobody --dry-run", "--tenant nobody --yes"],
    "explain": ["hourly"],
    "export": ["--list", "--day today"],
    "import celery-beat": ["beat:app --dry-run"],
    "import crontab": ["crontab --dry-run"],
    "jobs": ["", "--handler nothing", "--ended"],
    "limits pause": ["api"],
    "limits resume": ["api"],
    "limits set": ["api --running 1"],
    "limits unset": ["api"],
    "members": ["hourly"],
    "migrate": ["", "--sql"],
    "parked drop": ["nothing"],
    "parked replay": ["nothing"],
    "pause": ["hourly", "--queue shop", "--all --for 1h"],
    "preview": ["@daily", "@daily --outage 3d"],
    "redrive": ["--all", "--all --dry-run"],
    "resume": ["hourly", "--all"],
    "retry": ["hourly"],
    "show": ["hourly", "nothing"],
    "signal": ["hourly go null"],
    "submit": ["plain --queue shop --in 10000", "--file jobs.jsonl --dry-run"],
    "tail": ["once --no-follow", "nothing"],
    "trigger": ["hourly"],
    "update": ["hourly --every 2h"],
}
"""The arguments with which to try each command. The others get none."""
ENDLESS = {"dev", "run", "scheduler", "top", "web", "worker"}


def names(group, path=""):
    for name, each in group.commands.items():
        yield from names(each, f"{name} ") if hasattr(each, "commands") else [path + name]


def objects(text):
    found = [json.loads(line) for line in text.splitlines()]
    assert all(isinstance(each, dict) for each in found)
    return found


@pytest.fixture
def env(tmp_path, store_url, broker_url):
    files = {"noisy.py": NOISY, "beat.py": CELERY, "crontab": "0 2 * * * true\n"}
    for name, text in (files | {"jobs.jsonl": '{"job.handler": "plain"}\n'}).items():
        (tmp_path / name).write_text(text)
    return {"PATH": "/usr/bin:/bin", "ROTA_STORE": store_url, "ROTA_BROKER": broker_url, "ROTA_WEB": "127.0.0.1:0"}


@pytest.mark.tier("long")
def test_each_command_that_ends_writes_only_json(env, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Client.open(env["ROTA_STORE"]) as client:
        client.run(client.store.announce([HandlerRow("plain", "shop", "shop", {}, {})], ["shop"]))
        client.submit(Call("plain", {}, "shop"), every("1h"), name="hourly")
        client.submit(Call("plain", {}, "shop"), key="once")
    for name in sorted({*names(typer.main.get_command(app))} - ENDLESS):
        for line in LINES.get(name, [""]):
            words = [*name.split(), *line.split(), "--json"]
            if ":app" in line:
                done = forks.run([forks.ROTA, *words], env, cwd=tmp_path)
                code = done.returncode
            else:
                done = CliRunner().invoke(app, words, env=env)
                code = done.exit_code
            objects(done.stdout)
            assert code in {0, 1} or "django_celery_beat is not" in done.stderr, (name, line, done.stderr)
            assert "unexpected" not in done.stderr
            assert ("printed at the import" in done.stderr) == (":app" in line), (name, line, done.stderr)


@pytest.mark.tier("long")
def test_rota_dev_reports_the_tasks_of_celery(env, tmp_path):
    out, err = tmp_path / "out", tmp_path / "err"
    with out.open("ab") as one, err.open("ab") as two:
        (tmp_path / "beat.py").write_text(CELERY.replace("3600", "1"))
        assert forks.run([forks.ROTA, "apply", "beat:app", "--yes"], env, cwd=tmp_path).returncode == 0
        dev = forks.start([forks.ROTA, "dev", "beat:app", "--json"], env, one, two, cwd=tmp_path)
        try:
            until(lambda: "succeeded" in out.read_text(), "a task", report=err.read_text)
        finally:
            dev.send_signal(signal.SIGINT)
            assert dev.wait(BOUND) == 0
    assert objects(out.read_text())[0]["handler"] == "shop-task"


@pytest.mark.tier("long")
@pytest.mark.parametrize("command", ["dev", "worker"])
def test_the_output_of_handlers_goes_to_stderr(env, tmp_path, command):
    out, err = tmp_path / "out", tmp_path / "err"
    with out.open("ab") as one, err.open("ab") as two, Client.open(env["ROTA_STORE"]) as client:
        lines = [[command, "noisy:app"], *[["scheduler"]] * (command == "worker")]
        nodes = [forks.start([forks.ROTA, *line, "--json"], env, one, two, cwd=tmp_path) for line in lines]
        try:
            for handler in ("plain", "isolated"):
                client.wait(client.submit(Call(handler, {}, "shop")), BOUND)
            if command == "dev":
                until(lambda: out.read_text().count("succeeded") == 2, "both runs", report=err.read_text)
                (tmp_path / "noisy.py").write_text(NOISY.replace("at the import", "after the restart"))
                until(lambda: "echoed after the restart" in err.read_text(), "the restart", report=err.read_text)
                until(
                    lambda: (
                        client.wait(client.submit(Call("plain", {}, "shop")), BOUND)
                        or len(objects(out.read_text())) > 2
                    ),
                    "a run after the restart",
                )
        finally:
            for each in nodes:
                each.send_signal(signal.SIGINT)
            assert [each.wait(BOUND) for each in nodes] == [0] * len(nodes)
    assert {each["outcome"] for each in objects(out.read_text())} == ({"succeeded"} if command == "dev" else set())
    for where in ("in a handler", "in a process"):
        assert all(f"{how} {where}" in err.read_text() for how in ("printed", "written", "echoed"))
