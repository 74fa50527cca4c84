"""`explain` names every cause of a wait and knows each skipped tick. The sandbox provides the store and the clock."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from rota import App, Context, Limit, Retry, RetryAfter, Submission, cron, every
from rota.cli import common
from rota.cli.main import app as commands
from rota.sched.base.durations import shifted
from rota.sched.base.errors import NotFound, RunFailed, TimedOut
from rota.sched.base.ids import short
from rota.sched.client.explain import explain
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.testing import Sandbox
from typer.testing import CliRunner

app = App("pay")


@app.handler(limit=Limit("bank", running=1))
def transfer() -> None: ...


@app.handler
def report() -> None: ...


@app.handler
def fails_once(ctx: Context) -> None:
    if ctx.attempt == 1:
        raise RetryAfter("1h")


@pytest.fixture
def box():
    with Sandbox(app, datetime(2030, 1, 1, tzinfo=UTC)) as box:
        yield box


def change_limit(box, change):
    box.client.run(box.client.store.limits(change))


@pytest.fixture
def held(box):
    """The id of a job that a paused limit holds."""
    change_limit(box, PauseLimit("bank", None, "ops"))
    job = box.client.submit(transfer.call()).id
    box.run_due()
    return job


def test_a_late_run_that_had_to_start_again_says_so(box):
    job = box.client.submit(fails_once.call())
    box.advance("2h")
    assert "had to start again" in box.client.explain(job)[0].text


@pytest.mark.parametrize("missing", ["claimed_at", "begun_at"])
def test_a_success_without_one_of_its_times_is_explained(box, missing):
    job = box.client.submit(report.call()).id
    box.run_due()
    view = box.client.get(job)
    view.history[0].update({"due_at": "2029-01-01T00:00:00Z", missing: None})
    assert [each.code for each in explain(view, box.client.status(), job)] == ["succeeded"]


def test_a_job_names_the_cause_of_the_innermost_member_of_its_batch(box, held):
    outer = box.client.submit(report.call(), needs=[Submission(report.call(), needs=[held])])
    assert any(each.text.startswith(f"It needs job {short(held)}") for each in box.client.explain(outer))


def test_every_cause_of_a_held_run_is_named_and_pauses_come_first(box, held):
    box.client.pause_queue("pay")
    status = replace(box.client.status(), degraded=["no_scheduler", "no_worker"])
    assert [reason.remedy for reason in explain(box.client.get(held), status, held)] == [
        "rota resume --queue pay",
        "rota limits resume bank",
        "rota scheduler",
        "rota worker MODULE:app --queue pay",
    ]


def test_a_limit_is_not_blamed_for_the_backoff_before_a_retry(box, held):
    job = box.client.submit(fails_once.call(), queue="other").id
    box.advance("1m")
    change_limit(box, SetLimit("queue:other", running=1))
    change_limit(box, PauseLimit("queue:other", 86_400, ""))
    box.advance("2h")
    (first,), (retried,) = box.client.explain(held), box.client.explain(job)
    assert [(each.code, "since 2030-01-01 00:00" in each.text) for each in (first, retried)] == [
        ("held", True),
        ("held", False),
    ]


def test_a_rate_has_the_remedy_of_a_rate(box):
    change_limit(box, SetLimit("bank", rate="1/h"))
    jobs = box.client.submit_many([transfer.call()] * 2)
    box.run_due()
    remedies = {box.client.explain(job.id)[0].remedy for job in jobs}
    assert remedies == {"", "rota limits set bank --rate N/s"}


def test_both_pauses_of_a_job_are_named(box):
    box.client.submit(report.call(), every("1h"), name="hourly")
    box.client.pause("hourly")
    box.client.pause_queue("pay")
    remedies = [each.remedy for each in box.client.explain("hourly") if each.code == "paused"]
    assert remedies == ["rota resume hourly", "rota resume --queue pay"]


def test_no_scheduler_is_blamed_for_a_limit_or_a_pause(box, held):
    box.client.pause_queue("pay")
    plain = box.client.submit(report.call()).id
    box.advance("1h")
    change_limit(box, PauseLimit("bank", 0, ""))
    box.client.resume_queue("pay")
    box.run_due()
    (limited,), (paused,) = box.client.explain(held), box.client.explain(plain)
    assert (limited.code, paused.code) == ("ran_late", "ran_late")
    assert "limit bank" in limited.text
    assert "scheduler" not in limited.text + paused.text


@pytest.mark.usefixtures("held")
def test_no_trigger_is_offered_where_overlap_refuses_it(box):
    box.client.submit(transfer.call(), every("1h", overlap="skip"), name="hourly")
    box.advance("90m")
    reasons = box.client.explain("hourly")
    assert [(each.code, each.remedy) for each in reasons] == [("held", "rota limits resume bank"), ("not_due", "")]
    assert "also ends the pauses of its limit keys" in reasons[0].text


def test_a_run_that_an_old_worker_has_deferred_needs_newer_code(box, held):
    view = box.client.get(held)
    entry = {"type": "UnknownArgument", "message": "no argument 'iban'", "interruption": True}
    view.runs[0] |= {"errors": [entry], "unknown_since": view.runs[0]["due_at"]}
    assert [each.code for each in explain(view, box.client.status(), held)] == ["held", "unknown_argument"]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("when", [cron("0 2 * * *"), every("1d", start="2030-01-01T02:00:00Z")], ids=["cron", "every"])
@pytest.mark.parametrize("edited", [False, True])
def test_each_tick_of_a_skipped_series_is_known(box, when, edited):
    client = box.client
    client.submit(report.call(), when, name="nightly")
    client.pause("nightly", by="ops")
    box.advance("5d")
    assert client.explain("nightly@2030-01-03T02:00:00Z")[0].code == "paused"
    with pytest.raises(TimedOut, match="ops paused it"):
        client.wait("nightly@2030-01-03T02:00:00Z", timeout=0)
    if edited:
        client.update("nightly", cron("0 3 * * *"))
    client.resume("nightly")
    box.run_due()
    for day in range(1, 5):
        tick = f"nightly@2030-01-0{day}T02:00:00Z"
        reason, *backfill = client.explain(tick)
        assert [each.remedy[:22] for each in backfill] == ["rota backfill nightly "]
        assert (reason.code, f"run of 2030-01-0{day} 02:00" in reason.text) == ("skipped", True)
        assert reason.remedy == ("" if edited else "rota update nightly --misfire run_all")
        with pytest.raises(RunFailed, match="its outcome is skipped"):
            client.wait(tick, timeout=0)
    with pytest.raises(NotFound, match="has no run at"):
        client.explain("nightly@2030-01-02T03:00:00Z")
    client.backfill("nightly", "2030-01-01T02:00:00Z", "2030-01-04T02:00:00Z")
    box.run_due()
    for day in range(1, 5):
        client.wait(f"nightly@2030-01-0{day}T02:00:00Z", timeout=0)


def test_a_used_key_is_named_only_if_nothing_else_keeps_the_job_from_running(box):
    def codes(key):
        return [reason.code for reason in box.client.explain(key)]

    change_limit(box, PauseLimit("bank", None, "ops"))
    box.client.submit(report.call(), key="done")
    box.client.submit(transfer.call(), key="held")
    box.client.submit(fails_once.call(), key="retrying")
    box.client.submit(fails_once.call(), key="dead", retry={"attempts": 1})
    box.client.submit(report.call(), key="waiter", needs=["dead"])
    box.run_due()
    assert codes("done") == ["succeeded", "key_used"]
    assert box.client.explain("done")[1].text.startswith("This matters only if you have submitted done more than once")
    assert [codes(key) for key in ("held", "retrying", "dead")] == [["held"], ["retrying"], ["dead"]]
    assert codes("waiter") == ["dead_member"]


def test_explain_says_that_a_discarded_run_cannot_run_again(box):
    job = box.client.submit(fails_once.call(), retry={"attempts": 1})
    box.run_due()
    box.client.discard(job)
    (reason,) = box.client.explain(job)
    assert reason.text.endswith("A discarded run cannot be redriven. No other run is planned.")


@app.handler
def naps(ctx: Context) -> None:
    ctx.wait_for("go")


@pytest.mark.tier("rest")
@pytest.mark.parametrize("what", ["job", "schedule", "queue", "nothing", "schedule before the trigger"])
def test_a_woken_run_is_not_promised_to_go_on_during_a_pause(box, what):
    client = box.client
    job = client.submit(naps.call(), *[every("1d")] * ("schedule" in what)).id
    if what == "schedule before the trigger":
        client.pause(job)
        box.advance("1m")
    if "schedule" in what:
        client.trigger(job)
    box.advance("1m")
    if what == "queue":
        client.pause_queue("pay")
    elif what != "nothing":
        client.pause(job)
    client.signal(f"{job}@{next(client.runs())['scheduled_for']}", "go")
    (woken,) = (each for each in client.explain(job) if each.code == "woken")
    assert ("after the resume" in woken.text) == (what in {"job", "schedule", "queue"})
    of_run = client.explain(f"{job}@{next(client.runs())['scheduled_for']}")
    assert woken in of_run
    assert [each.code for each in of_run].count("paused") == (what in {"job", "schedule", "queue"})


def test_a_published_run_in_a_paused_queue_without_a_worker_needs_a_worker(box, held):
    view = box.client.get(held)
    box.client.submit(report.call(), every("1d"), name="daily", queue="other")
    for queue, code in {"pay": "waits_for_worker", "other": "no_worker"}.items():
        box.client.pause_queue(queue)
        view.runs[0] |= {"state": "waiting", "ready_at": None, "queue": queue}
        assert [each.code for each in explain(view, box.client.status(), held)] == [code]


def test_a_problem_of_the_broker_comes_before_the_wait_that_it_causes(box):
    job = box.client.submit(report.call()).id
    status = replace(box.client.status(), degraded=["broker_refuses"])
    assert [each.code for each in explain(box.client.get(job), status, job)] == ["broker_refuses", "due"]


def test_a_stall_of_other_jobs_does_not_come_before_the_missing_worker_of_a_published_run(box, held):
    view, status = box.client.get(held), box.client.status()
    view.runs[0] |= {"state": "waiting", "ready_at": None}
    status = replace(status, degraded=["stalled"], queues=[queue | {"consumers": 0} for queue in status.queues])
    assert [each.code for each in explain(view, status, held)] == ["no_worker", "stalled"]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("state", ["waiting", "retrying"])
@pytest.mark.parametrize(
    ("waited", "ready", "reached", "lost"),
    [
        (5, 0, None, False),
        (15, 0, None, True),
        (15, 0, 0, False),
        (125, 0, 0, True),
        (999, 9, 110, False),
        (999, 9, 130, True),
    ],
)
def test_a_message_is_lost_if_no_backlog_or_busy_worker_explains_the_wait(
    box, held, state, waited, ready, reached, lost
):
    view, status = box.client.get(held), box.client.status()
    queued = shifted(status.now, -waited)
    view.runs[0] |= {"state": state, "ready_at": None, "claimed_at": shifted(queued, -3600), "dispatched_at": queued}
    if state == "retrying":
        view.runs[0] |= {"dispatched_at": None, "retry_at": queued, "errors": [{"type": "OSError", "message": "no"}]}
    running = {"running": 0} if reached is None else {"running": 1, "reached_at": shifted(queued, reached)}
    queues = [queue | {"ready": ready, "consumers": 1, "reached_at": None, **running} for queue in status.queues]
    first, *_ = explain(view, replace(status, queues=queues), held)
    assert first.code == ("message_lost" if lost else "retrying" if state == "retrying" else "waits_for_worker")


def test_a_worker_with_several_consumers_counts_once(box):
    scheduler = next(each["id"] for each in box.client.status().members if each["kind"] == "scheduler")
    figures = {"queues": {"pay": {"ready": 7, "consumers": 3, "capped": False}}}
    box.client.run(box.client.store.beat(scheduler, figures))
    assert [each["consumers"] for each in box.client.status().queues if each["name"] == "pay"] == [1]


def test_a_remedy_for_a_declared_schedule_says_that_the_code_has_to_change_too():
    own = App("own")

    @own.handler
    def tick() -> None: ...

    own.schedule("hourly", tick.call(), every("1h"))
    with Sandbox(own, datetime(2030, 1, 1, tzinfo=UTC)) as box:
        box.client.apply(own)
        box.client.pause("hourly")
        box.advance("5h")
        box.client.resume("hourly")
        box.run_due()
        (skipped,) = (each for each in box.client.explain("hourly") if each.code == "skipped")
    assert ("--misfire run_all" in skipped.remedy, "its code" in skipped.text) == (True, True)


def test_no_attempt_is_promised_to_a_run_that_expires_first(box):
    job = box.client.submit(fails_once.call(), expires="10m").id
    box.run_due()
    (reason,) = box.client.explain(job)
    assert "It expires at 2030-01-01 00:10:00 UTC, before its next attempt" in reason.text
    box.client.pause(job)
    late = replace(box.client.status(), now="2030-01-01T00:11:00.000000Z")
    assert [each.code for each in explain(box.client.get(job), late, job)] == ["too_late"]


@pytest.mark.parametrize(
    ("row", "end"),
    [
        ({}, "a scheduler will take the run back."),
        ({"losses": 2}, "it will then be dead, unless this one was shutting down."),
        ({"expires_at": "2029-01-01T00:00:00Z"}, "no attempt may start after 2029-01-01 00:00:00 UTC."),
    ],
)
def test_a_run_whose_worker_is_gone_is_promised_no_further_attempt(box, row, end):
    job = box.client.submit(fails_once.call()).id
    box.run_due()
    view = box.client.get(job)
    view.runs[0].update({"state": "running", "owner": 999, **row})
    assert explain(view, box.client.status(), job)[0].text.endswith(end)


def test_commands_promise_no_attempt_to_a_run_that_is_too_late_or_dead(box, monkeypatch):
    def rota(*words):
        return CliRunner().invoke(commands, words, catch_exceptions=False).output

    monkeypatch.setattr(common, "client", lambda _: nullcontext(box.client))
    late = box.client.submit(fails_once.call(), expires="10m").id
    dead = box.client.submit(fails_once.call(), retry=Retry(attempts=1)).id
    box.run_due()
    box.now += timedelta(minutes=11)
    assert "A scheduler will mark it expired" in rota("retry", late)
    assert "only a redrive lets it take the signal" in rota("signal", dead, "go", "null")
    assert box.client.explain(dead)[0].text.endswith("RetryAfter: asked to wait 1h.")
