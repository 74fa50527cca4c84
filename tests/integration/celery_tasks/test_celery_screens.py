"""People find the tasks of Celery in commands, in `rota top` and in the console, and see no hidden arguments there."""

from __future__ import annotations

import json
from urllib.parse import urlencode

import pytest
from rota import App, Call, Client, NoRetry, after
from rota.cli.main import app as command_line
from rota.cli.top.top import Top
from rota.testing import Sandbox
from typer.testing import CliRunner

from tests.integration.console.test_console import SCREENS, browser, console, open_window  # noqa: F401
from tests.unit.celery_tasks.test_celery_screens import ID, NAME, SECRET, stored

# ruff: noqa: F811 - the fixtures of test_console

pytestmark = pytest.mark.xdist_group("browser")

TEXT = "(<b>card</b>,)"
DEAD = "6c2f0c1e-7d55-4c0b-9d7e-2f6a3c9e8b42"
LIVE = "7d3f0c1e-7d55-4c0b-9d7e-2f6a3c9e8b43"


def task(task_id, queue="demo", **options):
    return Call("shop-tasks-send", stored(SECRET, task_id=task_id, argsrepr=TEXT, **options), queue)


@pytest.fixture
def client(fleet):
    """Has a task that is scheduled, one that waits for a worker, and one that is dead."""
    with Client.open(fleet.store) as client:
        client.submit(task(ID), after("3h"), key=ID)
        client.submit(task(LIVE, "unserved", serializer="pickle"), key=LIVE)
        client.submit(Call("fail", {"times": 9}, "demo"), retry={"attempts": 1}, key=DEAD)
        fleet.until("the runs", lambda: list(client.dead()) and list(client.runs(job=LIVE)))
        fleet.db.execute("update rota.dead set handler = 'shop-tasks-send', args = %s", [json.dumps(task(DEAD).args)])
        yield client


def test_commands_and_top_name_tasks_and_hide_their_arguments(fleet, client):
    def rota(*words):
        done = CliRunner().invoke(command_line, [*words, "--store", fleet.store])
        assert done.exit_code == 0, done.output
        return done.output

    for command, task_id in (("jobs", ID), ("runs", LIVE), ("dead", DEAD)):
        by_name, by_id = rota(command, "--handler", NAME), rota(command, "--job", task_id)
        shown, explained = rota("show", task_id), rota("explain", task_id)
        for text in (by_name, by_id, shown, explained):
            assert NAME in text
            assert task_id in text
            assert SECRET not in text
        assert "Key used" not in explained
        assert f"args sent as {TEXT} {{}}" in shown
    rota("update", ID, "--arg", "card=new-secret")
    assert "changed since: card" in rota("show", ID)
    assert "secret" not in rota("show", ID)
    assert json.loads(rota("show", ID, "--json"))["job"]["args"]["card"] == "new-secret"

    top = Top(client, fleet.store, {"handler": NAME})
    top.press("3")
    top.refresh()
    for key in ("/", *LIVE, "enter"):
        top.press(key)
    assert all(each in top.lines(80, 10)[1].plain for each in (NAME, LIVE[:8]))
    assert LIVE in top.lines(140, 10)[1].plain
    top.press("4")
    top.refresh()
    for key in ("/", *NAME, "enter"):
        top.press(key)
    assert "shop-tasks-send" in top.lines(80, 10)[1].plain


@pytest.mark.tier("long")
def test_the_console_names_tasks_and_cannot_reveal_or_overwrite_their_arguments(client, console, browser):
    for name, task_id in (("upcoming", ID), ("live", LIVE), ("dead", DEAD)):
        for path in (f"/runs?{urlencode({'list': name, 'handler': NAME})}", f"/job?id={task_id}"):
            page = browser.open(console.url + path)
            assert all(each in page for each in (NAME, task_id, TEXT)), page
    browser.open(f"{console.url}/do?do=update&id={ID}")
    browser.sees("rota update --arg")
    browser.fill("queue", "other")
    browser.press("Save")
    browser.until("the answer", lambda: "done=" in browser.driver.current_url)
    job = client.get(ID).job
    assert (job["queue"], job["args"]["card"]) == ("other", SECRET)
    for path in (*SCREENS, f"/do?do=update&id={ID}", *(f"/job?id={each}" for each in (ID, LIVE, DEAD))):
        status, page = console.send(path)
        assert status == 200
        assert not any(each in page for each in (SECRET, "base64"))


def test_the_name_of_a_task_selects_its_handler_unless_it_is_the_full_name_of_another():
    app = App("tasks")

    def fail():
        raise NoRetry("planned")

    handlers = [app.handler(name=name)(fail) for name in ("tasks-add", "send", "tasks-send")]
    with Sandbox(app) as sandbox:
        client = sandbox.client
        for each in handlers:
            client.submit(each.call())
            client.submit(each.call(), after("3h"))
        sandbox.run_due()
        assert [job["handler"] for job in client.jobs(handler="tasks.add")] == ["tasks-add"]
        assert [job["handler"] for job in client.jobs(handler="tasks.send")] == ["send"]
        assert len(client.redrive(handler="tasks.add", dry_run=True)) == len(client.discard(handler="tasks.add")) == 1
        assert len(client.cancel(handler="tasks.add").targets) == 1
        assert {row["handler"] for row in (*client.jobs(), *client.dead())} == {"send", "tasks-send"}
