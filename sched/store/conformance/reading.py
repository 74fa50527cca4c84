"""Lists, job details and the status."""

import json
from typing import Any

import pytest
from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import short
from rota.sched.model.attempts import Begun, End, EndKind
from rota.sched.model.dead import DeadFilter
from rota.sched.model.edits import Pause
from rota.sched.model.names import HandlerRow
from rota.sched.store.conformance.testbed import Cluster
from rota.sched.store.views import Filter, Row, RowKind
from rota.sched.timing.schedule import Once, every
lazy from rota.sched.store.common.find_job import job_by_prefix

_PREFIX = "01a22b1c-979b-79e9-b6cf-51"


def _finish(cluster: Cluster, begun: Begun) -> None:
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded", reason="because")]))


def test_a_job_is_found_by_id_and_name(cluster: Cluster) -> None:
    job = cluster.job(when=every(3600), name="hourly")
    cluster.submit(job)
    for text in (job.id, job.id.upper(), job.id.replace("-", ""), "hourly"):
        assert cluster.run(cluster.store.show(text)).id == job.id
        assert [row["id"] for row in cluster.find("job", job=text)] == [job.id]


def test_a_job_is_found_by_its_key_unless_another_sender_owns_it(cluster: Cluster) -> None:
    mine, other = cluster.job(key="invoice-7"), cluster.job(key="invoice-8", scope="billing/app")
    cluster.submit(mine, other)
    assert cluster.run(cluster.store.show("invoice-7")).id == mine.id
    with pytest.raises(NotFound, match="a name or a job key"):
        cluster.run(cluster.store.show("invoice-8"))


def test_a_schedule_is_found_by_its_name_after_it_ended(cluster: Cluster) -> None:
    scheduler = cluster.join()
    old, once, new = (cluster.job(when=every(3600, max_runs=1), name=name) for name in ("old", "once", "old"))
    cluster.submit(old, once)
    cluster.cancel(old.id)
    assert cluster.run(cluster.store.show("old")).id == old.id
    cluster.submit(new)
    assert cluster.run(cluster.store.show("old")).id == new.id, "the living one comes first"
    cluster.testbed.pass_time(3601)
    assert len(cluster.claim(scheduler)) == 2
    assert cluster.run(cluster.store.show("old")).id == new.id
    assert cluster.run(cluster.store.show("once")).id == once.id


def test_rows_are_found_by_their_arguments(cluster: Cluster) -> None:
    """People compare what they see: the text "7" finds the number and the text."""
    args = (
        {"user": 7, "n": 1},
        {"user": "7", "n": 2},
        {"user": 77},
        {"user": None},
        {"other": 7},
        {"user": [7]},
        {"user": True},
    )
    for when in (every(3600), Once()):
        cluster.submit(*(cluster.job(args=json.dumps(each), when=when) for each in args))

    def found(kind: RowKind, **args: str) -> list[Any]:
        return sorted(row["args"].get("n", "?") for row in cluster.find(kind, args=args))

    cluster.claim(cluster.join())
    for kind in ("job", "run"):
        assert found(kind, user="7") == [1, 2]
        assert found(kind, user="7", n="2") == [2]
        assert found(kind, user="true") == ["?"]
        assert found(kind, user="8") == found(kind, user="7%") == []


def test_an_ambiguous_prefix_is_refused_with_the_matching_jobs(cluster: Cluster) -> None:
    jobs = [cluster.job(id=f"{_PREFIX}{n:010x}") for n in (1, 2)]
    cluster.submit(*jobs)
    with pytest.raises(Refused, match=f"matches several jobs: {short(jobs[0].id)}"):
        cluster.run(job_by_prefix(cluster.store, _PREFIX))


def test_only_a_search_by_prefix_finds_a_job_by_the_start_of_its_id(cluster: Cluster) -> None:
    job, keyed = cluster.job(id=f"{_PREFIX}{1:010x}"), cluster.job(key=_PREFIX[:8])
    cluster.submit(job, keyed)
    for prefix in (job.id[:6], job.id[:18], job.id[:35]):
        with pytest.raises(NotFound, match="give a full id"):
            cluster.cancel(prefix)
    assert cluster.run(job_by_prefix(cluster.store, job.id[:18])) == job.id
    assert cluster.run(job_by_prefix(cluster.store, _PREFIX[:8])) is None, "a key comes first"
    assert cluster.run(cluster.store.show(job.id)).state == "scheduled"


def test_an_unknown_job_is_not_found(cluster: Cluster) -> None:
    for text in ("ffffffff-ffff", "no such name"):
        with pytest.raises(NotFound, match="there is no job"):
            cluster.run(cluster.store.show(text))
        with pytest.raises(NotFound, match="there is no job"):
            cluster.find("run", job=text)


def test_a_job_can_be_shown_while_it_runs_and_after_it_ended(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    assert cluster.run(cluster.store.show(begun.key.job_id)).state == "running"
    _finish(cluster, begun)
    view = cluster.run(cluster.store.show(begun.key.job_id))
    assert (view.state, view.job, view.runs) == ("succeeded", None, [])


def test_a_run_is_found_by_its_tick(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    job_id, tick = begun.key
    rows = cluster.find("run", job=job_id, tick=tick)
    assert [(r["job_id"], r["scheduled_for"]) for r in rows] == [(job_id, tick)]
    assert cluster.run(cluster.store.show(job_id, tick)).runs == rows
    assert cluster.find("run", job=job_id, tick="2000-01-01T00:00:00.000000Z") == []
    with pytest.raises(NotFound, match="has no run at 2000"):
        cluster.run(cluster.store.show(job_id, "2000-01-01T00:00:00.000000Z"))


def test_lists_respect_filters_and_limits(cluster: Cluster) -> None:
    cluster.submit(cluster.job(when=every(60)), cluster.job(when=every(60), queue="slow", tenant="t"), cluster.job())
    assert [r["queue"] for r in cluster.find("job", tenant="t")] == ["slow"]
    assert len(cluster.find("job", queue="mail")) == 2
    assert len(cluster.find("job", limit=1)) == 1
    assert cluster.find("job", state="paused") == []
    assert {r["schedule"]["every"] for r in cluster.find("schedule", limit=None)} == {60}


def _figures(cluster: Cluster, **stats: Any) -> dict[str, Any]:
    return {"day": cluster.run(cluster.store.status()).now[:10], **stats}


def test_todays_ended_runs_are_summed_over_all_nodes(cluster: Cluster) -> None:
    nodes = [cluster.join("worker") for _ in range(3)]
    cluster.run(cluster.store.beat(nodes[0], _figures(cluster, ended={"succeeded": 2, "retry": 1})))
    cluster.run(cluster.store.leave(nodes[1], _figures(cluster, ended={"succeeded": 3, "dead": 1})))
    cluster.run(cluster.store.beat(nodes[2], {"day": "2000-01-01", "ended": {"succeeded": 100}}))
    view = cluster.run(cluster.store.status())
    assert (view.ended["succeeded"], view.ended["dead"], view.returned["retry"]) == (5, 1, 1)
    assert [m["id"] for m in view.members] == [nodes[0], nodes[2]]


def test_degraded_lists_missing_nodes_and_reported_problems(cluster: Cluster) -> None:
    assert cluster.run(cluster.store.status()).degraded == ["no_scheduler", "no_worker"]
    cluster.join()
    cluster.run(cluster.store.beat(cluster.join("worker"), {"degraded": ["broker"]}))
    assert cluster.run(cluster.store.status()).degraded == ["broker"]


def test_unclaimed_jobs_and_unconsumed_messages_degrade_the_status(cluster: Cluster) -> None:
    cluster.join()
    worker = cluster.join("worker")
    cluster.run(cluster.store.announce([HandlerRow("send", "app", "mail", {})], ["mail"]))
    cluster.submit()
    cluster.testbed.pass_time(31)
    assert cluster.run(cluster.store.status()).degraded == ["stalled"]
    figures = {"queues": {"mail": {"ready": 7, "consumers": 0, "capped": True}}}
    cluster.run(cluster.store.beat(worker, figures))
    assert cluster.run(cluster.store.status()).degraded == ["no_consumers"]


def test_parked_messages_degrade_the_status(cluster: Cluster) -> None:
    cluster.join()
    cluster.run(cluster.store.beat(cluster.join("worker"), {"parked": 3}))
    view = cluster.run(cluster.store.status())
    assert (view.parked, view.degraded) == (3, ["parked"])


def test_the_status_shows_the_age_of_the_oldest_running_run(cluster: Cluster) -> None:
    before = cluster.now()
    cluster.started()
    cluster.testbed.pass_time(100)
    age = cluster.run(cluster.store.status()).lag["oldest_running_s"]
    assert 100 <= age <= 101 + (cluster.now() - before).total_seconds()


def test_due_jobs_are_counted(cluster: Cluster) -> None:
    cluster.submit(*(cluster.job() for _ in range(3)), cluster.job(when=every(3600)))
    cluster.testbed.pass_time(2)
    view = cluster.run(cluster.store.status())
    assert view.jobs == {"scheduled": 4, "paused": 0, "due": 3, "estimated": False}
    assert view.lag["oldest_due_s"] >= 2


def test_a_day_of_history_can_be_read_page_by_page(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    _finish(cluster, begun)
    *_, today = cluster.find("day")
    assert today["open"]
    rows, after, *_ = cluster.run(cluster.store.find("history", Filter(day=today["day"])))
    while after is not None:
        more, after, *_ = cluster.run(cluster.store.find("history", Filter(day=today["day"], after=after)))
        rows += more
    assert rows == cluster.find("history")
    with pytest.raises(NotFound, match="no history of 2001-01-01"):
        cluster.find("history", day="2001-01-01")


def test_maintenance_creates_days_ahead_and_records_the_retention_time(cluster: Cluster) -> None:
    cluster.run_housekeeping(86_400.0)
    history = cluster.run(cluster.store.status()).history
    assert (history["keep_s"], history["late"]) == (86_400.0, [])
    assert {check.name: check.state for check in cluster.run(cluster.store.checkup())}["history"] == "ok"


def _in_steps(cluster: Cluster, kind: RowKind, after: str | None = None, **which: Any) -> list[Row]:
    """All rows of a search that lists one row in each step."""
    page = cluster.run(cluster.store.find(kind, Filter(recent=True, limit=1, after=after, **which)))
    return page.rows + (_in_steps(cluster, kind, page.after, **which) if page.after else [])


def test_a_search_of_recent_rows_finds_what_a_full_one_finds(cluster: Cluster) -> None:
    scheduler, worker, job = cluster.join(), cluster.join("worker"), cluster.job(when=every(3600), name="hourly")
    cluster.submit(job, *(cluster.job(args=f'{{"n":{n}}}', queue=("mail", "slow")[n % 2]) for n in range(8)))
    later = cluster.job(when=Once(after=60))
    cluster.submit(later)
    cluster.change(job.id, Pause("me"))
    assert [row["id"] for row in cluster.find("schedule", recent=True)] == [job.id]
    begun = cluster.begin(worker, *cluster.claim(scheduler)[:6])
    kinds: tuple[EndKind, ...] = ("succeeded", "dead", "cancelled")
    for n, run in enumerate(begun):
        cluster.run(cluster.store.settle([End(run.key, run.fence, kinds[n % 3], error='{"type": "Broken"}')]))
    for kind in ("job", "run", "dead", "history"):
        full = cluster.find(kind)
        assert full
        assert sorted(cluster.find(kind, recent=True), key=str) == sorted(full, key=str)
        periods: list[Row] = [{"until": cluster.now()}, {"since": cluster.now()}]
        for which in (*periods, {"queue": "slow"}, {"args": {"n": "3"}}, {"search": "3"}, {"search": "OUR"}):
            assert sorted(_in_steps(cluster, kind, **which), key=str) == sorted(cluster.find(kind, **which), key=str)
            counted = cluster.run(cluster.store.find(kind, Filter(recent=True, count=True, limit=None, **which)))
            assert (counted.matches, counted.after) == (len(cluster.find(kind, **which)), None)
    assert len(cluster.find("history", recent=True, error="broken")) == 4
    ids = [run.key.job_id for run in begun]
    assert {row["job_id"] for row in cluster.find("history", jobs=ids, limit=1)} == {ids[n] for n in (0, 2, 3, 5)}


def test_dead_runs_are_grouped_by_their_cause(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    reasons = ["no answer after 30.1 s", "no answer after 5 s", "no such user", "no answer after 17.25 s"]
    for reason in reasons:
        cluster.submit()
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", reason)]))
    late, user = cluster.find("cause", queue="mail")
    assert (late["runs"], late["reason"], late["cause"]) == (3, reasons[3], "no answer after # s")
    assert (user["runs"], user["cause"], user["first_at"] == user["last_at"]) == (1, "no such user", True)
    assert late["first_at"] < user["last_at"] < late["last_at"]
    assert [row["runs"] for row in cluster.find("cause", error="user")] == [1]
    assert cluster.find("cause", queue="other") == []
    assert [row["reason"] for row in cluster.find("dead", cause=late["cause"])] == [reasons[n] for n in (3, 1, 0)]
    gone = cluster.run(cluster.store.discard(DeadFilter(cause=late["cause"]), "too late"))
    assert (len(gone), [row["reason"] for row in cluster.find("dead")]) == (3, [reasons[2]])


def _kill(cluster: Cluster, reasons: list[str]) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    for reason in reasons:
        cluster.submit()
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", reason)]))


def test_each_cause_is_one_line_that_selects_the_runs_of_its_row(cluster: Cluster) -> None:
    spaces = [chr(code) for code in range(0x3001) if chr(code).isspace()]
    reasons = ["timeout", "timeout again", " ", "x" * 199 + " cut", "zero\u200bwidth 1", "\u0141\xf3d\u017a 1\r\nline"]
    _kill(cluster, [*reasons, *(f"costs{space}5{space}zloty{space}" for space in spaces)])
    rows = cluster.find("cause")
    assert {row["cause"]: row["runs"] for row in rows if row["runs"] > 1} == {"costs # zloty": len(spaces)}
    for row in rows:
        assert row["cause"] == " ".join(row["cause"].split()) != ""
        assert len(cluster.find("dead", cause=row["cause"])) == row["runs"]
        assert len(cluster.run(cluster.store.discard(DeadFilter(cause=row["cause"]), "too late"))) == row["runs"]
    assert cluster.find("dead") == []


def test_a_list_and_a_discard_find_the_same_runs_by_their_error(cluster: Cluster) -> None:
    _kill(cluster, ["\u0141\xf3d\u017a", "\u0142\xf3d\u017a", "lodz", "100%"])
    for error in ("none", "%", "lodz", "\u0142\xf3d\u017a"):
        listed = {row["job_id"] for row in cluster.find("dead", error=error)}
        assert {key.job_id for key in cluster.run(cluster.store.discard(DeadFilter(error=error), "no")).runs} == listed


@pytest.mark.parametrize("kind", ["job", "run", "dead", "history"])
def test_the_pages_of_a_list_have_each_row_once(cluster: Cluster, kind: RowKind) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    for when, number in ((Once(), 15), (Once(after=3600), 5)):
        cluster.submit(*(cluster.job(args=f'{{"n":{n % 2}}}', when=when) for n in range(number)))
    begun = cluster.begin(worker, *cluster.claim(scheduler))
    ends = [End(run.key, run.fence, "dead" if n < 5 else "succeeded", "why") for n, run in enumerate(begun[:10])]
    cluster.run(cluster.store.settle(ends))
    assert len(cluster.find(kind)) == 5
    for args in (None, {"n": "1"}):
        rows, after, *_ = cluster.run(cluster.store.find(kind, Filter(args=args, limit=None, page=2)))
        while after is not None:
            more, after, *_ = cluster.run(cluster.store.find(kind, Filter(args=args, limit=None, page=2, after=after)))
            rows += more
        assert sorted(map(json.dumps, rows)) == sorted(map(json.dumps, cluster.find(kind, args=args)))


def test_causes_and_discards_select_by_job_and_by_argument(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    jobs = [cluster.job(args=json.dumps({"n": n}), key=f"key-{n}") for n in (7, 77, 8, None)]
    cluster.submit(*jobs)
    begun = cluster.begin(worker, *cluster.claim(scheduler))
    cluster.run(cluster.store.settle([End(run.key, run.fence, "dead", "why") for run in begun]))
    assert cluster.find("dead", args={"n": "null"}) == []
    cases: list[tuple[dict[str, Any], str]] = [({"args": {"n": "7"}}, jobs[0].id), ({"job": "key-8"}, jobs[2].id)]
    for which, job_id in cases:
        assert [row["runs"] for row in cluster.find("cause", **which)] == [1]
        assert [key.job_id for key in cluster.run(cluster.store.discard(DeadFilter(**which), "no")).runs] == [job_id]
    assert len(cluster.find("dead")) == 2


def test_a_scheduler_without_a_history_keep_uses_the_stored_one(cluster: Cluster) -> None:
    def keep_s(*rounds: float | None) -> object:
        for keep in rounds:
            cluster.testbed.pass_time(60)
            cluster.run_housekeeping(keep)
        return cluster.run(cluster.store.status()).history["keep_s"]

    year = 365 * 86_400.0
    assert keep_s(None) == 14 * 86_400
    assert keep_s(None, year) == year, "the default does not count as a shorter setting"
    assert keep_s(None, None, None, None) == year
    assert keep_s(2 * year, None) == 2 * year


def test_the_backlog_of_a_queue_counts_the_jobs_and_runs_that_wait_only_for_a_worker(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(*(cluster.job() for _ in range(6)))
    _, soon, late = cluster.begin(worker, *cluster.claim(scheduler)[:3])
    ends = [End(run.key, run.fence, "retry", seconds=seconds) for run, seconds in ((soon, 5), (late, 500))]
    cluster.run(cluster.store.settle(ends))
    cluster.submit(cluster.job(), cluster.job(), cluster.job(queue="other"))
    cluster.testbed.pass_time(10)
    queues = cluster.run(cluster.store.status()).queues
    assert {each["name"]: (each["backlog"], each["running"]) for each in queues} == {"mail": (6, 1), "other": (1, 0)}
