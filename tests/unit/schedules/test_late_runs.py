"""Deadlines in the sandbox: which runs and ticks are late, and when their handler hears of it."""

from datetime import UTC, datetime, timedelta

import pytest
from pydantic import SecretStr
from rota import App, Context, LateRun, Limit, Retry, after, cron, every
from rota.testing import Sandbox

MONDAY = datetime(2030, 1, 7, tzinfo=UTC)
NINE = cron("0 9 * * *")


class Shop:
    def __init__(self):
        self.app, self.alerts = App("shop"), []
        self.app.calendar("firm")

        @self.app.on_late
        def page(late: LateRun) -> None:
            self.alerts.append(late)

        @self.app.handler(deadline="1h", retry=Retry(attempts=1))
        def work(ctx: Context, hours: float = 0, *, fail: bool = False, token: SecretStr | None = None) -> None:
            if hours:
                ctx.sleep("work", hours * 3600)
            assert not fail

        self.work = work

    def heard(self):
        """The tick, the deadline and the number of ticks of each alert since the last call."""
        alerts, self.alerts = self.alerts, []
        return [(f"{each.scheduled_for:%d %H:%M}", f"{each.deadline:%d %H:%M}", each.ticks) for each in alerts]


@pytest.fixture
def shop():
    shop = Shop()
    with Sandbox(shop.app, MONDAY) as shop.box:
        shop.client, shop.advance = shop.box.client, shop.box.advance
        yield shop


@pytest.mark.tier("rest")
def test_a_sleeping_run_is_reported_at_its_deadline_and_goes_on(shop):
    job = shop.client.submit(shop.work.call(hours=3, token=SecretStr("hunter2"))).id
    shop.client.submit(shop.work.call(hours=0.9))
    (alert,) = [run for run in shop.advance("2h") if run.handler == "page"]
    assert alert.at - MONDAY - timedelta(hours=1) < timedelta(seconds=1)
    assert "hunter2" not in str(alert.args)
    assert "sleep" in shop.alerts[0].reason
    assert shop.client.status().any_late
    shop.advance("2h")
    assert (shop.heard(), shop.client.get(job).state) == ([("07 00:00", "07 01:00", 1)], "succeeded")
    assert (shop.client.status().late, len(shop.client.get(job).late)) == ([], 1)


@pytest.mark.tier("rest")
def test_a_dead_run_is_late_only_at_its_deadline_unless_it_is_saved_or_discarded(shop):
    dead, saved, discarded = (shop.client.submit(shop.work.call(fail=True)).id for _ in range(3))
    shop.advance("59m")
    assert shop.alerts == []
    shop.client.redrive(saved, args={"fail": False})
    shop.client.discard(discarded)
    shop.advance("2m")
    shop.client.redrive(dead)
    shop.advance("2h")
    assert [each.job_id for each in shop.alerts] == [dead]


@pytest.mark.tier("rest")
def test_a_paused_schedule_is_late_at_each_tick_and_its_resume_adds_no_alert(shop):
    shop.client.pause(job := shop.client.submit(shop.work.call(), NINE).id)
    shop.advance("60h")
    assert shop.heard() == [(f"0{day} 09:00", f"0{day} 10:00", 1) for day in (7, 8, 9)]
    shop.client.resume(job)
    shop.advance("3d")
    assert shop.heard() == []


@pytest.mark.tier("rest")
@pytest.mark.parametrize("policies", [{}, {"misfire": "skip"}, {"misfire": "run_all", "overlap": "wait"}])
def test_the_ticks_of_an_outage_give_one_alert(shop, policies):
    shop.client.submit(shop.work.call(), cron("0 9 * * *", **policies))
    shop.box.now += timedelta(days=7)
    shop.advance("2d")
    assert shop.heard() == [("07 09:00", "07 10:00", 7)]


def test_ticks_that_were_skipped_together_give_one_alert_before_all_their_deadlines(shop):
    job = shop.client.submit(shop.work.call(), cron("0 * * * *", misfire="skip"), deadline="3h").id
    shop.client.pause(job)
    shop.advance("4.5h")
    shop.client.resume(job)
    shop.advance("1d")
    assert shop.heard() == [("07 01:00", "07 04:00", 1), ("07 02:00", "07 05:00", 3)]


@pytest.mark.tier("rest")
def test_a_tick_that_overlap_skips_is_late_also_after_the_end_of_its_schedule(shop):
    when = cron("0 * * * *", overlap="skip", end=MONDAY + timedelta(hours=2))
    shop.client.submit(shop.work.call(hours=1.5), when, deadline="5h", name="short")
    shop.advance("2d")
    assert [each.name for each in shop.alerts] == ["short"]
    assert shop.heard() == [("07 02:00", "07 07:00", 1)]


def test_a_tick_that_an_edit_or_a_calendar_takes_away_is_not_late(shop):
    edited = shop.client.submit(shop.work.call(), NINE).id
    shop.client.submit(shop.work.call(), cron("0 9 * * *", calendar="firm", roll="skip"))
    shop.advance("12h")
    shop.client.update(edited, when=cron("0 15 * * *"))
    shop.client.set_calendar("firm", closed=["2030-01-08"])
    shop.advance("4d")
    assert shop.heard() == []


@pytest.mark.tier("rest")
def test_an_edit_moves_the_deadline(shop):
    later, sooner, never = (shop.client.submit(shop.work.call(hours=4), after("1h")).id for _ in range(3))
    shop.client.update(later, when=after("3h"))
    shop.client.update(sooner, deadline="10m")
    shop.client.update(never, deadline="5h")
    shop.advance("1d")
    assert shop.heard() == [("07 01:00", "07 01:10", 1), ("07 03:00", "07 04:00", 1)]


@pytest.mark.tier("rest")
def test_a_shorter_deadline_does_not_make_an_earlier_success_late(shop):
    job = shop.client.submit(shop.work.call(hours=2), NINE, deadline="10h").id
    shop.advance("12h")
    shop.client.update(job, deadline="1h")
    shop.advance("1d")
    assert shop.heard() == [("08 09:00", "08 10:00", 1)]


@pytest.mark.parametrize(("hours", "alerts"), [(0.5, []), (2, [("07 09:00", "07 13:00", 1)])])
def test_a_backfilled_run_counts_from_its_creation(shop, hours, alerts):
    job = shop.client.submit(shop.work.call(hours), cron("0 9 * * *", misfire="skip")).id
    shop.box.now += timedelta(hours=12)
    shop.box.run_due()
    assert shop.heard() == [("07 09:00", "07 10:00", 1)]
    shop.client.backfill(job, MONDAY, shop.box.now)
    shop.advance("5h")
    assert shop.heard() == alerts


def test_a_replaced_job_is_not_late(shop):
    shop.client.submit(shop.work.call(fail=True), key="one")
    shop.box.run_due()
    shop.client.submit(shop.work.call(), key="one", on_conflict="replace")
    shop.advance("2h")
    assert shop.alerts == []


def test_an_overdue_schedule_is_reported(shop):
    shop.client.submit(shop.work.call(fail=True), every("1d"), deadline="9d", expect="2h", name="nightly")
    shop.advance("30h")
    assert [(each.name, each.overdue) for each in shop.alerts] == [("nightly", True)]


def test_the_limits_of_a_tenant_do_not_hold_its_alert(shop):
    shop.client.pause_limit("tenant:acme")
    shop.client.submit(shop.work.call(), tenant="acme")
    shop.advance("2h")
    assert [(each.tenant, "tenant:acme" in each.reason) for each in shop.alerts] == [("acme", True)]


def test_an_alert_that_submits_late_jobs_escalates_but_does_not_loop():
    app, heard = App("shop"), []

    @app.on_late
    def boss(late: LateRun) -> None:
        heard.append("boss")
        stuck.call().submit(on_late=page)

    @app.handler(deadline="1s")
    def page(alert: LateRun) -> None:
        heard.append("page")
        stuck.call().submit(on_late=page)

    @app.handler(deadline="1m", limit=Limit("stuck", running=1))
    def stuck() -> None: ...

    with Sandbox(app) as sandbox:
        sandbox.client.pause_limit("stuck")
        stuck.call().submit(on_late=page)
        sandbox.advance("1h")
    assert heard == ["page", "boss"]
