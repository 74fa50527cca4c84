"""Dead runs: filters, redrive and discard."""

import itertools
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from rota.sched.base.errors import NotFound
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.model.attempts import Begun, End
from rota.sched.model.dead import SPARED, DeadFilter, DeadResult, Redrive, cause_of
from rota.sched.model.names import HandlerRow
from rota.sched.model.retry_and_policy import policy
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.views import Row

_ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'
_BY = Redrive("ann@here")
_LONG_AGO, _FAR_OFF = datetime(2000, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)


def _die(cluster: Cluster, begun: Begun) -> RunKey:
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "broken pipe", error=_ERROR)]))
    return begun.key


def _died(cluster: Cluster) -> RunKey:
    *_, begun = cluster.started()
    return _die(cluster, begun)


def _redrive(cluster: Cluster, which: DeadFilter, how: Redrive = _BY) -> DeadResult:
    return cluster.run(cluster.store.redrive(which, how))


def _dies_again(cluster: Cluster, key: RunKey) -> None:
    _redrive(cluster, DeadFilter(keys=[key]))
    (again,) = cluster.claim(cluster.join())
    _die(cluster, cluster.begin(cluster.join("worker"), again)[0])


def _live(cluster: Cluster, key: RunKey) -> Row:
    (run,) = cluster.shown(key.job_id).runs
    return run


def _at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def test_a_dead_job_is_found_by_its_key_after_the_key_has_expired(cluster: Cluster) -> None:
    cluster.submit(job := cluster.job(key="invoice-7"))
    (dispatch,) = cluster.claim(cluster.join())
    _die(cluster, cluster.begin(cluster.join("worker"), dispatch)[0])
    cluster.testbed.pass_time(8 * 86_400)
    assert cluster.run(cluster.store.show("invoice-7")).id == job.id


def test_a_redriven_run_can_get_new_arguments(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    key = _die(cluster, begun)
    assert _redrive(cluster, DeadFilter(keys=[key]), Redrive("ann@here", '{"n": 2}')).runs == [key]
    assert cluster.begin(worker, dispatch) == []
    (again,) = cluster.claim(scheduler)
    assert cluster.args_of(again) == {"n": 2}
    (second,) = cluster.begin(worker, again)
    assert second.attempt == 1
    assert cluster.shown(key.job_id).dead == []


def test_each_redrive_is_recorded_in_the_lineage(cluster: Cluster) -> None:
    key = _died(cluster)
    _dies_again(cluster, key)
    _redrive(cluster, DeadFilter(keys=[key]), Redrive("bob", '{"n": 2}'))
    run = _live(cluster, key)
    first, second = run["lineage"]
    assert run["redrives"] == 2
    assert {k: first[k] for k in ("by", "reason", "attempts")} == {
        "by": "ann@here",
        "reason": "broken pipe",
        "attempts": 1,
    }
    assert "args" not in first
    assert (second["by"], second["args"]) == ("bob", {"n": 1})
    assert _at(first["died_at"]) < _at(first["at"]) < _at(second["at"])


def test_an_ended_run_keeps_its_lineage(cluster: Cluster) -> None:
    key = _died(cluster)
    _dies_again(cluster, key)
    (dead,) = cluster.shown(key.job_id).dead
    assert (dead["redrives"], dead["attempt"], len(dead["errors"])) == (1, 1, 2)
    cluster.run(cluster.store.discard(DeadFilter(keys=[key]), "discarded by bob"))
    (past,) = cluster.shown(key.job_id).history
    assert [each["by"] for each in past["lineage"]] == ["ann@here"]


def test_runs_that_reached_max_redrives_stay_dead(cluster: Cluster) -> None:
    once, never = _died(cluster), _died(cluster)
    _dies_again(cluster, once)
    done = _redrive(cluster, DeadFilter(queue="mail", max_redrives=1))
    assert (done.runs, done.left) == ([never], {once: SPARED})
    assert _redrive(cluster, DeadFilter(queue="mail", max_redrives=2)).runs == [once]


def test_expires_counts_from_the_redrive(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    job = cluster.job(policy=policy(None, None, 60))
    cluster.submit(job)
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    key = _die(cluster, begun)
    cluster.testbed.pass_time(3600)
    _redrive(cluster, DeadFilter(keys=[key]), Redrive("ann@here", per_second=0.1))
    run = _live(cluster, key)
    assert run["due_at"] == run["ready_at"]
    (again,) = cluster.claim(scheduler)
    assert cluster.begin(worker, again)[0].schedule_lag < 60


@pytest.mark.parametrize(
    ("which", "found"),
    [
        (DeadFilter(), True),
        (DeadFilter(queue="mail"), True),
        (DeadFilter(queue="other"), False),
        (DeadFilter(handler="send"), True),
        (DeadFilter(handler="sent"), False),
        (DeadFilter(tenant="acme"), False),
        (DeadFilter(error="BROKEN"), True),
        (DeadFilter(error="valueerror"), True),
        (DeadFilter(error="100%"), False),
        (DeadFilter(since=_LONG_AGO, until=_FAR_OFF), True),
        (DeadFilter(since=_FAR_OFF), False),
        (DeadFilter(until=_LONG_AGO), False),
    ],
)
def test_a_dry_run_matches_the_same_dead_runs_and_changes_nothing(
    cluster: Cluster, which: DeadFilter, found: bool
) -> None:
    key = _died(cluster)
    cluster.submit(cluster.job(queue="other"))
    expected = [key] if found else []
    if which.handler == "sent":
        with pytest.raises(NotFound):
            _redrive(cluster, which)
        return
    for txn in (cluster.store.discard(which, "by ann"), cluster.store.redrive(which, _BY)):
        assert cluster.run(replace(txn, dry=True)).runs == expected
    assert len(cluster.shown(key.job_id).dead) == 1
    assert _redrive(cluster, which).runs == expected


def test_a_limit_takes_the_oldest_runs_and_reports_that_more_match(cluster: Cluster) -> None:
    first, second = _died(cluster), _died(cluster)
    done = _redrive(cluster, DeadFilter(queue="mail", limit=1))
    assert (done.runs, done.more) == ([first], True)
    done = _redrive(cluster, DeadFilter(queue="mail", limit=1))
    assert (done.runs, done.more) == ([second], False)


def test_new_arguments_must_fit_the_handler(cluster: Cluster) -> None:
    key = _died(cluster)
    schema = {"type": "object", "properties": {"n": {"type": "integer"}}, "required": ["n"]}
    cluster.run(cluster.store.announce([HandlerRow("send", "app", "mail", schema)], ["mail"]))
    done = _redrive(cluster, DeadFilter(queue="mail"), Redrive("ann@here", "{}"))
    assert (done.runs, list(done.left), done.misfits) == ([], [key], set(done.left.values()))
    assert "needs the argument 'n'" in done.left[key]
    assert _redrive(cluster, DeadFilter(queue="mail"), Redrive("ann@here", '{"n": 2}')).runs == [key]


def test_a_redrive_rate_applies_across_batches(cluster: Cluster) -> None:
    keys = [_died(cluster) for _ in range(3)]
    how = Redrive("ann@here", per_second=0.01)
    first = _redrive(cluster, DeadFilter(portion=2), how)
    assert (first.runs, first.total) == (keys[:2], 3)
    assert first.rest is not None
    times = [_at(_live(cluster, key)["ready_at"]) for key in keys[:2]]
    later = _died(cluster)
    assert _redrive(cluster, first.rest, how).runs == keys[2:]
    times.append(_at(_live(cluster, keys[2])["ready_at"]))
    assert [round((b - a).total_seconds(), 3) for a, b in itertools.pairwise(times)] == [100, 100]
    assert len(cluster.shown(later.job_id).dead) == 1, "it died after the first batch was read"


def test_a_run_that_is_not_dead_is_skipped_with_the_reason(cluster: Cluster) -> None:
    def why(key: RunKey) -> str:
        done = _redrive(cluster, DeadFilter(keys=[key]))
        assert done.runs == []
        return done.left[key]

    key = _died(cluster)
    assert "there is no job" in why(RunKey(new_job_id(), key.scheduled_for))
    assert "there is no such run" in why(RunKey(key.job_id, "2020-01-01T00:00:00.000000Z"))
    assert _redrive(cluster, DeadFilter(keys=[key])).runs == [key]
    assert "it is not dead but waiting" in why(key)
    cluster.cancel(key.job_id)
    assert "it has ended as cancelled" in why(key)


_ODD_REASONS = {
    "user 7 is unknown": "user # is unknown",
    "User 8 is unknown": "User # is unknown",
    "Łódź: ß İ 🙂": "Łódź: ß İ 🙂",
    "digits \u0663 \u00b2 \uff17 of other scripts": "digits \u0663 \u00b2 \uff17 of other scripts",
    "a1b (2.5e-3) é7é x": "# # # x",
    """it's "quoted" \\1 \\n %s 100% _""": """it's "quoted" # \\n %s # _""",
    " lines\r\n\tand\u00a0odd\u2003\u3000spaces\x1c\x85\u2028 ": "lines and odd spaces",
    "7\u00a0parts\u200bof\ufeffa\u180eword": "# parts\u200bof\ufeffa\u180eword",
    "🙂" * 200 + " 7": "🙂" * 200,
    "c " + "a" * 197 + "7 b": "c # b",
    "x" * 199 + " c": "x" * 199,
    " \n ": "#",
    "null": "null",
    '{"a": [1, null], "b": {"c": true}}': '{"a": # null], "b": {"c": true}}',
}
"""Reasons of deaths, each with its cause: the shortened text, with `#` for details, by which dead runs are grouped."""


def test_a_cause_with_odd_text_selects_exactly_its_runs(cluster: Cluster) -> None:
    cluster.submit(*(cluster.job() for _ in _ODD_REASONS))
    died = dict(zip(_ODD_REASONS, cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join())), strict=True))
    cluster.run(cluster.store.settle([End(run.key, run.fence, "dead", reason) for reason, run in died.items()]))
    assert {reason: cause_of(reason) for reason in _ODD_REASONS} == _ODD_REASONS
    assert {row["cause"] for row in cluster.find("cause")} == set(_ODD_REASONS.values())
    for cause in sorted(set(_ODD_REASONS.values())):
        mine = sorted(run.key for reason, run in died.items() if _ODD_REASONS[reason] == cause)
        assert sorted(_redrive(cluster, DeadFilter(cause=cause)).runs) == mine, cause


def test_history_keeps_who_discarded_a_run_and_its_cause_of_death(cluster: Cluster) -> None:
    key = _died(cluster)
    assert cluster.run(cluster.store.discard(DeadFilter(keys=[key]), "discarded by bob: too late")).runs == [key]
    (past,) = cluster.shown(key.job_id).history
    assert (past["outcome"], past["reason"]) == ("discarded", "discarded by bob: too late; it died of: broken pipe")
    assert cluster.shown(key.job_id).dead == []
