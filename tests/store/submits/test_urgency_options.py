"""The options `priority`, `deadline` and `on_late` reach a job's policy through each door, on every store."""

import json
from datetime import UTC, date, datetime
from types import SimpleNamespace

import pytest
from rota import (
    App,
    Call,
    CancelledRun,
    Conflict,
    Context,
    DeadRun,
    LateRun,
    NotFound,
    Retry,
    UsageError,
    after,
    every,
)
from rota.cli.files.cells import Cells
from rota.cli.files.row_to_job import RowJobs
from rota.sched.apps.several_apps import rows_of
from rota.sched.broker.messages import Delivery
from rota.sched.gateway import commands
from rota.sched.gateway.client import requests
from rota.sched.model.request import new_job

from tests.store.monitoring.test_screens import page
from tests.store.steps import test_steps
from tests.store.steps.test_children import settle
from tests.store.stores import POSTGRES, on

shop = test_steps.shop
on_two = on(POSTGRES, "sqlite")
LATER, NINE = after("1d"), datetime(2100, 1, 1, 9, tzinfo=UTC)


def deployed(shop=None, **options):
    """Returns the handler `pay` of a new version of an app, which also has the handler `call_me`."""
    app = App("bank")

    @app.handler
    def call_me(late: LateRun): ...

    @app.handler(**options)
    def pay(n: int = 0): ...

    if shop:
        shop.client.run(shop.client.store.announce(rows_of(app), ["bank"]))
    return pay


def stored(shop, job):
    policy = shop.client.get(job).job["policy"] or {}
    return policy.get("priority"), policy.get("deadline"), policy.get("on_late")


@on_two
def test_a_job_has_the_options_of_its_handler_unless_it_has_its_own(shop):
    pay = deployed(shop, priority=3, deadline="1h")
    own = {"priority": 9, "deadline": NINE, "on_late": pay.app.handlers["call_me"]}
    for call in (pay.call(1), Call("pay", {"n": 1}, "bank")):
        assert [stored(shop, each) for each in shop.client.submit_many([(call, LATER)] * 2)] == [(3, 3600, None)] * 2
        assert stored(shop, shop.client.submit(call, LATER, priority=0)) == (0, 3600, None)
        job = shop.client.submit(call, LATER, **own)
        assert stored(shop, job) == (9, "2100-01-01T09:00:00.000000Z", "call_me")
    assert "priority 9, deadline 2100-01-01T09" in page(shop.user_store.url, "/job", f"id={job.id}")
    for call in (deployed(shop).call(), Call("pay", {}, "bank")):
        assert shop.client.get(shop.client.submit(call, LATER, priority=0)).job["policy"] is None


@on_two
def test_a_deploy_that_changes_them_causes_no_conflict(shop):
    old, new = deployed(priority=3), deployed(shop, priority=4, deadline=5)
    for when, identity in ((LATER, {"key": "k"}), (every("1d"), {"name": "daily"})):
        job = shop.client.submit(old.call(), when, **identity)
        assert shop.client.submit(new.call(), when, **identity).id == job.id
        assert shop.client.submit(Call("pay", {}, "bank"), when, **identity).id == job.id
        with pytest.raises(Conflict):
            shop.client.submit(new.call(), when, priority=4, **identity)
    shop.client.update("daily", timeout=7)
    assert shop.client.submit(new.call(), every("1d"), name="daily", timeout=7).duplicate


@on_two
def test_an_update_changes_them_and_none_restores_those_of_the_handler(shop):
    pay = deployed(shop, priority=3)
    job = shop.client.submit(pay.call(), LATER)
    shop.client.update(job, priority=7, deadline="1m", on_late=pay.app.handlers["call_me"])
    assert stored(shop, job) == (7, 60, "call_me")
    shop.client.update(job, priority=0)
    assert stored(shop, job) == (0, 60, "call_me")
    shop.client.update(job, priority=None, deadline=None, on_late=None)
    assert stored(shop, job) == (3, None, None)
    assert not shop.client.update(job, priority=None).changed
    with pytest.raises(UsageError, match="each run of a schedule needs its own"):
        shop.client.update(shop.client.submit(pay.call(), every("1d")), deadline=NINE)


@on_two
def test_a_declared_schedule_follows_its_handler(shop):
    for options, policy in (({"priority": 2}, (2, None)), ({"deadline": "1m"}, (None, 60)), ({}, (None, None))):
        pay = deployed(**options)
        pay.app.schedule("daily", pay.call(), every("1d"), on_late="call_me")
        (applied,) = shop.client.apply(pay.app)
        assert "implied" not in applied.after
        assert stored(shop, "daily") == (*policy, "call_me")
        assert shop.client.apply(pay.app) == []


@on_two
def test_the_jobs_that_a_run_causes_inherit_its_priority_but_not_its_deadline(shop):
    seen = {}

    def note(ctx):
        seen[ctx.handler] = ctx.priority, (shop.client.get(ctx.job_id).runs[0]["policy"] or {}).get("deadline")

    def handler(name, **options):
        return shop.app.handler(name=name, **options)(note)

    @shop.app.handler
    def mourn(ctx: Context, dead: DeadRun):
        note(ctx)

    @shop.app.handler(priority=8, deadline="1d")
    def tidy(ctx: Context, cancelled: CancelledRun):
        note(ctx)

    heir, own, calm = handler("heir"), handler("own", priority=2), handler("calm", priority=0)
    given, named = handler("given"), handler("named", priority=1)

    def parent(ctx: Context):
        ctx.call_all("all", [heir.call(), own.call(), calm.call(), Call("shop.named", {})])
        ctx.submit(given.call(), priority=0)
        raise KeyError

    options = {"retry": Retry(attempts=1), "on_dead": mourn, "on_cancel": tidy}
    shop.submit(parent, handler=options, priority=5, deadline="1h")
    shop.client.cancel(shop.client.submit(shop.app.handlers["parent"].call(), LATER, priority=5))
    settle(shop)
    priorities = {"heir": 5, "own": 2, "calm": 0, named.name: 1, "given": 0, "mourn": 5}
    assert seen == {name: (n, None) for name, n in priorities.items()} | {"tidy": (8, 86_400)}


def test_a_command_has_only_the_own_options_and_the_scheduler_adds_the_announced_ones():
    known = {row.name: row for row in rows_of(deployed(priority=4, deadline=5).app)}

    def received(**options):
        body = requests.submit(deployed(priority=1, deadline=1).call(), LATER, options).encoded
        named = {"reply_to": None, "headers": None, "app_id": None, "type": "job.submit"}
        properties = SimpleNamespace(**named, user_id="ann", message_id="m")
        policy = commands.job_of(commands.read(Delivery(1, 1, "", body, properties, redelivered=False)), known).policy
        return policy.priority, policy.deadline, policy.on_late

    assert received() == (4, 5, None)
    assert received(priority=0, deadline=NINE, on_late="call_me") == (0, "2100-01-01T09:00:00.000000Z", "call_me")
    with pytest.raises(NotFound, match="on_late 'cal_me'"):
        received(on_late="cal_me")
    with pytest.raises(UsageError, match="pay cannot be used as on_late"):
        received(on_late="pay")


def test_a_column_of_a_file_is_an_option_unless_the_handler_can_take_it():
    app = deployed().app
    app.handler(name="anything")(lambda n=0, **more: None)
    jobs = RowJobs({row.name: row for row in rows_of(app)}, {"handler": None}, Cells(None, None), "")
    job, _ = jobs.job({"handler": "pay", "priority": 3, "deadline": "1h", "on_late": "call_me"})
    assert job.policy.to_json() == {"priority": 3, "deadline": 3600, "on_late": "call_me"}
    job, _ = jobs.job({"handler": "anything", "priority": "high", "job.priority": 2})
    assert (json.loads(job.args), job.policy.priority) == ({"priority": "high"}, 2)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"priority": 10}, "priority is 10: give a whole number from 0 to 9"),
        ({"deadline": 0}, "deadline is 0: give more than 0 seconds"),
        ({"deadline": NINE.replace(tzinfo=None)}, "has no time zone"),
        ({"deadline": "2100-01-01T09:00"}, "without an offset"),
        ({"deadline": date(2100, 1, 1)}, "give a datetime with a time zone"),
        ({"on_late": print}, "give a handler, with @app.handler above it"),
        ({"on_late": deployed()}, r"cannot be used as on_late: .*def pay\(late: rota.LateRun\)"),
    ],
)
def test_a_wrong_option_of_a_submit_is_refused(options, message):
    with pytest.raises(UsageError, match=message):
        new_job(deployed().call(), LATER, **options)


def test_a_handler_cannot_have_a_time_as_its_deadline():
    with pytest.raises(UsageError, match="give a duration from the tick"):
        deployed(deadline=NINE)
