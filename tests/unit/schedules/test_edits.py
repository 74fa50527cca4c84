"""An edit keeps the one run of each day, week or month, and an ended schedule stays ended. In the sandbox."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from rota import App, Conflict, Context, NoRetry, UsageError, cron, every
from rota.testing import Sandbox

from tests.schedule import repeat

pytestmark = pytest.mark.tier("rest")

app = App("payroll")
BERLIN = "Europe/Berlin"
NOON = datetime(2030, 1, 31, 11, tzinfo=UTC)  # of the month's last day, in Berlin


@app.handler
def pay(ctx: Context, *, fails: bool = False) -> str:
    if fails:
        raise NoRetry("the bank is away")
    return ctx.scheduled_for.astimezone(ZoneInfo(BERLIN)).strftime("%m-%d %H:%M")


@app.handler
def pay_anew(ctx: Context) -> str:
    return pay.function(ctx)


def upsert(box, when, handler=pay):
    return box.client.submit(handler.call(), when, name="payroll", on_conflict="replace")


def declare(box, when, handler=pay, **options):
    code = App("payroll")
    code.schedule("payroll", handler.call(), when)
    return box.client.apply(code, **options)[0]


WAYS = {
    "update": (upsert, lambda box, when: box.client.update("payroll", when)),
    "upsert": (upsert, upsert),
    "upsert of another handler": (upsert, lambda box, when: upsert(box, when, pay_anew)),
    "apply": (declare, declare),
    "apply of another handler": (declare, lambda box, when: declare(box, when, pay_anew)),
}


@pytest.fixture
def box():
    with Sandbox(app, NOON - timedelta(hours=10)) as sandbox:
        yield sandbox


def paid(box, duration):
    return [run.result for run in box.advance(duration)]


def monthly(hour, day="L", tz=BERLIN, **options):
    return cron(f"0 {hour} {day} * *", tz=tz, **options)


@pytest.mark.parametrize("way", WAYS)
def test_a_move_to_a_time_that_has_passed_keeps_this_months_run(box, way):
    create, edit = WAYS[way]
    create(box, monthly(17))
    assert paid(box, "10h") == []
    assert [tick[:13] for tick in edit(box, monthly(9)).next_ticks] == [
        "2030-01-31T16",
        "2030-02-28T08",
        "2030-03-31T07",
    ]
    assert paid(box, "30d") == ["01-31 17:00", "02-28 09:00"]


@pytest.mark.parametrize("way", WAYS)
def test_a_move_to_a_later_time_does_not_repeat_this_months_run(box, way):
    create, edit = WAYS[way]
    create(box, monthly(9))
    assert paid(box, "10h") == ["01-31 09:00"]
    assert edit(box, monthly(17)).next_ticks[0][:13] == "2030-02-28T16"
    (skipped,) = box.client.runs(state="skipped")
    assert (skipped["scheduled_for"][:13], "its month has had its run" in skipped["reason"]) == ("2030-01-31T16", True)
    edit(box, monthly(18))
    assert paid(box, "30d") == ["02-28 18:00"]
    assert box.client.backfill("payroll", "2030-01-31 10:00 Europe/Berlin", "2030-02-27", dry_run=True).runs == []


def test_a_dry_run_gives_the_same_answer_and_changes_nothing(box):
    declare(box, monthly(9))
    box.advance("10h")
    before = box.client.get("payroll")
    tried = box.client.update("payroll", monthly(17), dry_run=True), declare(box, monthly(17), dry_run=True)
    assert box.client.get("payroll") == before
    assert box.client.update("payroll", monthly(17)) == tried[0]
    assert tried[0].next_ticks == tried[1].next_ticks


def test_a_tick_that_an_edit_has_skipped_runs_if_a_later_edit_wants_it(box):
    upsert(box, cron("0 9 * * *", tz=BERLIN))
    box.advance("10h")
    upsert(box, cron("0 17 * * *", tz=BERLIN))
    upsert(box, cron("0 13,17 * * *", tz=BERLIN))
    assert paid(box, "10h") == ["01-31 13:00", "01-31 17:00"]


def test_a_run_stays_in_the_month_of_the_zone_in_which_it_ran(box):
    upsert(box, monthly(17))
    assert paid(box, "16h") == ["01-31 17:00"]  # 1 February in Auckland
    for hour in (17, 18):
        assert upsert(box, monthly(hour, tz="Pacific/Auckland")).next_ticks[0][:10] == "2030-02-28"


def test_a_move_across_midnight_starts_after_now(box):
    upsert(box, cron("0 23 * * *", tz=BERLIN))
    box.advance("10h")
    upsert(box, cron("0 1 * * *", tz=BERLIN))
    assert paid(box, "1d") == ["02-01 01:00"]


def test_an_interval_of_days_keeps_its_run(box):
    upsert(box, every("1d", start="2030-01-01 17:00 Europe/Berlin"))
    box.advance("10h")
    upsert(box, every("1d", start="2030-01-01 09:00 Europe/Berlin"))
    assert paid(box, "1d") == ["01-31 17:00", "02-01 09:00"]


def test_the_last_run_before_the_end_stays(box):
    upsert(box, monthly(17, end="2030-01-31"))
    box.advance("10h")
    upsert(box, monthly(9, end="2030-01-31"))
    assert paid(box, "40d") == ["01-31 17:00"]


def test_a_backfilled_tick_is_the_run_of_its_day(box):
    upsert(box, cron("0 9 * * *", tz=BERLIN, misfire="skip"))
    box.client.pause("payroll")
    box.advance("10h")
    box.client.resume("payroll")
    box.run_due()
    box.client.backfill("payroll", "2030-01-31", "2030-01-31")
    upsert(box, cron("0 17 * * *", tz=BERLIN))
    assert paid(box, "10h") == ["01-31 09:00"]


@pytest.mark.parametrize(
    ("hour", "expected"),
    [(8, ["01-31 09:00", "02-01 09:00", "02-02 09:00"]), (17, ["01-31 09:00", "02-01 09:00", "02-02 17:00"])],
)
def test_the_ticks_that_a_paused_schedule_has_missed_can_be_backfilled_after_edits(box, hour, expected):
    upsert(box, cron("0 9 * * *", tz=BERLIN))
    box.client.pause("payroll")
    box.advance("58h")
    box.client.update("payroll", cron=f"0 {hour} * * *")
    box.client.update("payroll", exclude=["2030-12-25"])
    box.client.resume("payroll")
    ran = paid(box, "10h")
    assert {gap.reason for gap in box.client.backfill("payroll", "2030-01-31", "2030-02-02").gaps} == {"pause"}
    assert sorted([*ran, *paid(box, "1m")]) == expected


def test_a_backfill_leaves_out_a_discarded_tick_unless_it_is_still_wanted(box):
    box.client.submit(pay.call(fails=True), cron("0 9 * * *", tz=BERLIN), name="payroll")
    box.advance("10h")
    box.client.discard("payroll", reason="paid by hand")
    found = box.client.backfill("payroll", "2030-01-31", "2030-01-31")
    assert (found.runs, found.left) == ([], {"discarded": 1})
    assert len(box.client.backfill("payroll", "2030-01-31", "2030-01-31", still_wanted=True).runs) == 1


KINDS = {
    "day": (lambda dice: "* * *", 1, lambda at: at.date()),
    "weekday": (lambda dice: "* * mon-fri", 1, lambda at: at.date()),
    "week": (lambda dice: f"* * {dice.randint(1, 3)}", 7, lambda at: at.isocalendar()[:2]),
    "month": (lambda dice: f"{dice.choice([*range(1, 29), 'L'])} * *", 31, lambda at: (at.year, at.month)),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", [0, *map(repeat, range(1, 20))])
def test_each_period_has_one_run_despite_three_edits(kind, seed):
    """The zones differ by an hour, and have no tick near midnight. So all agree on the period of each tick."""
    dice, (days, length, period_of) = random.Random(f"{kind} {seed}"), KINDS[kind]
    length, change = timedelta(days=length), datetime(2030, *dice.choice([(3, 31), (10, 27)]), tzinfo=UTC)

    def draw():
        zone, jitter = dice.choice([BERLIN, BERLIN, "Europe/London"]), dice.choice([0, "3h"])
        return cron(f"0 {dice.randint(8, 18)} {days(dice)}", tz=zone, jitter=jitter)

    with Sandbox(app, change - 3 * length) as box:
        start, schedules = box.now, {f"payroll-{n}": draw() for n in range(12)}
        ids = [box.client.submit(pay.call(), when, name=name).id for name, when in schedules.items()]
        edits = [
            (change + length * dice.uniform(-0.5, 0.5), name) for name in schedules for _ in range(dice.randint(1, 3))
        ]
        ran = []
        for at, name in sorted(edits):
            ran += box.advance(at - box.now)
            box.client.update(name, draw())
        ran += box.advance(change + 3 * length - box.now)
    days_between = [start + 1.1 * length + timedelta(days=n) for n in range(round(3.8 * length.days))]
    owed = {period_of(day) for day in days_between if kind != "weekday" or day.weekday() < 5}
    counts = Counter((run.job_id, period_of(run.scheduled_for.astimezone(ZoneInfo(BERLIN)))) for run in ran)
    assert {counts[job, period] for job in ids for period in owed} == {1}
    assert set(counts.values()) == {1}


@pytest.mark.parametrize("end", [{"max_runs": 2}, {"end": "2030-02-01"}])
def test_an_ended_schedule_stays_ended_also_after_its_history_is_gone(box, end):
    plan = cron("0 9 * * *", tz=BERLIN, **end)
    first = upsert(box, plan)
    assert len(paid(box, "3d")) == 2
    for wait in ("1m", "60d"):
        box.advance(wait)
        again = upsert(box, plan)
        assert (again.id, again.duplicate) == (first.id, True)
    with pytest.raises(Conflict, match="has ended"):
        upsert(box, cron("0 10 * * *", tz=BERLIN, **end))
    assert paid(box, "3d") == []


def test_a_schedule_that_was_submitted_without_an_upsert_stays_ended_too(box):
    box.client.submit(pay.call(), every("1d", max_runs=2), name="payroll")
    box.advance("3d")
    assert upsert(box, every("1d", max_runs=2)).duplicate


@pytest.mark.parametrize(("again", "runs"), [(every("1d", max_runs=3), 2), (every("2d", max_runs=3), 3)])
def test_after_a_cancel_the_same_plan_goes_on_and_another_begins_anew(box, again, runs):
    upsert(box, every("1d", max_runs=3))
    assert len(paid(box, "25h")) == 1
    box.client.cancel("payroll")
    assert not upsert(box, again).duplicate
    assert len(paid(box, "10d")) == runs
    assert upsert(box, again).duplicate


def test_max_runs_below_the_runs_so_far_is_refused(box):
    upsert(box, every("1h"))
    box.advance("3h")
    with pytest.raises(UsageError, match="already had 3 runs"):
        box.client.update("payroll", max_runs=3)
