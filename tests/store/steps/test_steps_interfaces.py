"""Steps, sleeps and signals in the commands, on the screens and over AMQP."""

import html
import json
import re
import shlex
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest
from rota import Conflict, Context, NotFound, Refused, Retry, UsageError, every
from rota.cli import actions, common, live_view
from rota.cli.main import app as cli
from rota.cli.web.metrics import exposition
from rota.sched.gateway import commands as amqp
from rota.sched.gateway import schemas
from rota.sched.gateway.client import requests
from rota.sched.model.access import Right
from rota.sched.store.conformance.steps import _Flow
from typer.testing import CliRunner

from tests.store.monitoring.test_filters_in_interfaces import COMMANDS, buttons, rota, top
from tests.store.monitoring.test_screens import ODD, page, text
from tests.store.steps.test_steps import DAY, Shop, waits
from tests.store.stores import POSTGRES, on

pytestmark = [pytest.mark.tier("core"), on(POSTGRES, "sqlite")]


@pytest.fixture
def shop(user_store, monkeypatch):
    with closing(Shop(user_store)) as shop:
        monkeypatch.setattr(common, "client", lambda _: nullcontext(shop.client))
        yield shop


@pytest.fixture
def said(capsys):
    def run(*words):
        COMMANDS.main(list(words), standalone_mode=False)
        return capsys.readouterr().out

    return run


def refund(ctx: Context):
    ctx.step(f"step {ODD}", lambda: ODD)
    ctx.step("large", lambda: "x" * 3000)
    ctx.sleep("rest", 60)
    ctx.wait_for("early", timeout=60, default=None)
    if ctx.wait_for(ODD) == "fail":
        raise KeyError


def asleep(shop):
    """A job that waits without a timeout, after a step, a sleep and a wait that has timed out."""
    job = shop.submit(refund, handler={"retry": Retry(attempts=1)})
    assert [*shop.run(), *shop.run(61), *shop.run(61)] == ["sleep"] * 3
    return job


@pytest.mark.tier("rest")
@pytest.mark.parametrize(("name", "more", "value"), [("go", "true", True), ("-a b'", "true", True), ("-a", "-5", -5)])
def test_the_remedy_of_explain_works_when_pasted(shop, said, name, more, value):
    job = shop.submit(lambda ctx: ctx.wait_for(name), handler={"name": "waits"})
    waiter = shop.client.submit(shop.app.handlers["waits"].call(), needs=[job])
    shop.run()
    (own,), (of_waiter,) = (
        [line["remedy"] for line in rota("explain", each.id) if line["code"] == "waits_for_signal"]
        for each in (job, waiter)
    )
    assert own == of_waiter
    assert f"sent signal {name!r}" in said(*shlex.split(own.replace("true", more))[1:])
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], value)


def test_the_command_sends_no_signal_without_a_value(shop):
    job = shop.submit(waits)
    done = CliRunner().invoke(cli, ["signal", job.id, "go", "--store", shop.user_store.url])
    assert (done.exit_code, "VALUE" in done.output) == (2, True)
    assert shop.run() == ["sleep"]


def test_the_command_takes_json_and_a_key(shop, said, capsys):
    job = shop.submit(waits)
    for value, message in (
        ("yes", """which is '"yes"' in a shell"""),
        ("False", "write false"),
        ("NaN", "the value of signal 'go'"),
    ):
        with pytest.raises(SystemExit, match="2"):
            said("signal", job.id, "go", value)
        assert message in capsys.readouterr().err
    first, second = (said("signal", job.id, "go", '{"n": 1}', "--key", "k") for _ in range(2))
    assert ('with the value {"n": 1}' in first, "already has signal 'go'" in second) == (True, True)
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], {"n": 1})


@pytest.mark.tier("rest")
def test_show_and_the_page_list_steps_waits_and_signals(shop, said):
    job = asleep(shop)
    shop.client.signal(job, "other", ODD)
    source = page(shop.user_store.url, "/job", f"id={job.id}")
    for shown in (said("show", job.id), text(source)):
        for part in (
            f"returned {json.dumps(ODD)}",
            "too large to show",
            "slept until",
            "and none came",
            f"waits for signal {ODD!r} without a timeout",
            "not taken by a wait",
        ):
            assert part in shown
        assert not re.search("9999-12-|attempt 0|next attempt|Retry now|Sleep:", shown)
    (words,) = buttons(html.unescape(source), "signal", value="null")
    rota(*words)
    assert shop.run() == ["succeeded"]
    source = page(shop.user_store.url, "/job", f"id={job.id}")
    for shown in (said("show", job.id), text(source)):
        assert f"got signal {ODD!r} with the value null" in shown
        assert f"taken by wait {ODD!r}" in shown
    assert "Send signal" not in source


def test_the_lists_know_a_sleeping_run_and_offer_no_retry(shop, said):
    assert b'rota_runs{state="sleeping"} 0.0' in exposition(shop.client.status(), "")[0]
    job = asleep(shop)
    assert b'rota_runs{state="sleeping"} 1.0' in exposition(shop.client.status(), "")[0]
    (row,) = rota("runs", "--state", "sleeping")
    assert "sleeping: its handler waits for signal" in live_view._line(row)
    assert re.search("sleeping .* its handler waits", top(shop.client, {}, "3")[1])
    assert "sleeping 1" in "".join(top(shop.client, {}, "1"))
    listed = text(page(shop.user_store.url, "/runs", "state=sleeping"))
    assert ("its handler waits for signal" in listed, "Retry" in listed, "9999-12-" in listed) == (True, False, False)
    assert "Sleeping 1" in text(page(shop.user_store.url, "/"))
    assert len(rota("pause", "--handler", "refund")) == len(rota("resume", "--handler", "refund")) == 1
    assert rota("cancel", "--state", "sleeping")[-1]["runs"] == 1
    for shown in (said("show", job.id), text(page(shop.user_store.url, "/job", f"id={job.id}"))):
        assert ("was waiting for signal" in shown, "9999-12-" in shown) == (True, False)


def test_the_page_of_a_dead_run_redrives_from_a_step(shop):
    job = asleep(shop)
    shop.client.signal(job, ODD, "fail")
    assert shop.run() == ["dead"]
    pressed = buttons(html.unescape(page(shop.user_store.url, "/job", f"id={job.id}")), "redrive-from")
    assert [words[1] for words in pressed] == [
        f"--from-step={name}" for name in (f"step {ODD}", "large", "rest", "early", ODD)
    ]
    rota(*pressed[2][:2], "--still-wanted", *pressed[2][2:])
    assert [step["step_name"] for step in shop.client.get(job).steps] == [f"step {ODD}", "large"]


def test_the_form_of_a_signal_keeps_a_dash_from_becoming_an_option(user_store):
    signal = actions.ACTIONS["signal"]
    assert actions.command(signal, {"id": "j", "name": "--key", "value": "-1"}) == ["signal", "--", "j", "--key", "-1"]
    assert actions.command(signal, {"id": "j", "name": "approved", "value": "null"})[-1] == "null"
    with pytest.raises(UsageError, match="the field “Value” is empty"):
        actions.command(signal, {"id": "j", "name": "approved", "value": " "})
    with pytest.raises(UsageError, match="the field “Signal” is empty"):
        actions.command(signal, {"id": "j", "name": " ", "value": "1"})


def send(shop, body, user="ann", message_id="m1", app_id=None):
    properties = SimpleNamespace(
        type="job.signal", user_id=user, app_id=app_id, message_id=message_id, reply_to=None, headers=None
    )
    command = amqp.read(SimpleNamespace(properties=properties, body=json.dumps(body).encode()))
    schemas.check("answer", answer := shop.client._do(command(shop.client.store)))
    return answer["duplicate"]


def test_a_message_needs_the_right_to_change_and_stores_one_signal_for_each_key_of_a_sender(shop):
    job = shop.submit(waits)
    body = {"id": job.id, "name": "go", "value": [1]}
    with pytest.raises(NotFound):
        send(shop, body)
    with pytest.raises(Refused, match="user_id"):
        send(shop, body, user=None)
    shop.client.run(shop.client.store.access(allow=[Right("ann", "change"), Right("bob", "change")]))
    with pytest.raises(UsageError, match="no signal key"):
        send(shop, body, message_id=None)
    for sender in ({}, {"user": "bob"}, {"app_id": "shop"}, {"message_id": "m" * 200}, {"message_id": "m1 "}):
        assert [send(shop, body, **sender) for _ in range(2)] == [False, True]
    keyed = requests.signal(job, "go", 2, "k").body
    assert [send(shop, keyed, message_id=each) for each in (None, "m2")] == [False, True]
    with pytest.raises(Conflict):
        send(shop, body | {"value": 2})
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], [1])
    assert len(shop.client.get(job).signals) == 6


def test_a_message_names_the_run_of_a_schedule(shop):
    job = shop.submit(waits, every("1d"), name="daily")
    shop.client.run(shop.client.store.access(allow=[Right("ann", "change")]))
    assert shop.run(DAY + 1) == ["sleep"]
    with pytest.raises(Refused, match="JOB@TIME"):
        send(shop, {"id": "daily", "name": "go"})
    assert "Gaps" in text(page(shop.user_store.url, "/job", "id=daily"))
    send(shop, {"id": f"daily@{shop.client.get(job).runs[0]['scheduled_for']}", "name": "go"})
    assert shop.run() == ["succeeded"]


@pytest.mark.tier("rest")
def test_the_console_blames_a_paused_queue_only_for_a_run_that_it_stops(shop, monkeypatch):
    if shop.user_store.url.startswith("sqlite"):  # the console opens a store of its own, which needs the same clock
        monkeypatch.setattr("rota.sched.store.sql.base.Base.adjust", shop.user_store.store.adjust)
    running = _Flow(shop.user_store.cluster)
    shop.client.pause_queue(next(shop.client.runs())["queue"])
    assert "Its queue is paused" not in text(page(shop.user_store.url, "/runs", "state=running"))
    running.wait("wait", "go", seconds=3600)
    running.sleep("wait")
    listed = text(page(shop.user_store.url, "/runs", "state=sleeping"))
    assert [part in listed for part in ("Its queue is paused", "Until:", "its wait has ended")] == [True, True, False]
    running.signal("go")
    listed = text(page(shop.user_store.url, "/runs", "state=sleeping"))
    assert [part in listed for part in ("Its queue is paused", "Until:", "its wait has ended")] == [True, False, True]
