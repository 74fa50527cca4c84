"""The text of `rota status`: deaths stand out, and every line fits the terminal."""

import pytest
from rota.cli.render.status import LEGEND, picture
from rota.sched.base.ids import new_job_id
from rota.sched.store.status import StatusView

from tests.unit.conftest import TICK

LAGS = {"p50": 0.0, "p99": 0.0}


def a_view(**more):
    given = {
        "now": TICK,
        "members": [],
        "partitions": {"owned": 64, "unowned": 0},
        "jobs": {"scheduled": 0, "paused": 0, "due": 0},
        "runs": {"waiting": 0},
        "ended": {},
        "dead": 0,
        "queues": [],
        "lag": {"oldest_due_s": 0.0, "oldest_running_s": 0.0, "schedule": LAGS, "queue": LAGS, "run": LAGS},
        "degraded": [],
    }
    return StatusView(**{**given, **more})


def lines(view):
    return [line.plain for line in picture(view)]


def a_death(**more):
    given = {"job_id": new_job_id(), "handler": "send", "queue": "mail", "reason": "no", "age_s": 12.0}
    return {**given, **more}


def test_without_dead_runs_no_line_mentions_them():
    assert not any(line.startswith("died") for line in lines(a_view()))


@pytest.mark.parametrize("death", [a_death(), a_death(handler="h" * 100, queue="q" * 100, reason="a\nb" * 1000)])
def test_the_last_death_is_a_single_line_that_fits(death):
    (line,) = (line for line in lines(a_view(last_death=death)) if line.startswith("died"))
    assert line.startswith(f"died    12s ago   {death['job_id'][:18]}   {death['handler'][:20]}")
    assert len(line) <= 98
    assert "\n" not in line


def test_overdue_schedules_are_red_and_only_the_first_are_listed():
    late = {"job_id": new_job_id(), "paused": False, "expect": 93_600.0, "since": TICK, "overdue_at": TICK}
    view = a_view(overdue=[{**late, "name": name} for name in ("nightly", "weekly", None, "hourly", "yearly")])
    red = [line.plain for line in picture(view, width=80) if line.style == "red"]
    assert [line.split(":")[0] for line in red] == [
        "overdue nightly",
        "overdue weekly",
        f"overdue {late['job_id'][:18]}",
        "        and 2 more",
    ]
    assert max(map(len, red)) == 80


def test_all_lines_fit_a_terminal_of_80_columns():
    node = {"id": 123456, "kind": "scheduler", "host": "h" * 60, "pid": 4194304, "partitions": 64, "running": 1000}
    counters = {"state": "live", "ended": {"succeeded": 10**7}, "beat_s": 599.9}
    queue = {"name": "q" * 100, "backlog": 10**8, "consumers": 1000, "cap": 100_000, "dead": 1000, "capped": False}
    paused = {"paused": True, "paused_by": "somebody@" + "h" * 60, "paused_reason": "r" * 100}
    view = a_view(members=[{**node, **counters}], queues=[{**queue, **paused}], last_death=a_death(reason="r" * 100))
    assert max(len(line.plain) for line in picture(view, width=80)) == 80


def test_each_queue_shows_its_number_of_dead_runs_and_whether_there_are_more():
    queue = {
        "name": "mail",
        "backlog": 1,
        "consumers": 2,
        "cap": 20_000,
        "capped": False,
        "paused": False,
        "dead": 1000,
    }
    other = {**queue, "name": "other", "dead": 3}
    *_, mail, third = lines(a_view(queues=[queue, other], estimated=["queues.mail.dead"]))
    assert mail.split() == ["mail", "1", "2", "20000", "1000+"]
    assert third.split() == ["other", "1", "2", "20000", "3"]


@pytest.mark.parametrize("height", [None, -1, 0, 1, 2, 5, 24])
def test_the_status_is_drawn_at_every_width(height):
    node = {"id": 1, "kind": "worker", "host": "web-1", "pid": 7, "partitions": 0, "running": 0, "state": "live"}
    queue = {"name": "mail", "backlog": 1, "consumers": 2, "cap": 9, "capped": False, "paused": False, "dead": 0}
    limit = {"name": "bank", "active": 1, "held": 2, "since": TICK, "paused": False, "paused_keys": []}
    nodes = [{**node, "ended": {}, "beat_s": 1.0}]
    view = a_view(members=nodes, queues=[queue], limits=[limit], last_death=a_death(), degraded=["no_scheduler"])
    for width in range(1, 100):
        drawn = "\n".join(line.plain for line in picture(view, width=width, height=height))
        assert all(word in drawn for word in ("no_scheduler", "web", "died")), width


def test_a_scheduler_shows_its_share_of_the_jobs_and_the_legend_explains_it():
    common = {"host": "web-1", "pid": 7, "running": 0, "state": "live", "ended": {}, "beat_s": 2.0}
    kinds = [{"id": 1, "kind": "scheduler", "partitions": 32}, {"id": 2, "kind": "worker", "partitions": 0}]
    *_, head, scheduler, worker, _, queues = lines(a_view(members=[common | each for each in kinds]))
    assert scheduler.split() == ["1", "scheduler", "web-1", "7", "50%", "0", "0", "-", "2s", "ago"]
    assert worker.split()[4] == "-"
    columns = [line[:8].strip() for line in LEGEND.splitlines() if line[:8].isupper()]
    assert "SHARE" in columns
    assert all(column in head + queues for column in columns)
    assert max(map(len, LEGEND.splitlines())) <= 80
