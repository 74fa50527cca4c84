"""However an attempt ends, a job with an order key has the outcome of one without, and the next job waits for its code."""

import re
from pathlib import Path

import pytest
from rota import Client

from tests.integration.conftest import fleet_on
from tests.integration.workers.ends_app import HANDLERS, async_process, calls_naps, follows, limited, saga
from tests.waiting import BOUND

WAYS = {
    "returns": "succeeded",
    "raises": "dead",
    "retries": "succeeded",
    "snoozes": "succeeded",
    "cancels": "cancelled",
    "works-after-its-commit": "succeeded",
    "leaves-a-call": "succeeded",
    "leaves-a-call-and-raises": "dead",
    "leaves-a-call-in-a-call": "succeeded",
    "leaves-tasks": "dead",
    "leaves-a-generator": "succeeded",
    "shields": "succeeded",
    "shields-a-gather": "succeeded",
    "waits-for-tasks": "succeeded",
    "commits-and-leaves-a-call": "succeeded",
    "waits-for-calls": "succeeded",
    "gathers": "succeeded",
    "gathers-and-raises": "dead",
    "starts-a-helper": "succeeded",
    "times-out": "dead",
    "commits-late": "dead",
}
ENDED = """
select outcome, reason, attempt, losses, errors from rota.history where job_id = %(id)s
union all select 'dead', reason, attempt, losses, errors from rota.dead where job_id = %(id)s
"""
HELD = "select count(*) from rota.run_progress where job_id = %s"


class Jobs:
    """Submits each job twice: plain, and with an order key and a next job."""

    def __init__(self, fleet, client, kind, notes):
        self.fleet, self.client, self.kind, self.notes, self.jobs = fleet, client, kind, notes, {}

    def submit(self, way, **options):
        call = HANDLERS[self.kind].call
        plain = self.client.submit(call(way, f"{way} plain"), **options)
        ordered = self.client.submit(call(way, way), order_key=way, release_on_dead=True, **options)
        self.client.submit(follows.call(f"after {way}"), order_key=way)
        self.jobs[way] = plain.id, ordered.id
        return self.jobs[way]

    def until_noted(self, *names):
        self.fleet.until(f"the notes {names}", lambda: {*names} <= {*self.notes.read_text().splitlines()})

    def outcome(self, job):
        ended = self.fleet.until("an outcome", lambda: self.fleet.db.execute(ENDED, {"id": job}).fetchone())
        *facts, errors = ended
        # A worker hands back a run that it has begun ahead of a free slot, so that note depends on the machine's speed.
        errors = [each for each in errors or () if each["type"] != "WorkerBusy"]
        stacks = [(each["type"], "ends_app.py" in each.get("traceback", "")) for each in errors]
        return [re.sub(r"\d{3,}", "", each) if isinstance(each, str) else each for each in facts], stacks

    def let_end(self, way):
        """Ends the code of a job once the plain job has its outcome, and the ordered one would have it, too."""
        plain, ordered = self.jobs[way]
        self.outcome(plain)
        if self.kind == "process":  # Rota kills it
            return
        self.fleet.until("the end to be held back", lambda: self.fleet.value(HELD, ordered))
        for name in (way, f"{way} plain"):
            self.notes.with_name(name).touch()

    def check(self, way, expected):
        plain, ordered = map(self.outcome, self.jobs[way])
        assert (ordered, ordered[0][0]) == (plain, expected), way
        self.until_noted(f"after {way}")
        notes = self.notes.read_text().splitlines()
        assert way not in notes[notes.index(f"after {way}") :]


@pytest.fixture(params=HANDLERS)
def jobs(request, store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        (notes := tmp_path / "notes").touch()
        fleet.env |= {"PYTHONPATH": str(Path(__file__).parents[3]), "NOTES": str(notes), "ROTA_DRAIN_TIMEOUT": "3"}
        fleet.env["ROTA_APP"] = "tests.integration.workers.ends_app:app"
        fleet.start("scheduler")
        yield Jobs(fleet, client, request.param, notes)


@pytest.mark.tier("long")
@pytest.mark.parametrize("by", ["itself", "a user", "a drain", "a kill"])
def test_the_outcome_is_that_of_a_plain_job_and_no_effect_follows_the_next_job(jobs, by):
    worker = jobs.fleet.start("worker", "--concurrency", "4" if jobs.kind == "process" else "16")
    if by == "itself":
        ways = WAYS
        for way in ways:
            jobs.submit(way, timeout=1 if way in {"times-out", "commits-late"} else None)
        jobs.let_end("times-out")
        jobs.let_end("commits-late")
    else:
        way = {"a user": "is-cancelled", "a drain": "is-drained", "a kill": "is-killed"}[by]
        ways, both = {way: "succeeded"}, jobs.submit(way)
        jobs.until_noted(way, f"{way} plain")
    if by == "a user":
        for job in both:
            jobs.client.cancel(job, running=True)
        if jobs.kind == "thread":  # it ignores the cancel, and returns
            jobs.notes.with_name(f"{way} plain").touch()
            jobs.notes.with_name(way).touch()
        else:
            jobs.let_end(way)
            ways[way] = "cancelled"
    elif by != "itself":
        other = jobs.fleet.start("worker")
        jobs.fleet.until("the second worker", lambda: "joined" in jobs.fleet.log_of(other))
        worker.terminate() if by == "a drain" else worker.kill()
        assert worker.wait() == (0 if by == "a drain" else -9)
    for way, outcome in ways.items():
        jobs.check(way, outcome)


@pytest.mark.parametrize("jobs", ["thread"], indirect=True)
def test_a_limit_waits_for_a_thread_that_was_left_after_the_commit(jobs):
    jobs.fleet.start("worker", "--concurrency", "4")
    jobs.client.submit(limited.call("commits-and-leaves-a-call", "first"))
    jobs.until_noted("first")
    jobs.client.wait(jobs.client.submit(limited.call("works-after-its-commit", "second")), timeout=BOUND)
    notes = jobs.notes.read_text().splitlines()
    assert "first" not in notes[notes.index("second") :]


@pytest.mark.tier("long")
@pytest.mark.parametrize("jobs", ["process"], indirect=True)
def test_an_isolated_process_keeps_its_loop_running_for_what_an_async_handler_has_left(jobs):
    jobs.fleet.start("worker", "--concurrency", "2")
    for way in ("leaves-a-generator", "shields", "shields-a-gather"):
        jobs.client.submit(async_process.call(way, way), order_key=way)
        jobs.client.submit(follows.call(f"after {way}"), order_key=way)
        jobs.until_noted(f"after {way}")
        notes = jobs.notes.read_text().splitlines()
        assert notes[: notes.index(f"after {way}")].count(way) == 51


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    "way",
    [
        "leaves-a-call-until-told",
        "leaves-a-call-and-a-bad-write",
        "leaves-a-step-and-sleeps",
    ],
)
def test_a_parent_learns_of_a_failure_only_when_the_threads_of_its_child_have_stopped(jobs, way):
    jobs.fleet.start("worker", "--concurrency", "2")
    jobs.client.submit(saga.call(jobs.kind, way))
    jobs.fleet.until("the end to be held back", lambda: jobs.fleet.value("select count(*) from rota.run_progress"))
    jobs.notes.with_name(way).touch()
    jobs.until_noted(f"after {way}")
    assert jobs.notes.read_text().splitlines()[-1] == f"after {way}"


@pytest.mark.parametrize("jobs", ["thread"], indirect=True)
def test_a_background_thread_does_not_keep_a_child_from_sleeping(jobs):
    jobs.fleet.start("worker")
    jobs.client.submit(calls_naps.call())
    jobs.until_noted("helper", "after naps")
    jobs.notes.with_name("helper").touch()
