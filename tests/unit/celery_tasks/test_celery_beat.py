"""Celery's schedules as Rota's, the import of django-celery-beat's, and `rota doctor` for a Celery app."""

import json
import random
import re
import sys
import uuid
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import takewhile
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from celery import VERSION, Celery, bootsteps
from celery.beat import BeatLazyFunc
from celery.schedules import crontab, schedule
from kombu import Exchange, Queue
from kombu.common import Broadcast
from rota import App, Limit, NotFound, Refused, UsageError, cron, every
from rota.cli import common
from rota.cli.commands.apply import _lines
from rota.cli.main import app as cli
from rota.contrib.celery import adopt, beat, periodic_tasks
from rota.contrib.celery.adoption import app_name, app_of, apply_schedules
from rota.contrib.celery.intake import Intake
from rota.sched.client.explain import explain
from rota.sched.model.hosted_tasks import name_of
from rota.sched.timing.ticks import next_tick, ticks_after
from rota.testing import Sandbox
from typer.testing import CliRunner


@pytest.fixture
def celery(monkeypatch):
    app = Celery(f"shop{uuid.uuid4().hex[:6]}", backend="cache+memory://", fixups=[])
    app.conf.broker_transport = "rota.contrib.celery:Transport"
    app.conf.broker_transport_options = {"apply_schedules": False}
    app.calls = []

    @app.task(name="shop.note", shared=False, bind=True)
    def note(self, first=None, **kwargs):
        app.calls.append((first, kwargs, self.request))

    app.note = note
    monkeypatch.setitem(sys.modules, "beat_project", SimpleNamespace(app=app))
    monkeypatch.setattr(sys, "path", [*sys.path])
    with app:
        yield app


def rota(*words):
    done = CliRunner().invoke(cli, [*words, "beat_project:app", "--json"], catch_exceptions=False)
    assert done.output.startswith("{"), done.output
    return done.exit_code, [json.loads(line) for line in done.output.splitlines()]


def test_the_start_of_a_worker_leaves_the_entries_to_beat(celery):
    celery.conf.beat_schedule = {"often": {"task": "shop.note", "schedule": 60}}
    with Sandbox(app := adopt(celery)) as box:
        celery.conf.broker_transport_options = {}
        consumer = SimpleNamespace(connection=SimpleNamespace(transport=SimpleNamespace()))
        parts = {"_consumer": consumer, "_pool": SimpleNamespace(), "feeder": SimpleNamespace()}
        started = SimpleNamespace(_celery=celery, _launch=object(), _end_reader=list, **parts)
        Intake.start(started)
        assert [row["name"] for row in box.client.schedules()] == [f"{app.name}-find-cancels"]


def test_apply_removes_a_deleted_entry_and_refuses_a_project_without_entries(celery):
    celery.conf.beat_schedule = {name: {"task": "shop.note", "schedule": 60} for name in ("old", "new")}
    with Sandbox(app := adopt(celery)) as box:
        box.client.apply(app)
        del app.schedules["old"]
        assert [each[:2] for each in box.client.apply(app)] == [("old", "removed")]
        del app.schedules["new"]
        assert app.schedules, "Rota's own schedules remain"
        with pytest.raises(Refused, match="declares no schedule, but the store has new"):
            box.client.apply(app)


# Times


def any_crontab(dice, **options):
    def field(low, high, *more):
        a, b, step = dice.randint(low, high), dice.randint(low, high), dice.randint(2, 9)
        return dice.choice(["*", "*", a, f"{a}-{b}", f"*/{step}", f"{a}-{b}/{step}", [a, b], f"{a},*/{step}", *more])

    return crontab(
        field(0, 59), field(0, 23), field(0, 6, "mon-fri"), field(1, 28, "8-14,22-31"), field(1, 12), **options
    )


@pytest.mark.tier("rest")
def test_a_crontab_has_the_ticks_that_celery_computes(celery):
    dice, forms = random.Random(55), set()
    for _ in range(400):
        theirs = any_crontab(dice, app=celery)
        theirs.tz = ZoneInfo(dice.choice(["UTC", "Asia/Kathmandu", "America/Phoenix"]))
        try:
            ours = beat.times_of(celery, theirs)
        except UsageError as error:
            forms.add(str(error)[:18])
            continue
        forms.update(re.findall(r"#|\*/32,|\*/7,", ours.cron))
        for _ in range(8):
            last = datetime(2027, 1, 1, tzinfo=UTC) + timedelta(seconds=dice.randrange(10**8))
            for _ in range(3):
                local = last.astimezone(theirs.tz)  # as beat gives it; Celery 5.6 does not convert it
                theirs.nowfun = lambda local=local: local
                expected, last = last + theirs.remaining_estimate(local), next_tick(ours, last, last)
                assert last == expected, (theirs, ours)
    assert forms == {"#", "*/32,", "*/7,", "no cron expression"}


@pytest.mark.parametrize(
    ("minute", "day", "expected"),
    [
        (30, (3, 28), ["03:30+0200"]),
        ("*/30", (3, 28), ["03:00+0200", "03:30+0200"]),
        ("*/30", (10, 31), ["02:00+0200", "02:30+0200"]),
    ],
)
def test_a_time_of_day_runs_once_when_the_clock_changes(celery, minute, day, expected):
    celery.conf.timezone = "Europe/Paris"
    ours, start = beat.times_of(celery, crontab(minute, 2)), datetime(2027, *day, tzinfo=celery.timezone)
    ticks = takewhile(lambda tick: tick < start + timedelta(hours=12), ticks_after(ours, start, start))
    assert [f"{tick.astimezone(celery.timezone):%H:%M%z}" for tick in ticks] == expected


def test_entries_come_from_the_setting_the_signals_and_beat_itself(celery):
    celery.conf.update(TIME_ZONE="Europe/Paris", result_backend="db+sqlite:////nowhere/results.db")
    celery.backend_cls = None
    celery.conf.beat_schedule = {
        "a.number": {"task": "shop.note", "schedule": 1.5},
        "night": {"task": "other.project", "schedule": crontab("*/15", "2-4", "mon")},
    }

    @celery.on_after_finalize.connect
    def add(sender, **_):
        sender.add_periodic_task(timedelta(hours=1), celery.note.s(1), name="hourly")

    app = adopt(celery)
    assert {name: each.when for name, each in app.schedules.items() if "find-cancels" not in name} == {
        "a-number": every(1.5),
        "night": cron("0,15,30,45 2-4 * * 1", tz="Europe/Paris", dst_gap="shift"),
        "hourly": every("1h"),
        f"{app.name}-backend-cleanup": cron("0 4 * * *", tz="Europe/Paris", dst_gap="shift"),
    }


def test_a_tick_has_the_arguments_route_and_options_of_its_entry_and_stays_the_same(celery):
    celery.conf.task_queues = [Queue("celery"), Queue("mail.eu", Exchange("post", "topic"), "mail.#"), Queue("slow")]
    celery.conf.task_routes = {"shop.note": {"queue": "slow"}}
    value = {"z": datetime(2027, 1, 1, tzinfo=UTC), "a": 1}
    options = {"exchange": "post", "routing_key": "mail.paris", "headers": {"shop": 7}, "time_limit": 900}
    options["expect"] = "1h"
    celery.conf.beat_schedule = {
        "full": {"task": "shop.note", "schedule": 60, "args": [value], "kwargs": {"b": 2}, "options": options},
        "stale": {"task": "shop.note", "schedule": 60, "options": {"expires": -(10**10)}},
    }
    app = adopt(celery)
    assert [app.schedules[name].call.queue for name in ("full", "stale")] == ["mail-eu", "slow"]
    assert (app.schedules["full"].options["timeout"], app.schedules["full"].expect) == (900, 3600)
    with Sandbox(app) as box:
        box.client.apply(app)
        beat.declare(again := app_of.__wrapped__(celery), celery)
        assert box.client.apply(again) == []
        runs = box.advance(90)
    assert sorted(run.outcome for run in runs if run.handler == "shop-note") == ["cancelled", "succeeded"]
    ((first, kwargs, request),) = celery.calls
    assert (list(first.items()), kwargs) == (list(value.items()), {"b": 2})
    assert (request.headers["shop"], request.timelimit[0]) == (7, 900)


@pytest.mark.parametrize(
    ("entry", "text"),
    [
        ({"schedule": type("Lunar", (crontab,), {})()}, "class Lunar"),
        ({"schedule": schedule(60, relative=True)}, "relative=True"),
        ({"relative": True}, "relative=True"),
        ({"schedule": crontab(nowfun=datetime.now)}, "nowfun"),
        ({"schedule": crontab(day_of_month=13, day_of_week="fri")}, "day_of_month 13 and day_of_week 5"),
        ({"kwargs": {"now": BeatLazyFunc(datetime.now)}}, "BeatLazyFunc"),
        ({"args": [{1}]}, "not JSON serializable"),
        ({"args": [(1, 2)], "options": {"serializer": "pickle"}}, "would change them"),
        ({"args": ["\x00"]}, "cannot hold its arguments"),
        ({"options": {"link": {"task": "shop.note"}}}, "option link"),
        ({"options": {"countdown": 5}}, "option countdown"),
        ({"options": {"headers": {"id": "mine"}}}, "only Celery may set"),
        ({"options": {"expires": datetime(2027, 1, 1, tzinfo=UTC)}}, "number of seconds"),
        ({"options": {"expect": "often"}}, "often"),
        ({"enabled": False}, "field 'enabled'"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_an_entry_without_an_equal_is_refused_by_name_and_only_by_an_apply(celery, entry, text):
    celery.conf.beat_schedule = {"odd one": {"task": "shop.note", "schedule": 60, **entry}}
    with Sandbox(app := adopt(celery)) as box:
        celery.conf.broker_transport_options = {}
        apply_schedules(celery)  # as a worker does at its start
        with pytest.raises(UsageError, match=f"the entry 'odd one' of beat_schedule.*{text}"):
            box.client.apply(app)
        assert [row["name"] for row in box.client.schedules()] == [f"{app.name}-find-cancels"]


def test_a_sandbox_refuses_an_entry_without_an_equal(celery):
    celery.conf.update(broker_transport_options={}, result_expires=None)
    celery.conf.beat_schedule = {"odd one": {"task": "shop.note", "schedule": 60, "relative": True}}
    (app := adopt(celery)).schedules.clear()  # as without a result backend
    with pytest.raises(UsageError, match="odd one"), Sandbox(app):
        pass


# django-celery-beat, which cannot be installed beside the newest cron-descriptor. Its rows have these attributes.


def periodic(name, times, **columns):
    unset = "solar clocked start_time expires expire_seconds last_run_at queue exchange routing_key priority args kwargs headers"
    usual = {"task": "shop.note", "enabled": True, "one_off": False, "total_run_count": 0, "date_changed": None}
    return SimpleNamespace(**dict.fromkeys(unset.split()) | usual | columns, name=name, schedule=times)


def test_periodic_tasks_are_imported_once_with_their_times(celery, monkeypatch):
    celery.conf.beat_schedule = {name: {"task": "shop.note", "schedule": 10**6} for name in ("copy", "copy-off")}
    with Sandbox(adopt(celery)) as box:
        now, hour = box.now, timedelta(hours=1)
        rows = [
            periodic(
                "rhythm",
                schedule(4 * hour, nowfun=datetime.now),
                last_run_at=now - 3 * hour,
                args='["rhythm"]',
                expires=now + 9 * hour,
            ),
            periodic(
                "clocked", SimpleNamespace(clocked_time=now + 2 * hour), clocked=True, kwargs='{"first": "clocked"}'
            ),
            periodic("once", crontab(), one_off=True, start_time=now + 3 * hour, args='["once"]', headers='{"a": 1}'),
            periodic("off", crontab(), enabled=False),
            periodic("copy", crontab()),
            periodic("copy-off", crontab(), enabled=False),
            periodic("missed", SimpleNamespace(clocked_time=now - hour), clocked=True),
            periodic("broken", crontab(), args="["),
        ]
        monkeypatch.setattr(periodic_tasks, "read", lambda app: list(periodic_tasks.convert(app, rows, now)))
        monkeypatch.setattr(common, "client", lambda _: nullcontext(box.client))

        def imported(*options):
            code, found = rota("import", "celery-beat", *options)
            assert code == 1
            return [row.get("done") or ("skipped" if "note" in row else "rejected") for row in found]

        others = ["skipped"] * 2 + ["rejected"] * 3
        assert imported("--dry-run") == ["would be imported"] * 3 + others
        assert imported() == ["imported"] * 3 + others
        rows[0].last_run_at = now
        assert imported() == ["there already"] * 3 + others
        rows[0].args, rows[2].enabled = "[]", False
        assert imported()[:3] == ["rejected", "there already", "rejected"]
        box.advance("90m")
        assert len(celery.calls) == 1
        box.advance("2d")
    assert [first for first, *_ in celery.calls] == ["rhythm", "clocked", "once", "rhythm"]
    assert {"a": 1, "periodic_task_name": "once"}.items() <= celery.calls[2][2].headers.items()


@pytest.mark.parametrize(("deadline", "owed"), [(None, ["daily", "late", "never"]), (60, ["late", "never"])])
def test_the_first_import_runs_what_beat_would_send_at_once(celery, monkeypatch, deadline, owed):
    celery.conf.beat_cron_starting_deadline, hour = deadline, timedelta(hours=1)
    with Sandbox(adopt(celery)) as box:
        now = box.now
        before = (now - 2 * hour).astimezone(celery.timezone)
        rows = [
            periodic("late", schedule(hour), last_run_at=now - 1.1 * hour),
            periodic("never", schedule(hour), start_time=now - hour / 6),
            periodic("daily", crontab(before.minute, before.hour), last_run_at=now - 26 * hour),
            periodic("in-time", schedule(hour), last_run_at=now - hour / 2),
        ]
        for row in rows:
            row.args = json.dumps([row.name])
        monkeypatch.setattr(periodic_tasks, "read", lambda app: list(periodic_tasks.convert(app, rows, now)))
        monkeypatch.setattr(common, "client", lambda _: nullcontext(box.client))
        for expected in (owed, []):
            assert sorted(row["name"] for row in rota("import", "celery-beat")[1] if "owed" in row) == expected
        box.run_due()
    assert sorted(first for first, *_ in celery.calls) == owed


def test_the_import_names_an_entry_of_the_code_that_rota_would_refuse(celery):
    celery.conf.beat_schedule = {"odd": {"task": "shop.note", "schedule": 60, "apply_offset": True}}
    (found,) = periodic_tasks.convert(celery, [periodic("odd", crontab())], datetime.now(UTC))
    assert "apply_offset" in found.error


def test_projects_without_a_name_differ_and_no_name_looks_like_an_option():
    apps = [Celery(set_as_current=False, task_default_queue=queue) for queue in ("x", "y")]
    assert [app_name(each) for each in apps] == ["x", "y"]
    assert name_of("報告").startswith("x-")


# rota doctor


def troubles(checks):
    """Other tests of this process may have set up Django, imported Sentry, or connected receivers."""
    return {
        (row["name"], row["state"]) for row in checks if row["state"] != "ok" and row["name"] not in {"django", "beat"}
    }


def test_doctor_says_nothing_of_what_celery_itself_does(celery):
    celery.conf.update(
        worker_pool="gevent", worker_send_task_events=True, worker_state_db="state", result_backend="rpc://"
    )
    celery.task(name="own", shared=False, acks_late=True, time_limit=5, Request="my:Request")(troubles)
    celery.steps["worker"].add(type("Mine", (bootsteps.Step,), {"__module__": __name__}))
    code, checks = rota("doctor")
    assert (code, troubles(checks)) == (0, set())


def test_doctor_names_the_cleanup_schedule_as_apply_will(celery):
    celery.conf.beat_schedule = {beat.CLEANUP: {"task": beat.CLEANUP, "schedule": 5}}
    (row,) = (row for row in rota("doctor")[1] if row["name"] == "schedule celery.backend_cleanup")
    assert f"as {celery.main}-backend-cleanup'" in str(row)


def test_doctor_warns_of_an_entry_whose_task_is_unknown_or_lacks_an_argument(celery):
    @celery.task(name="shop.pair", shared=False, bind=True)
    def pair(self, x, y): ...

    class WithSession(celery.Task):
        def __call__(self, *args):
            return super().__call__(*args, session="open")

    @celery.task(name="shop.query", shared=False, base=WithSession)
    def query(x, session): ...

    calls = {"filled": ("query", [1]), "fits": ("pair", [1, 2]), "short": ("pair", [1]), "unknown": ("nose", [])}
    celery.conf.beat_schedule = {
        name: {"task": f"shop.{task}", "schedule": 5, "args": args} for name, (task, args) in calls.items()
    }
    code, checks = rota("doctor")
    assert (code, troubles(checks)) == (0, {("schedule short", "warning"), ("schedule unknown", "warning")})


@pytest.mark.skipif(VERSION < (5, 7), reason="older versions of Celery may fail on such a task themselves")
def test_doctor_checks_a_task_whose_annotation_only_type_checkers_know(celery):
    @celery.task(name="shop.typed", shared=False)
    def typed(x: OnlyForTypeCheckers): ...  # noqa: F821

    celery.conf.beat_schedule = {"short": {"task": "shop.typed", "schedule": 5}}
    code, checks = rota("doctor")
    assert (code, troubles(checks)) == (0, {("schedule short", "warning")})


@pytest.mark.filterwarnings("ignore::celery.exceptions.CDeprecationWarning")
def test_doctor_lists_all_differences_of_an_app_that_rota_refuses(celery):
    settings = {
        "broker_transport": None,
        "broker_transport_options": {"password": "secret"},
        "task_compression": "zlib",
    }
    options = {"priority": 1, "rate_limit": "1/s", "serializer": "pickle", "compression": "zlib"}
    celery.conf.update(settings, broker_url="redis+socket:///secret", task_queues=[Queue("celery"), Broadcast("all")])
    celery.conf.beat_schedule = {name: {"task": "shop.note", "schedule": 5, "relative": True} for name in "ab"}
    celery.task(name="shop-note", shared=False, **options)(troubles)
    code, checks = rota("doctor")
    warnings = {(name, "warning") for name in (*settings, *options, "queue all", "schedule")}
    assert (code, troubles(checks)) == (1, warnings | {("names", "failed"), ("broker_url", "failed")})
    assert [row["name"] for row in checks].count("schedule") == 2
    assert "secret" not in str(checks)


def test_doctor_says_that_a_rota_limit_replaces_the_rate_limit(celery):
    celery.task(name="shop.shared", shared=False, rate_limit="1/s")(troubles)
    celery.task(name="shop.both", shared=False, rate_limit="1/s", rota_limit=Limit("bank", running=1))(troubles)
    both, shared = (str(row) for row in rota("doctor")[1] if row["name"] == "rate_limit")
    assert re.search("Rota ignores it.*: shop.both'", both)
    assert re.search("applies to all workers together.*: shop.shared'", shared)


def test_apply_says_that_a_hidden_part_of_the_arguments_has_changed(celery):
    celery.conf.beat_schedule = {"often": {"task": "shop.note", "schedule": 60, "options": {"expires": 2}}}
    with Sandbox(app := adopt(celery)) as box:
        box.client.apply(app)
        celery.conf.beat_schedule["often"]["options"]["expires"] = 4
        beat.declare(app := App(app.name), celery)
        (change,) = (each for each in box.client.apply(app) if each.name == "often")
    _, args, ticks = _lines(change)
    assert args == "    args: {} (changed in a part that only --json shows)"
    assert ticks.startswith("    next ticks: ")


@pytest.mark.parametrize("entry", ["add every 30 s", "shop.note"])
def test_the_error_for_the_name_of_a_beat_entry_gives_that_of_its_schedule(celery, entry):
    celery.conf.beat_schedule = {entry: {"task": "shop.note", "schedule": 30}}
    with Sandbox(app := adopt(celery)) as box:
        box.client.apply(app)
        with pytest.raises(NotFound, match=f"use '{name_of(entry)}'"):
            box.client.trigger(entry)


def test_explain_counts_all_runs_of_a_schedule_and_offers_celerys_worker(celery):
    celery.conf.beat_schedule = {"often": {"task": "shop.note", "schedule": 60}}
    with Sandbox(app := adopt(celery)) as box:
        box.client.apply(app)
        for _ in range(7):
            box.now += timedelta(seconds=60)
            box._duties.claim()
        view = box.client.get("often")
        reasons = explain(view, replace(box.client.status(), degraded=["no_worker"]), "often")
    assert reasons[0].remedy.startswith("celery -A PROJECT worker")
    assert [each.text for each in reasons if each.code == "more_runs"] == ["The job has 7 live runs in all."]
