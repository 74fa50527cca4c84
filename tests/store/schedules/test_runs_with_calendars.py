"""A payroll on the last business day: its runs, its backfills, and the calendar that its app declares."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from rota import App, Client, Context, UsageError, cron, every, rrule
from rota.sched.model.attempts import End
from rota.testing import Sandbox

from tests.store.stores import on_every_store

NEW_YEAR = datetime(2030, 1, 1, tzinfo=UTC)
PAYROLL = cron("0 17 L * *", tz="Europe/Berlin", calendar="firm", roll="previous")


def payroll(when=PAYROLL, handler="pay", timeout=None, **days):
    app = App("wages")
    app.calendar("firm", base="DE-BE", **days)

    @app.handler(name=handler)
    def pay(ctx: Context) -> str:
        return str(ctx.nominal_date)

    app.schedule("payroll", pay.call(), when, timeout=timeout)
    return app


def paid(runs):
    return [(f"{run.scheduled_for:%m-%d}", run.result[5:]) for run in runs]


def test_a_payroll_runs_on_the_last_business_day_and_knows_its_date():
    app = payroll(closed={"2030-01-31": "Stocktaking"})
    with Sandbox(app, NEW_YEAR) as sandbox:
        client = sandbox.client
        assert [(each.name, each.what) for each in client.apply(app)] == [("payroll", "added")]
        assert client.apply(app) == []
        assert [f"{tick:%m-%d}" for tick in client.next_ticks("payroll", 3)] == ["01-30", "02-28", "03-29"]
        assert "moved from 2030-01-31 (Stocktaking)" in client.explain("payroll")[0].text
        assert paid(sandbox.advance("90d")) == [("01-30", "01-31"), ("02-28", "02-28"), ("03-29", "03-31")]
        client.trigger("payroll")
        assert [run.result for run in sandbox.run_due()] == ["None"]


def test_explain_names_a_holiday_that_a_tick_has_rolled_past():
    with Sandbox(app := payroll(closed={"2030-03-29": "Stocktaking"}), NEW_YEAR + timedelta(days=60)) as sandbox:
        sandbox.client.apply(app)
        assert "(a Sunday), past 2030-03-29 (Stocktaking)" in sandbox.client.explain("payroll")[0].text


def test_the_nominal_date_is_local_and_a_submit_can_use_a_declared_calendar():
    app = payroll()
    with Sandbox(app, NEW_YEAR) as sandbox:
        early = cron("0 1 3 * *", tz="Asia/Tokyo", calendar="firm", roll="next")
        sandbox.client.submit(app.handlers["pay"].call(), early)
        assert paid(sandbox.advance("3d")) == [("01-02", "01-03")]


def test_an_apply_changes_a_calendar_and_moves_its_ticks():
    with Sandbox(app := payroll(), NEW_YEAR) as sandbox:
        client, new = sandbox.client, payroll(closed=["2030-01-31"])
        client.apply(app)
        change = ("calendar firm", "changed", {"closed": None}, {"closed": ["2030-01-31"]}, ())
        assert client.apply(new, dry_run=True) == [change]
        assert client.apply(new) == [change]
        assert client.next_ticks("payroll", 1)[0].day == 30
        client.apply(App("wages"), prune=True)
        assert client.calendar("firm") == new.calendars["firm"]


LAST_BUSINESS_DAY = cron("0 17 * * *", tz="Europe/Berlin", calendar="firm", business_day=-1)


@pytest.mark.parametrize(
    "when",
    [PAYROLL, LAST_BUSINESS_DAY, every("1mo", start="2030-01-31 17:00 Europe/Berlin", calendar="firm", roll="next")],
)
@pytest.mark.parametrize(("before", "after"), [([], ["2030-01-31"]), (["2030-01-31"], [])])
def test_a_backfill_leaves_a_tick_that_has_run_under_an_earlier_calendar(when, before, after):
    with Sandbox(app := payroll(when, closed=before), NEW_YEAR) as sandbox:
        sandbox.client.apply(app)
        assert len(sandbox.advance("40d")) == 1
        sandbox.client.set_calendar("firm", base="DE-BE", closed=after)
        done = sandbox.client.backfill("payroll", "2030-01-02", "2030-02-05", unknown=True)
        assert (done.runs, done.left) == ([], {"succeeded": 1})


def test_a_backfill_leaves_a_tick_that_has_stayed_in_place():
    with Sandbox(app := payroll(), NEW_YEAR) as sandbox:
        sandbox.client.apply(app)
        sandbox.advance("30d")
        sandbox.client.set_calendar("firm", base="DE-BE", closed=["2030-01-31"])
        assert sandbox.client.backfill("payroll", "2030-01-02", "2030-02-05", unknown=True).runs == []
        assert paid(sandbox.advance("1d")) == [("01-31", "01-31")]


def test_a_missed_tick_is_backfilled_once_although_it_has_moved_since():
    when = cron("0 17 L * *", tz="Europe/Berlin", calendar="firm", roll="previous", misfire="skip")
    with Sandbox(app := payroll(when), NEW_YEAR) as sandbox:
        client = sandbox.client
        client.apply(app)
        client.pause("payroll")
        sandbox.advance("40d")
        assert "2030-02-28" in client.explain("payroll")[0].text
        client.resume("payroll")
        assert sandbox.run_due() == []
        assert any(reason.code == "missed" for reason in client.explain("payroll"))
        for closed, expected in ((["2030-01-31"], [("01-30", "01-31")]), ([], [])):
            client.set_calendar("firm", closed=closed)
            client.backfill("payroll", "2030-01-02", "2030-02-05")
            assert paid(sandbox.run_due()) == expected


@pytest.mark.parametrize("start", [None, "2030-01-02 09:00Z"])
def test_an_apply_does_not_restart_a_rule_that_has_reached_its_count(start):
    with Sandbox(app := payroll(rrule("FREQ=DAILY;COUNT=2", start=start)), NEW_YEAR) as sandbox:
        for runs in (2, 0):
            sandbox.client.apply(app)
            assert sandbox.client.apply(app) == []
            assert len(sandbox.advance("5d")) == runs


def test_a_month_keeps_its_day_when_the_schedule_gets_another_handler():
    when = every("1mo", calendar="firm", roll="previous", max_runs=9, end="2031-01-01")
    with Sandbox(app := payroll(when), NEW_YEAR + timedelta(days=30)) as sandbox:
        sandbox.client.apply(app)
        sandbox.advance("9d")
        assert sandbox.client.apply(app) == []
        ticks = sandbox.client.next_ticks("payroll", 4)
        sandbox.client.apply(payroll(when, handler="pay_better"))
        assert sandbox.client.next_ticks("payroll", 4) == ticks


@on_every_store
def test_each_store_keeps_the_nominal_date_through_a_redrive_a_backfill_and_an_edit(user_store):
    cluster, app = (
        user_store.cluster,
        payroll(replace(PAYROLL, misfire="run_earliest", overlap="wait"), closed=["2025-10-31"]),
    )
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.queues.append("wages")

    def run(outcome="succeeded", **more):
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, outcome, **more)]))
        return begun.key.scheduled_for[:10], json.loads(begun.policy)["nominal_date"]

    with Client.open(user_store.url) as client:
        client.apply(app)
        past, table = "'2025-05-30T15:00:00.000000Z'", f"{cluster.store.prefix}job"
        user_store.sql(f"update {table} set scheduled_for = {past}, next_run_at = {past}, zone_data = null")
        assert run("dead", reason="the bank is down") == ("2025-05-30", "2025-05-31")
        client.redrive("payroll")
        assert run() == ("2025-05-30", "2025-05-31")
        assert len(client.backfill("payroll", "2025-10-01", "2025-11-30").runs) == 2
        first = cluster.claim(scheduler)
        client.apply(payroll(app.schedules["payroll"].when, timeout=9, closed=["2025-10-31"]))
        (begun,) = cluster.begin(worker, *first)
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
        assert json.loads(begun.policy)["nominal_date"] == "2025-10-31"
        assert run() == ("2025-11-28", "2025-11-30")
        client.set_calendar("firm", closed=["2025-05-30"])
        assert client.backfill("payroll", "2025-05-01", "2025-05-31", unknown=True).left == {"succeeded": 1}


def test_wrong_declarations_are_refused():
    app, other = payroll(), App("other")
    with pytest.raises(UsageError, match="already has a calendar 'firm'"):
        app.calendar("firm")
    with pytest.raises(UsageError, match="capitals are codes"):
        app.calendar("US", base="US")
    other.calendar("firm")
    with pytest.raises(UsageError, match="declare different calendars 'firm'"):
        Sandbox([app, other])
    with Sandbox(app) as sandbox, pytest.raises(UsageError, match="there is no calendar"):
        sandbox.client.apply(payroll(cron("0 9 * * *", calendar="firma", roll="skip")))
