"""Jobs that wait for jobs, on the command line."""

import json
from contextlib import nullcontext

import pytest
from rota import App, Context, NoRetry
from rota.cli import common
from rota.cli.main import app as commands
from rota.sched.model import needs
from rota.testing import Sandbox
from typer.testing import CliRunner

app = App("shop")


@app.handler
def part(n: int) -> int:
    if n < 0:
        raise NoRetry("too small")
    return 2 * n


@app.handler
def report(title: str = "") -> None: ...


@app.handler
def anything(**values) -> None: ...


@app.handler
def fails() -> None:
    raise KeyError


@app.handler
def cancels_itself(ctx: Context) -> str:
    return rota("cancel", ctx.job_id)


@pytest.fixture
def box(monkeypatch):
    with Sandbox(app) as box:
        monkeypatch.setattr(common, "client", lambda _: nullcontext(box.client))
        yield box


def rota(*words, data=None, code=0):
    done = CliRunner().invoke(commands, words, input=data, env={"ROTA_DEBUG": ""})
    assert done.exit_code == code, done.output
    return done.output if code else done.stdout


def batch(*numbers, options=()):
    data = "\n".join(["n", *map(str, numbers)])
    return rota("submit", "report", "--needs-file", "-", "--needs-handler", "part", *options, data=data).strip()


def ran(box):
    return [run.handler for run in box.run_due()]


def test_a_job_runs_after_stored_jobs_and_the_rows_of_a_file(box):
    first = rota("submit", "part", "--args", '{"n": 1}', "--in", "1h").strip()
    rota("submit", "part", "--args", '{"n": 2}', "--key", "second")
    job = batch(3, 3, options=["--needs", first, "--needs", "second"])
    assert ran(box) == ["part"] * 3
    assert "waits for 1 of 4 jobs (1 scheduled, 3 succeeded)" in rota("show", job)
    box.advance("1h")
    assert box.client.get(job).state == "succeeded"
    assert [json.loads(line)["result"] for line in rota("members", job, "--json").splitlines()] == [2, 4, 6, 6]
    assert rota("members", job).splitlines()[0].split() == [first, "succeeded", "2"]
    assert rota("members", job, "--state", "dead") == "no dead members\n"


def test_a_second_submit_with_the_key_stores_no_members(box):
    assert batch(1, 2, options=["--key", "k"]) == batch(1, 2, options=["--key", "k"])
    other = ["submit", "report", "--needs-file", "-", "--key", "k"]
    assert "key 'k'" in rota(*other, data='{"handler": "part", "n": 3}', code=1)
    assert ran(box) == ["part", "part", "report"]


def test_regardless_runs_the_job_after_a_death(box):
    job = batch(-1, options=["--regardless"])
    assert ran(box) == ["part", "report"]
    assert "too small" in rota("members", job, "--state", "dead")


FROM_FILE = ["report", "--needs-file", "-"]


@pytest.mark.parametrize(
    ("words", "data", "code", "message"),
    [
        (["report", "--needs", "nothing"], "", 1, "there is no job 'nothing'"),
        ([*FROM_FILE, "--needs", "nothing"], "handler,n\npart,1", 1, "there is no job 'nothing'"),
        (FROM_FILE, "handler,n\npart,1\npart,x", 2, "row 3"),
        (FROM_FILE, "handler,n,every\npart,1,1h", 2, "row 2: part has a schedule"),
        (FROM_FILE, "handler,n,key\npart,1,k\npart,2,k", 1, "key 'k'"),
        (FROM_FILE, "handler,n\n" + "part,1\n" * 4, 2, "more than 3 members"),
        (FROM_FILE, "n\n1", 2, "give --needs-handler"),
        (FROM_FILE, "", 2, "has no jobs"),
        ([*FROM_FILE, "--every", "1h"], "handler,n\npart,1", 2, "jobs that run once"),
        ([*FROM_FILE, "--dry-run"], "handler,n\npart,1", 2, "--dry-run works only with --file"),
        (["report", "--regardless"], "", 2, "give --needs"),
        (["report", "--needs-handler", "part"], "", 2, "give --needs-file"),
        (["part", "--file", "-", "--needs", "k"], "n\n1", 2, "--needs is for a single job"),
        (["part", "--file", "-"], "n,needs\n1,k", 2, "--needs-file"),
        (["anything", "--file", "-"], '{"needs": ["k"]}', 2, "args.needs"),
        (["anything", "--file", "-"], '{"job.regardless": true}', 2, "args.regardless"),
    ],
)
def test_a_refused_submit_stores_nothing(box, monkeypatch, words, data, code, message):
    monkeypatch.setattr(needs, "MOST_MEMBERS", 3)
    assert message in rota("submit", *words, data=data, code=code)
    assert (list(box.client.jobs()), ran(box)) == ([], [])


def test_a_waiting_job_has_no_time_of_its_next_run(box):
    job = batch(1)
    for words in (["jobs"], ["update", job, "--args", '{"title": "a"}'], ["update", job, "--args", '{"title": "a"}']):
        text = rota(*words)
        assert ("waits for other jobs" in text, "9999-12-" in text) == (True, False), text
    rota("pause", job)
    text = rota("show", job)
    assert ("waits for 1 of 1 job" in text, "9999-12-" in text) == (True, False), text


def test_cancel_takes_shared_members_only_on_request(box):
    assert "job ended, 1 member cancelled: " in rota("cancel", batch(1))
    assert "member" not in rota(
        "cancel", rota("submit", "report", "--needs", box.client.submit(part.call(1)).id).strip()
    )
    job = batch(2, 3)
    assert "3 jobs cancelled (dry run" in rota("cancel", job, "--members", "--dry-run")
    assert "3 jobs cancelled" in rota("cancel", job, "--members")
    assert "name that job" in rota("cancel", "--all", "--members", code=2)
    assert ran(box) == ["part"]


@pytest.mark.parametrize(("verb", "outcome"), [("redrive", "succeeded"), ("discard", "cancelled")])
def test_members_of_selects_the_dead_members_of_one_job_and_no_others(box, verb, outcome):
    other, healthy = box.client.submit(part.call(-9)), batch(1)
    job = batch(-1, -2, 3)
    box.run_due()
    assert rota(verb, "--members-of", healthy).startswith("no runs")
    assert "there is no job" in rota(verb, "--members-of", "nothing", code=1)
    for more in (["--all"], ["--queue", "shop"], ["--max-redrives", "0"], [other.id]):
        assert "leave out" in rota(verb, "--members-of", healthy, *more, code=2)
    assert rota(verb, "--members-of", job, "--dry-run").count("would be") == 2

    remedy = box.client.explain(job)[0].remedy.split()[1:]
    words = [*remedy, "--args", '{"n": 1}'] if verb == "redrive" else [verb, *remedy[1:]]
    assert len(rota(*words).splitlines()) == 2
    box.run_due()
    assert box.client.get(job).state == outcome
    assert [run["job_id"] for run in box.client.dead()] == [other.id]


def test_a_pause_says_what_happens_to_the_members(box):
    job = rota("submit", "report", "--needs", batch(1, 2)).strip()
    assert f"its members go on, unless they are paused themselves: `rota pause {job} --members`" in rota("pause", job)
    assert "3 members paused" in rota("pause", job, "--members")
    assert ran(box) == []
    assert len(rota("members", job, "--deep", "--state", "paused").splitlines()) == 3
    assert "resumed; 3 members resumed" in rota("resume", job)
    rota("pause", next(iter(box.client.members(job))).job_id)
    assert f"3 members stay paused: `rota resume {job} --members`" in rota("resume", job)
    assert "jobs that you name" in rota("resume", "--queue", "shop", "--members", code=2)
    rota("resume", job, "--members")
    assert ran(box) == ["part", "part", "report", "report"]


def test_the_cancel_of_a_running_attempt_succeeds(box):
    job = box.client.submit(cancels_itself.call())
    box.run_due()
    assert "1 still running (--running stops them), and no further attempt begins" in box.client.wait(job)
    assert "nothing to cancel" in rota("cancel", job.id, code=1)


def test_a_command_names_the_pause_that_it_does_not_end(box):
    job = rota("submit", "report", "--needs", batch(1)).strip()
    rota("pause", "--queue", "shop")
    said = rota("resume", job)
    assert ("--members" in said, said.count("`rota resume --queue shop`")) == (False, 1)
    later = rota("submit", "report", "--in", "1h").strip()
    assert "it waits for `rota resume --queue shop`" in rota("resume", later)
    rota("resume", "--queue", "shop")
    rota("pause", later)
    assert "it is paused" in rota("retry", later, code=1)
    assert f"it waits for `rota resume {later}`" in rota("update", later, "--in", "0s")


def test_a_retry_does_not_name_a_pause_that_spares_its_run(box):
    rota("submit", "fails", "--every", "1d", "--name", "daily")
    rota("pause", "daily")
    box.advance("1s")
    rota("trigger", "daily")
    ran(box)
    assert rota("retry", "daily") == "daily: 1 run is due now\n"


def test_a_signal_names_the_pause_that_holds_its_job_up(box):
    job = rota("submit", "report").strip()
    assert "resume" not in rota("signal", job, "go", "null")
    rota("pause", job)
    assert f"it waits for `rota resume {job}`" in rota("signal", job, "go", "null")
