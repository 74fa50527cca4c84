"""The command line with a real store."""

import json
import os
import re
import signal
import subprocess
from contextlib import closing

import psycopg
import pytest
from rota import Breaker, Client, Limit, every
from rota.cli.main import app
from rota.sched.base.ids import name_of_path
from rota.sched.model.dead import ALIVE
from rota.sched.model.job import Call
from rota.sched.model.limits import EnforceLimits, ReportOutcomes
from rota.sched.model.names import HandlerRow
from rota.sched.store import open_store
from typer.testing import CliRunner

from tests import forks
from tests.conftest import BOUND
from tests.integration.terminal import Terminal
from tests.waiting import until

pytestmark = pytest.mark.tier("core")

SCHEMA = {"type": "object", "properties": {"n": {"type": "integer"}}, "required": ["n"], "additionalProperties": False}


@pytest.fixture
def rota(store_url):
    store = open_store(store_url)
    connection = store.connection("test")
    connection.run(store.announce([HandlerRow("send", "app", "mail", SCHEMA)], ["mail"]))
    connection.close()
    return lambda *args: CliRunner().invoke(app, args, env={"ROTA_STORE": store_url, "ROTA_DEBUG": ""})


def test_a_change_by_the_start_of_an_id_needs_a_person(rota, store_url):
    job = rota("submit", "send", "--args", '{"n": 1}', "--in", "1h").stdout.strip()
    for words in (["cancel"], ["pause"], ["update", "--in", "0s"], ["cancel", "--job"], ["submit", "send", "--needs"]):
        done = rota(*words, job[:13])
        assert (done.exit_code, f"only the start of an id: {job}" in done.output) == (1, True), words
    assert rota("cancel", job[:13], "--dry-run").exit_code == rota("jobs", "--job", job[:13]).exit_code == 0
    for answer, code, state in ((b"\n", 1, "scheduled"), (b"y\n", 0, "cancelled")):
        with closing(Terminal(os.environ | {"ROTA_STORE": store_url}, "cancel", job[:13])) as terminal:
            until(lambda: b"[y/N]" in terminal.drawn, "the question")
            assert terminal.press(answer) == code
        assert json.loads(rota("show", job[:13], "--json").stdout)["state"] == state


def test_an_option_that_is_given_twice_applies_twice_or_is_refused(rota):
    for queue in ("mail", "sms"):
        rota("submit", "send", "--args", '{"n": 1}', "--in", "1h", "--queue", queue)
    assert rota("pause", "--queue", "mail", "--queue", "sms").exit_code == 0
    assert [json.loads(line)["queue_paused"] for line in rota("jobs", "--json").stdout.splitlines()] == [True] * 2
    for words in (
        ["cancel", "--queue", "mail", "--queue=sms"],
        ["submit", "send", "--in", "1h", "--in", "2h"],
        ["limits", "set", "queue:mail", "--rate", "1/s", "--rate", "2/s"],
        ["tail", "x", "--follow", "--no-follow"],
    ):
        done = rota(*words)
        assert (done.exit_code, "is given 2 times" in done.output) == (2, True), words
    assert len(rota("jobs", "--json", "--json").stdout.splitlines()) == 2


def test_a_reused_key_prints_the_same_id_and_rejects_a_different_request(rota):
    one, two = (rota("submit", "send", "--args", '{"n": 1}', "--key", "k") for _ in range(2))
    assert one.exit_code == 0
    assert one.output == two.output
    other = rota("submit", "send", "--args", '{"n": 2}', "--key", "k")
    assert (other.exit_code, one.output.strip() in other.output) == (1, True)


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (["sned"], 1, "known: send"),
        (["send", "--args", "{n"], 2, "not JSON"),
        (["send", "--args", "[1]"], 2, "JSON object"),
        (["send", "--args", '{"m": 1}'], 2, "send"),
        (["send", "--args", '{"n": 1}', "--cron", "x"], 2, "cron"),
        (["send", "--args", '{"n": 1}', "--at", "2026-12-01T09:00:00"], 2, "offset"),
        (["send", "--args", '{"n": 1}', "--in", "5m", "--every", "5m"], 2, "exclude"),
        (["send", "--args", '{"n": 1}', "--jitter", "5s"], 2, "--jitter"),
        (["send", "--args", '{"n": 1}', "--every", "5m", "--wait", "5s"], 2, "leave out --wait"),
        (["send", "--args", '{"n": 1}', "--key", "k", "--on-conflict", "x"], 2, "use refuse, keep, replace"),
        (["send", "--args", '{"n": 1}', "--on-conflict", "keep"], 2, "needs a job key"),
        (
            ["send", "--args", '{"n": 1}', "--key", "k", "--every", "5m", "--on-conflict", "keep"],
            2,
            "with a schedule: to create or update it",
        ),
    ],
)
def test_an_invalid_submit_fails_with_a_reason(rota, args, code, message):
    done = rota("submit", *args)
    assert done.exit_code == code
    assert message in done.output
    assert rota("jobs", "--json").output == ""


def test_a_submit_can_replace_the_job_that_has_its_key(rota):
    jobs = [
        rota("submit", "send", "--args", f'{{"n": {n}}}', "--key", "k", "--on-conflict", "replace").output.strip()
        for n in (1, 2)
    ]
    (job,) = map(json.loads, rota("jobs", "--json").output.splitlines())
    assert (job["id"], job["args"]) == (jobs[1], {"n": 2})


def test_cancel_reports_on_each_job_and_fails_if_one_does_not_exist(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--every", "1h", "--name", "hourly")
    done = rota("cancel", "hourly", "nothere", "--json")
    first, second = map(json.loads, done.output.splitlines())
    assert (done.exit_code, first["job"], "error" in second) == (1, True, True)


def test_resubmitting_the_key_of_a_cancelled_job_is_not_a_success(rota):
    """A caller that ignores the answer would wait for the job in vain."""
    submit = ("submit", "send", "--args", '{"n": 1}', "--key")
    schedule, once = (*submit, "hourly", "--every", "1h"), (*submit, "once", "--in", "1h")
    ids = [rota(*command).output.strip() for command in (schedule, once)]
    assert rota("cancel", *ids, "--reason", "wrong customer").exit_code == 0
    for command, id_ in zip((schedule, once), ids, strict=True):
        again = rota(*command)
        assert again.exit_code == 1
        assert all(word in again.stderr for word in (id_, "cancelled by", "wrong customer", "another job key"))
    assert rota("jobs", "--json").output == ""


def test_changes_pauses_and_triggers_of_a_schedule_are_shown(rota):
    submit = ("submit", "send", "--args", '{"n": 1}', "--name", "nightly")
    rota(*submit, "--cron", "0 2 * * *", "--tz", "Europe/Paris", "--exclude", "2026-12-25", "--grace", "5m")
    done = rota(
        "update", "nightly", "--tz", "Europe/Rome", "--grace", "none", "--args", '{"n": 2}', "--reason", "moved"
    )
    assert (done.exit_code, done.output[:20]) == (0, "nightly: version 2, ")
    assert rota("update", "--name", "nightly", "--tz", "Europe/Rome", "--version", "1").output.startswith(
        "nightly: nothing to change, version 2"
    )
    stale = rota("update", "nightly", "--misfire", "skip", "--version", "1")
    assert (stale.exit_code, "is at version 2, not 1" in stale.output, "tz" in stale.output) == (
        1,
        True,
        True,
    )
    assert rota("update", "nightly", "--args", '{"m": 1}').exit_code == 2
    assert rota("update", "nightly", "--arg", "m=1").exit_code == 2
    assert rota("update", "nightly", "--arg", "n=2").output.startswith("nightly: nothing to change")
    assert rota("update", "nightly").exit_code == 2
    refused = rota(*submit, "--cron", "0 3 * * *")
    assert (refused.exit_code, "rota update nightly" in refused.output) == (1, True)

    assert rota("pause", "nightly", "--reason", "too late").output == "nightly: paused\n"
    again = rota("pause", "nightly", "nothere")
    assert (again.exit_code, "was already paused by" in again.output) == (1, True)
    row = json.loads(rota("jobs", "--state", "paused", "--json").output)
    assert (row["paused_reason"], row["version"], "@" in row["paused_by"]) == ("too late", 2, True)
    assert "too late" in rota("jobs").output
    assert rota("trigger", "nightly").output.startswith("nightly: runs now, although it is paused, as ")
    assert rota("resume", "nightly").output == "nightly: resumed\n"
    assert rota("resume", "nightly").output == "nightly: was not paused\n"
    shown = rota("show", "nightly").output
    assert "0 2 * * * Europe/Rome, exclude 2026-12-25\n" in shown
    actions = [line.split(" by ")[0].strip() for line in shown.splitlines() if " by " in line]
    assert actions == ["changed", "paused", "triggered", "resumed"]
    assert 'tz from "Europe/Paris" to "Europe/Rome": moved' in shown


def test_jobs_are_found_by_an_argument_and_say_what_they_wait_for(rota):
    ids = [rota("submit", "send", "--args", f'{{"n": {n}}}', "--in", "1h").output.strip() for n in (1, 11)]
    assert json.loads(rota("jobs", "--arg", "n=1", "--json").output)["id"] == ids[0]
    assert rota("runs", "--history", "--arg", "n=1").output == "no runs\n"
    bad = rota("jobs", "--arg", "n")
    assert (bad.exit_code, "write NAME=VALUE" in bad.stderr) == (2, True)
    state, why, *_ = rota("show", ids[0]).output.splitlines()
    assert state.endswith(": scheduled")
    assert re.match(r"  Not due\. It runs at .* UTC, in .*\. -> rota update .* --in 0s", why)


def test_a_schedule_can_be_moved_to_another_queue(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--name", "daily", "--every", "1d", "--queue", "mial")
    assert rota("update", "daily", "--queue", "mail").output.startswith("daily: version 2, ")
    assert json.loads(rota("show", "daily", "--json").output)["job"]["queue"] == "mail"
    assert "queue 'mali' is unknown (known: mail)" in rota("update", "daily", "--queue", "mali").stderr


def test_each_number_of_a_retry_policy_can_be_changed_and_removed(rota):
    rota(
        "submit",
        "send",
        "--args",
        '{"n": 1}',
        "--name",
        "daily",
        "--every",
        "1d",
        "--attempts",
        "3",
        "--retry-for",
        "1h",
    )

    def retry(*options):
        assert rota("update", "daily", *options).exit_code == 0
        return json.loads(rota("show", "daily", "--json").output)["job"]["policy"]

    assert retry("--attempts", "5") == {"retry": {"attempts": 5, "retry_for": 3600.0}}
    assert retry("--retry-for", "none") == {"retry": {"attempts": 5}}
    assert retry("--attempts", "none") is None
    refused = rota("update", "daily", "--attempts", "many")
    assert (refused.exit_code, "--attempts is 'many'" in refused.stderr) == (2, True)


def test_queues_and_the_jobs_of_a_handler_can_be_paused_and_resumed(rota):
    ids = [rota("submit", "send", "--args", '{"n": 1}', "--in", "1h").output.strip() for _ in range(3)]
    done = rota("pause", "--handler", "send", "--json")
    assert {json.loads(line)["id"] for line in done.output.splitlines()} == set(ids)
    assert rota("resume", "--handler", "send").output.count(": resumed\n") == 3
    assert rota("resume", "--handler", "send").output == "handler send has no job to resume\n"
    assert rota("pause", "--queue", "mail", "--reason", "SMTP is down").output == "queue mail: paused\n"
    assert "paused by" in rota("status").output
    assert "its queue is paused" in rota("jobs").output
    assert "its queue is paused" in rota("show", ids[0]).output
    assert rota("jobs", "--state", "paused").output.count("its queue is paused") == 3
    assert (
        rota("jobs", "--state", "scheduled").output
        == "no jobs: those that a scheduler has claimed are in `rota runs`\n"
    )
    assert rota("resume", "--queue", "mail").exit_code == 0
    assert rota("pause", "--queue", "nothere").exit_code == 1
    assert rota("pause").exit_code == rota("pause", "x", "--queue", "mail").exit_code == 2


@pytest.fixture
def clash(rota, store_url):
    """Another app also has a handler `send`."""
    with Client.open(store_url) as client:
        client.run(client.store.announce([HandlerRow("send", "shop", "shop", SCHEMA)], ["shop"]))


def test_a_handler_name_that_two_apps_share_needs_the_apps_name(rota, clash):
    args = ("--args", '{"n": 1}')
    refused = rota("submit", "send", *args)
    assert (refused.exit_code, "app.send or shop.send" in refused.stderr) == (1, True)
    for full in ("app.send", "shop.send"):
        assert rota("submit", full, *args, "--in", "1h").exit_code == 0
    jobs = [json.loads(line) for line in rota("jobs", "--json").output.splitlines()]
    assert {(job["handler"], job["queue"]) for job in jobs} == {("send", "mail"), ("send", "shop")}
    for command in ("pause", "redrive", "discard"):
        refused = rota(command, "--handler", "send")
        assert (refused.exit_code, "app.send or shop.send" in refused.stderr) == (1, True)
    assert rota("pause", "--handler", "shop.send").output.count(": paused\n") == 1
    assert "no runs redriven" in rota("redrive", "--handler", "shop.send").output


@pytest.mark.parametrize("command", ["jobs", "runs", "runs --history", "dead", "dead --causes", "dead --json", "load"])
def test_an_empty_list_warns_of_an_unknown_handler_or_queue(rota, command):
    for option, name, known in (("--handler", "sned", "send"), ("--queue", "mial", "mail")):
        listed = rota(*command.split(), option, name)
        assert (listed.exit_code, f"{name!r} is unknown (known: {known})" in listed.stderr) == (0, True)
    assert not rota(*command.split(), "--handler", "app.send", "--queue", "mail").stderr


def test_an_empty_list_knows_a_queue_that_has_jobs_but_no_worker_yet(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--queue", "reports", "--in", "1h")
    assert not rota("dead", "--queue", "reports").stderr
    assert "'reprots' is unknown (known: reports" in rota("dead", "--queue", "reprots").stderr


@pytest.mark.parametrize("command", ["cancel", "redrive", "discard", "pause", "resume"])
def test_a_change_answers_celerys_name_of_a_queue_with_rotas(rota, store_url, command):
    with Client.open(store_url) as client:
        client.run(client.store.announce([HandlerRow("post", "app", "mail-out", SCHEMA)], ["mail-out"]))
    refused = rota(command, "--queue", "mail.out")
    assert (refused.exit_code > 0, "'mail-out'" in refused.stderr) == (True, True)


def test_a_list_takes_the_path_of_a_django_task_whose_handler_name_ends_in_a_hash(rota, store_url):
    name = name_of_path(path := "shop.tasks.zażółć")
    with Client.open(store_url) as client:
        client.run(client.store.announce([HandlerRow(name, "app", "mail", SCHEMA)], ["mail"]))
    rota("submit", name, "--args", '{"n": 1}', "--in", "1h")
    assert json.loads(rota("jobs", "--handler", path, "--json").output)["handler"] == name
    assert not rota("dead", "--handler", path).stderr


@pytest.mark.parametrize("command", ["redrive", "discard", "pause", "resume"])
def test_a_filter_with_an_unknown_name_is_rejected_with_the_known_ones(rota, command):
    handler = rota(command, "--handler", "sned")
    assert (handler.exit_code, "handler 'sned' is unknown (known: send)" in handler.stderr) == (1, True)
    queue = rota(command, "--queue", "mial")
    assert (queue.exit_code, "queue 'mial' is unknown (known: mail)" in queue.stderr) == (1, True)


def test_jobs_of_a_handler_that_no_worker_has_announced_can_be_paused(rota, store_url):
    with Client.open(store_url) as client:
        client.submit(Call("later", {}, "mail"), every("1h"))
    assert rota("pause", "--handler", "later").output.endswith(": paused\n")
    assert rota("pause", "--handler", "later").output == "handler later has no job to pause\n"


def test_a_submit_to_an_unknown_queue_prints_a_warning(rota):
    done = rota("submit", "send", "--args", '{"n": 1}', "--queue", "mial")
    assert (done.exit_code, "queue 'mial' is unknown (known: mail)" in done.stderr) == (0, True)
    assert rota("submit", "send", "--args", '{"n": 1}', "--queue", "mail").stderr == ""


def test_a_named_schedule_is_listed_and_shown(rota):
    submit = [
        "submit",
        "send",
        "--args",
        '{"n": 1}',
        "--cron",
        "0 2 * * *",
        "--tz",
        "Europe/Paris",
        "--name",
        "nightly",
    ]
    job_id = rota(*submit).output.strip()
    shown = json.loads(rota("show", "nightly", "--json").output)
    assert (shown["id"], shown["state"]) == (job_id, "scheduled")
    assert job_id[:18] in rota("jobs").output
    assert rota("show", f"{job_id}@2020-01-01T00:00:00Z").exit_code == 1


HOSTILE = "\x1b]0;pwned\x07\x1b[2J\x9b2J\x7f\u202e[red]x[/red]"
RAW = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def test_text_of_other_users_cannot_control_the_terminal(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--every", "1h", "--name", "hourly")
    for change in (["pause", "--queue", "mail"], ["pause", "hourly"], ["update", "hourly", "--every", "2h"]):
        assert rota(*change, "--reason", HOSTILE).exit_code == 0
    results = [rota(*words) for words in (["status"], ["jobs"], ["show", "hourly"], ["doctor"])]
    rota("cancel", "hourly", "--reason", HOSTILE)
    results.append(rota("runs", "--history"))
    for each in results:
        assert "[red]x[/red]" in each.output
        assert not RAW.search(each.output)


def test_json_preserves_text_of_other_users_without_raw_control_characters(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--every", "1h", "--name", "hourly")
    rota("pause", "hourly", "--reason", HOSTILE)
    output = rota("jobs", "--json").output
    assert json.loads(output)["paused_reason"] == HOSTILE
    assert not RAW.search(output)


def test_a_cancel_by_filters_ends_schedules_only_on_request(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--every", "1h", "--name", "hourly")
    rota("submit", "send", "--args", '{"n": 2}', "--every", "1h", "--name", "other")
    rota("submit", "send", "--args", '{"n": 1}')
    for more, jobs in ((["--all", "--dry-run"], "1 job "), (["--all", "--schedules", "--dry-run"], "3 jobs")):
        assert rota("cancel", *more).output.startswith(jobs)
    for more in ([], ["--schedules"]):
        assert "hourly" in rota("jobs").output
        assert rota("cancel", "--handler", "send", "--arg", "n=1", *more).output.startswith("1 job ")
    assert ["hourly" in (left := rota("jobs").output), "other" in left] == [False, True]


def test_a_schedule_with_max_runs_shows_how_many_are_left(rota):
    submit = ["submit", "send", "--args", '{"n": 1}', "--every", "1h", "--overlap", "wait"]
    job_id = rota(*submit, "--max-runs", "2").output.strip()
    job = json.loads(rota("show", job_id, "--json").output)["job"]
    assert (job["runs_left"], job["schedule"]) == (2, {"every": 3600.0, "overlap": "wait", "max_runs": 2})
    assert "ends after 2 more runs" in rota("show", job_id).output
    assert "max_runs is 0" in rota(*submit, "--max-runs", "0").stderr
    assert json.loads(rota("load", "--json").output)["fires"] == 2
    assert rota("runs", "--state", "held").exit_code == 0


def test_the_status_contains_its_stable_keys(rota):
    status = json.loads(rota("status", "--json").output)
    keys = {"members", "partitions", "jobs", "runs", "ended", "dead", "queues", "lag", "degraded"}
    assert keys <= set(status)
    assert rota("status").exit_code == 0


DEAD = """
insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses, due_at, claimed_at)
select gen_random_uuid(), '2026-01-01T00:00:00Z', now() - make_interval(secs => %s - n), 'timed out', 1, 'mail',
  case when n %% 2 = 0 then 'send' else 'gone' end, '{"n": 1}', 3, 0, now(), now()
from generate_series(1, %s) n returning job_id::text || '@2026-01-01T00:00:00.000000Z'
"""

DIED_BEFORE = """
insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses, due_at, claimed_at)
select job_id, scheduled_for, now(), 'timed out', part, queue, handler, args, 3, 0, due_at, claimed_at from rota.run
"""


@pytest.fixture
def dead(rota, store_url):
    """Creates dead runs of two alternating handlers, a second apart. Returns them, the oldest first."""

    def make(number):
        with psycopg.connect(store_url, autocommit=True) as connection:
            return [row[0] for row in connection.execute(DEAD, [number, number]).fetchall()]

    return make


def counts(done):
    """The counts that a command prints for scripts in its last line."""
    return json.loads(done.stdout.splitlines()[-1])


def test_a_redrive_without_a_filter_is_a_usage_error_but_a_filter_may_match_nothing(rota):
    assert rota("redrive").exit_code == 2
    assert "no runs redriven" in rota("redrive", "--queue", "mail").output


def test_a_redrive_takes_all_matching_runs_in_portions_and_prints_their_number(rota, dead, store_url):
    dead(1201)
    assert "1201 runs would be redriven" in rota("redrive", "--all", "--dry-run").output
    done = rota("redrive", "--queue", "mail", "--rate", "100/s")
    assert (done.exit_code, done.output) == (0, "1201 runs redriven, the last one in 12s\n")
    with psycopg.connect(store_url) as connection:
        ((span, user),) = connection.execute(
            "select round(extract(epoch from max(ready_at) - min(ready_at)), 2)::float8, min(lineage -> 0 ->> 'by') from rota.run"
        ).fetchall()
    assert span == 12.0  # the delays continue from portion to portion
    assert "@" in user


def test_a_redrive_on_a_terminal_shows_its_progress_and_the_final_count(rota, dead, store_url):
    dead(600)
    with closing(Terminal(dict(os.environ), "redrive", "--all", "--store", store_url)) as terminal:
        assert terminal.process.wait(BOUND) == 0
        until(lambda: b"600 runs redriven" in terminal.drawn, report=lambda: terminal.drawn)
    assert b"dead runs" in terminal.drawn
    assert b"600/600" in terminal.drawn


def test_a_run_that_is_alive_again_is_not_redriven_and_its_old_death_can_be_discarded(rota, dead, store_url):
    (run,) = dead(1)
    assert rota("redrive", run).exit_code == 0
    with psycopg.connect(store_url, autocommit=True) as connection:
        connection.execute(DIED_BEFORE)
    assert f"1 still dead: {ALIVE}" in rota("redrive", "--all").output
    refused = rota("redrive", run)
    assert (refused.exit_code, ALIVE in refused.stderr) == (1, True)
    assert "rota redrive" not in rota("explain", run).output
    assert "1 run discarded" in rota("discard", "--all").output
    assert json.loads(rota("show", run, "--json").output)["state"] == "waiting"


def test_a_limit_takes_the_oldest_runs_and_reports_that_more_are_left(rota, dead):
    first, *_ = dead(3)
    done = rota("redrive", "--error", "TIMED", "--limit", "1", "--json")
    taken = json.loads(done.output.splitlines()[0])
    assert f"{taken['job_id']}@{taken['scheduled_for']}" == first
    assert (counts(done)["redriven"], counts(done)["more"]) == (1, True)
    assert "more dead runs match" in rota("redrive", "--all", "--limit", "1").output
    assert "more" not in rota("redrive", "--all", "--limit", "1").output


def test_each_named_run_that_cannot_be_redriven_is_reported_with_a_reason(rota, dead):
    one, other = dead(2)
    nowhere = one.replace(one[:8], "00000000")
    assert rota("redrive", one).exit_code == 0
    done = rota("redrive", one, other, nowhere)
    assert done.exit_code == 1
    assert f"{other[:18]}@" in done.stdout
    assert "not dead but waiting" in done.stderr
    assert "there is no job" in done.stderr
    assert rota("cancel", one).exit_code == 0
    assert "it has ended as cancelled" in rota("redrive", one).output


def test_redriven_runs_show_who_redrove_them_and_can_be_excluded(rota, dead, store_url):
    one, _ = dead(2)
    with psycopg.connect(store_url, autocommit=True) as connection:
        lineage = '[{"at": "2026-01-01T00:00:00.000000Z", "by": "bob@there", "reason": "x", "attempts": 3}]'
        connection.execute("update rota.dead set lineage = %s where job_id = %s", [lineage, one.partition("@")[0]])
    assert "1, by bob@there" in rota("dead").output
    assert "redriven at 2026-01-01 00:00:00 by bob@there, after 3 attempts: x" in rota("show", one).output
    (redriven,) = [row for row in map(json.loads, rota("dead", "--json").output.splitlines()) if row["redrives"]]
    assert redriven["lineage"][0]["by"] == "bob@there"
    done = rota("redrive", "--all", "--max-redrives", "1", "--json")
    assert (counts(done)["redriven"], counts(done)["left_alone"]) == (1, 1)


def test_new_arguments_are_checked_against_the_schema_that_the_handler_announced(rota, dead):
    dead(4)
    refused = rota("redrive", "--handler", "send", "--args", '{"n": "x"}')
    assert (refused.exit_code, "n is 'x'" in refused.output) == (2, True)
    # The handler `send` rejects these arguments. The handler `gone` is unknown, so its runs are redriven.
    done = rota("redrive", "--all", "--args", '{"n": "x"}', "--json")
    assert (counts(done)["redriven"], counts(done)["refused"]) == (2, 2)


def test_a_discard_records_its_user_and_its_reason_in_history(rota, dead):
    dead(3)
    assert "2 runs would be discarded" in rota("discard", "--all", "--limit", "2", "--dry-run").output
    assert "3 runs discarded" in rota("discard", "--queue", "mail", "--reason", "too late").output
    past = [json.loads(line) for line in rota("runs", "--history", "--json").output.splitlines()]
    assert {row["outcome"] for row in past} == {"discarded"}
    (reason,) = {row["reason"] for row in past}
    assert "discarded by " in reason
    assert reason.endswith(": too late; it died of: timed out")
    assert rota("dead", "--json").output == ""


def test_an_interrupted_redrive_prints_its_count_and_can_be_continued(rota, dead, store_url):
    dead(3000)
    command = [forks.program("rota"), "redrive", "--all", "--json", "--store", store_url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as redrive:
        redrive.stdout.readline()
        redrive.send_signal(signal.SIGINT)
        out, err = redrive.communicate(timeout=BOUND)
    assert redrive.returncode == 130
    done = json.loads(out.splitlines()[-1])
    assert done["interrupted"]
    assert 0 < done["redriven"] < 3000
    assert f"interrupted: {done['redriven']} redriven" in err
    assert counts(rota("redrive", "--all", "--json"))["redriven"] == 3000 - done["redriven"]


def test_a_redrive_ignores_runs_that_die_while_it_is_running(rota, dead, store_url):
    """Otherwise, a run that fails at once would be redriven again and again."""
    dead(600)
    with Client.open(store_url) as client:
        done = client.redrive(everything=True, progress=lambda *_: dead(1))
        assert (len(done), done.more) == (600, False)
    assert "2 runs redriven" in rota("redrive", "--all").output


def test_an_exception_of_the_progress_callback_ends_a_redrive_between_two_portions(rota, dead, store_url):
    def stop(batch, total):
        raise LookupError(f"{len(batch.runs)} of {total}")

    dead(600)
    with Client.open(store_url) as client, pytest.raises(LookupError, match="500 of 600"):
        client.redrive(queue="mail", progress=stop)
    assert "100 runs redriven" in rota("redrive", "--all").output


def test_a_store_without_schema_exits_3_and_migrate_fixes_it(empty_store_url):
    def run(*args):
        return CliRunner().invoke(app, [*args, "--store", empty_store_url], env={"ROTA_DEBUG": ""})

    before = run("status")
    assert (before.exit_code, "rota migrate" in before.output) == (3, True)
    assert [run("migrate").exit_code for _ in range(2)] == [0, 0]
    assert run("status").exit_code == 0


def test_top_prints_the_status_repeatedly_as_json(rota, store_url):
    command = [forks.program("rota"), "top", "--json", "--interval", "0.1", "--store", store_url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as top:
        lines = [json.loads(top.stdout.readline()) for _ in range(2)]
        top.kill()
    assert all({"members", "queues", "degraded"} <= line.keys() for line in lines)
    assert lines[0]["now"] < lines[1]["now"]


def test_a_crontab_is_imported_once_and_only_if_an_app_has_the_handler(rota, store_url, tmp_path):
    file = tmp_path / "crontab"
    file.write_text("CRON_TZ=Asia/Tokyo\n0 9 * * 1-5 /opt/report\n0 22, 10 * * * x\n", encoding="utf-8")
    without = rota("import", "crontab", str(file))
    assert (without.exit_code, "app.handler(rota_command)" in without.output) == (1, True)
    store = open_store(store_url)
    connection = store.connection("test")
    connection.run(store.announce([HandlerRow("rota_command", "app", "cron", {})], ["cron"]))
    connection.close()
    first, again = (rota("import", "crontab", str(file), "--json") for _ in range(2))
    (done, refused), (same, _) = ([json.loads(line) for line in each.output.splitlines()] for each in (first, again))
    assert (first.exit_code, done["line"], done["done"], refused["line"]) == (1, 2, "imported", 3)
    assert (same["done"], same["job_id"]) == ("there already", done["job_id"])
    (job,) = map(json.loads, rota("jobs", "--json").output.splitlines())
    assert job["schedule"] == {"cron": "0 9 * * 1-5", "tz": "Asia/Tokyo"}
    assert (job["queue"], job["args"]) == ("cron", {"command": "/opt/report"})


@pytest.mark.parametrize("line", ["", "0 9 * * * /opt/report --all"])
def test_a_crontab_import_is_refused_until_the_schedule_of_a_former_line_is_cancelled(rota, store_url, tmp_path, line):
    def imported(text, *options):
        (tmp_path / "crontab").write_text(f"@daily df\n{text}\n", encoding="utf-8")
        return rota("import", "crontab", str(tmp_path / "crontab"), "--tz", "UTC", *options)

    with Client.open(store_url) as client:
        client.run(client.store.announce([HandlerRow("rota_command", "app", "cron", {})], ["cron"]))
        imported("0 9 * * * /opt/report")
        (old,) = (row["name"] for row in client.schedules() if row["args"]["command"] == "/opt/report")
        assert imported("", "--prefix", "crontab-web").exit_code == 0
        done = imported(line)
        assert (done.exit_code, f"`rota cancel {old}`" in done.stderr, len([*client.schedules()])) == (1, True, 3)
        rota("cancel", old)
        assert (imported(line).exit_code, len([*client.schedules()])) == (0, 3 if line else 2)


def test_a_crontab_import_can_name_the_app_that_runs_the_commands(rota, store_url, tmp_path):
    (tmp_path / "crontab").write_text("0 9 * * * /opt/report\n", encoding="utf-8")
    with Client.open(store_url) as client:
        for name in ("app", "shop"):
            client.run(client.store.announce([HandlerRow("rota_command", name, name, {})], [name]))
    command = ("import", "crontab", str(tmp_path / "crontab"))
    assert "app.rota_command or shop.rota_command" in rota(*command).stderr
    assert rota(*command, "--handler", "shop.rota_command").exit_code == 0
    assert json.loads(rota("jobs", "--json").output)["queue"] == "shop"


def test_the_load_of_stored_schedules_names_its_spikes(rota):
    for name in ("one", "two"):
        rota("submit", "send", "--args", '{"n": 1}', "--cron", "30 * * * *", "--name", name)
    rota("submit", "send", "--args", '{"n": 1}', "--in", "5m")
    load = json.loads(rota("load", "--json").output)
    assert (load["schedules"], load["fires"], load["peak"]) == (2, 48, 2)
    assert load["spikes"][0]["schedules"] == [{"schedule": "30 * * * * UTC", "fires": 2}]
    assert "the busiest minute has 2" in rota("load").output


def test_the_load_omits_a_schedule_that_cannot_be_read_and_reports_it(rota, store_url):
    for name in ("good", "bad"):
        rota("submit", "send", "--args", '{"n": 1}', "--cron", "30 * * * *", "--name", name)
    with psycopg.connect(store_url) as connection:
        connection.execute("""update rota.job set schedule = '{"cron": "0 0 31 4 *"}' where name = 'bad'""")
    done = rota("load", "--json")
    assert json.loads(done.stdout)["schedules"] == 1
    assert "never fires" in done.stderr


def test_a_submit_accepts_a_wall_time_bounds_and_excluded_dates(rota):
    rota("submit", "send", "--args", '{"n": 1}', "--at", "2099-12-01T09:00", "--tz", "Europe/Paris")
    (job,) = map(json.loads, rota("jobs", "--json").output.splitlines())
    assert job["next_run_at"] == "2099-12-01T08:00:00.000000Z"
    rota("cancel", job["id"])
    bounds = ["--start", "2099-01-01T00:00:00Z", "--exclude", "2099-01-01", "--exclude", "2099-01-03"]
    done = rota("submit", "send", "--args", '{"n": 1}', "--cron", "0 2 1-7 * 0", *bounds)
    assert "it fires when either matches" in done.stderr
    (job,) = map(json.loads, rota("jobs", "--json").output.splitlines())
    assert job["next_run_at"] == "2099-01-02T02:00:00.000000Z"


def test_limits_can_be_changed_on_the_command_line(rota):
    assert "there are no limits" in rota("limits", "list").output
    rota("submit", "send", "--args", '{"n": 1}')
    assert (
        rota("limits", "set", "queue:mail", "--running", "5", "--rate", "10/m").output
        == "queue:mail: 5 running, 10/m, by tenant, open\n"
    )
    rota("limits", "set", "queue:mail", "--key", "acme", "--weight", "3")
    paused = rota("limits", "pause", "queue:mail", "--for", "10m", "--reason", "maintenance").output
    assert re.search(r"acme: weight 3, paused until 20\S+ \S+ by \S+: maintenance", paused)
    (row,) = map(json.loads, rota("limits", "list", "--json").output.splitlines())
    assert (row["name"], row["paused_reason"], row["active"], row["held"]) == ("queue:mail", "maintenance", 0, 0)
    assert "LIMIT" in rota("status").output
    assert "open" in rota("limits", "resume", "queue:mail").output
    assert "nothing was set for key 'Acme'" in rota("limits", "unset", "queue:mail", "--key", "Acme").stderr
    assert not rota("limits", "unset", "queue:mail", "--key", "acme").stderr
    assert rota("limits", "unset", "queue:mail").output == "queue:mail: no limit\n"
    assert "limit 'mail' is unknown" in rota("limits", "pause", "mail").stderr
    for verb in ("pause", "resume"):
        assert "as in 'mail-out'" in rota("limits", verb, "queue:mail.out").stderr
    assert "there is no queue 'mial' so far" in rota("limits", "pause", "queue:mial").stderr


@pytest.mark.parametrize("wrong", ["queue:mial", "tenant:acne", "queue:mail --key Acme"])
def test_a_resume_of_the_wrong_limit_or_key_says_that_it_has_ended_no_pause(rota, wrong):
    rota("limits", "pause", "queue:mail", "--key", "acme")
    assert "was not paused" in rota("limits", "resume", *wrong.split()).stderr
    assert not rota("limits", "resume", "queue:mail", "--key", "acme").stderr


def test_a_resume_of_a_limit_has_no_warning_if_it_ends_only_a_keys_pause_or_a_breakers_trial(rota, store_url):
    rota("limits", "pause", "queue:mail", "--key", "acme")
    assert not rota("limits", "resume", "queue:mail").stderr
    limit = Limit("api", breaker=Breaker(on=(OSError,), of=1, pause=0.01, within="1h"))
    handler = HandlerRow("send", "app", "mail", SCHEMA, {"limit": {"name": "api", **limit.rules()}})
    with Client.open(store_url) as client:
        client.run(client.store.announce([handler], ["mail"]))
        for change in EnforceLimits(), ReportOutcomes("api", "1", "worker", "OSError"):
            client.run(client.store.limits(change))
        until(lambda: any(row["trying"] for row in client.run(client.store.limits())))
    assert ["was not paused" in rota("limits", "resume", "api").stderr for _ in range(2)] == [False, True]


def test_one_key_of_a_limit_can_be_paused_on_the_command_line(rota):
    rota("limits", "set", "queue:mail", "--running", "5")
    assert "1 key paused" in rota("limits", "pause", "queue:mail", "--key", "acme", "--reason", "unpaid").output
    assert re.search(r"acme .*paused until it is resumed by \S+: unpaid", rota("limits", "list").output, re.DOTALL)
    (row,) = map(json.loads, rota("limits", "list", "--json").output.splitlines())
    assert (row["paused"], [each["key"] for each in row["paused_keys"]]) == (False, ["acme"])
    assert "paused limit keys (1): acme" in rota("status").output
    assert "open" in rota("limits", "resume", "queue:mail", "--key", "acme").output
    assert "has no keys" in rota("limits", "pause", "tenant:acme", "--key", "acme").stderr
