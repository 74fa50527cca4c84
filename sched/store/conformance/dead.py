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
from rota.sched.model.policy import policy
lazy from rota.sched.store.conformance.testbed import House
lazy from rota.sched.store.views import Row

_ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'
_BY = Redrive("ann@here")
_LONG_AGO, _FAR_OFF = datetime(2000, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)


def _die(house: House, begun: Begun) -> RunKey:
    house.run(house.store.settle([End(begun.key, begun.fence, "dead", "broken pipe", error=_ERROR)]))
    return begun.key


def _died(house: House) -> RunKey:
    *_, begun = house.started()
    return _die(house, begun)


def _redrive(house: House, which: DeadFilter, how: Redrive = _BY) -> DeadResult:
    return house.run(house.store.redrive(which, how))


def _dies_again(house: House, key: RunKey) -> None:
    _redrive(house, DeadFilter(keys=[key]))
    (again,) = house.claim(house.join())
    _die(house, house.begin(house.join("worker"), again)[0])


def _live(house: House, key: RunKey) -> Row:
    (run,) = house.shown(key.job_id).runs
    return run


def _at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def test_a_dead_job_is_found_by_its_key_after_the_key_has_expired(house: House) -> None:
    house.submit(job := house.job(key="invoice-7"))
    (dispatch,) = house.claim(house.join())
    _die(house, house.begin(house.join("worker"), dispatch)[0])
    house.bed.pass_time(8 * 86_400)
    assert house.run(house.store.show("invoice-7")).id == job.id


def test_a_redriven_run_can_get_new_arguments(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    key = _die(house, begun)
    assert _redrive(house, DeadFilter(keys=[key]), Redrive("ann@here", '{"n": 2}')).runs == [key]
    assert house.begin(worker, dispatch) == []
    (again,) = house.claim(scheduler)
    assert house.args_of(again) == {"n": 2}
    (second,) = house.begin(worker, again)
    assert second.attempt == 1
    assert house.shown(key.job_id).dead == []


def test_each_redrive_is_recorded_in_the_lineage(house: House) -> None:
    key = _died(house)
    _dies_again(house, key)
    _redrive(house, DeadFilter(keys=[key]), Redrive("bob", '{"n": 2}'))
    run = _live(house, key)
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


def test_an_ended_run_keeps_its_lineage(house: House) -> None:
    key = _died(house)
    _dies_again(house, key)
    (dead,) = house.shown(key.job_id).dead
    assert (dead["redrives"], dead["attempt"], len(dead["errors"])) == (1, 1, 2)
    house.run(house.store.discard(DeadFilter(keys=[key]), "discarded by bob"))
    (past,) = house.shown(key.job_id).history
    assert [each["by"] for each in past["lineage"]] == ["ann@here"]


def test_runs_that_reached_max_redrives_stay_dead(house: House) -> None:
    once, never = _died(house), _died(house)
    _dies_again(house, once)
    done = _redrive(house, DeadFilter(queue="mail", max_redrives=1))
    assert (done.runs, done.left) == ([never], {once: SPARED})
    assert _redrive(house, DeadFilter(queue="mail", max_redrives=2)).runs == [once]


def test_expires_counts_from_the_redrive(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    job = house.job(policy=policy(None, None, 60))
    house.submit(job)
    (begun,) = house.begin(worker, *house.claim(scheduler))
    key = _die(house, begun)
    house.bed.pass_time(3600)
    _redrive(house, DeadFilter(keys=[key]), Redrive("ann@here", per_second=0.1))
    run = _live(house, key)
    assert run["due_at"] == run["ready_at"]
    (again,) = house.claim(scheduler)
    assert house.begin(worker, again)[0].schedule_lag < 60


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
def test_a_dry_run_matches_the_same_dead_runs_and_changes_nothing(house: House, which: DeadFilter, found: bool) -> None:
    key = _died(house)
    house.submit(house.job(queue="other"))
    expected = [key] if found else []
    if which.handler == "sent":
        with pytest.raises(NotFound):
            _redrive(house, which)
        return
    for txn in (house.store.discard(which, "by ann"), house.store.redrive(which, _BY)):
        assert house.run(replace(txn, dry=True)).runs == expected
    assert len(house.shown(key.job_id).dead) == 1
    assert _redrive(house, which).runs == expected


def test_a_limit_takes_the_oldest_runs_and_reports_that_more_match(house: House) -> None:
    first, second = _died(house), _died(house)
    done = _redrive(house, DeadFilter(queue="mail", limit=1))
    assert (done.runs, done.more) == ([first], True)
    done = _redrive(house, DeadFilter(queue="mail", limit=1))
    assert (done.runs, done.more) == ([second], False)


def test_new_arguments_must_fit_the_handler(house: House) -> None:
    key = _died(house)
    schema = {"type": "object", "properties": {"n": {"type": "integer"}}, "required": ["n"]}
    house.run(house.store.announce([HandlerRow("send", "app", "mail", schema)], ["mail"]))
    done = _redrive(house, DeadFilter(queue="mail"), Redrive("ann@here", "{}"))
    assert (done.runs, list(done.left), done.misfits) == ([], [key], set(done.left.values()))
    assert "needs the argument 'n'" in done.left[key]
    assert _redrive(house, DeadFilter(queue="mail"), Redrive("ann@here", '{"n": 2}')).runs == [key]


def test_a_redrive_rate_applies_across_batches(house: House) -> None:
    keys = [_died(house) for _ in range(3)]
    how = Redrive("ann@here", per_second=0.01)
    first = _redrive(house, DeadFilter(portion=2), how)
    assert (first.runs, first.total) == (keys[:2], 3)
    assert first.rest is not None
    times = [_at(_live(house, key)["ready_at"]) for key in keys[:2]]
    later = _died(house)
    assert _redrive(house, first.rest, how).runs == keys[2:]
    times.append(_at(_live(house, keys[2])["ready_at"]))
    assert [round((b - a).total_seconds(), 3) for a, b in itertools.pairwise(times)] == [100, 100]
    assert len(house.shown(later.job_id).dead) == 1, "it died after the first batch was read"


def test_a_run_that_is_not_dead_is_skipped_with_the_reason(house: House) -> None:
    def why(key: RunKey) -> str:
        done = _redrive(house, DeadFilter(keys=[key]))
        assert done.runs == []
        return done.left[key]

    key = _died(house)
    assert "there is no job" in why(RunKey(new_job_id(), key.scheduled_for))
    assert "there is no such run" in why(RunKey(key.job_id, "2020-01-01T00:00:00.000000Z"))
    assert _redrive(house, DeadFilter(keys=[key])).runs == [key]
    assert "it is not dead but waiting" in why(key)
    house.cancel(key.job_id)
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


def test_a_cause_with_odd_text_selects_exactly_its_runs(house: House) -> None:
    house.submit(*(house.job() for _ in _ODD_REASONS))
    died = dict(zip(_ODD_REASONS, house.begin(house.join("worker"), *house.claim(house.join())), strict=True))
    house.run(house.store.settle([End(run.key, run.fence, "dead", reason) for reason, run in died.items()]))
    assert {reason: cause_of(reason) for reason in _ODD_REASONS} == _ODD_REASONS
    assert {row["cause"] for row in house.find("cause")} == set(_ODD_REASONS.values())
    for cause in sorted(set(_ODD_REASONS.values())):
        mine = sorted(run.key for reason, run in died.items() if _ODD_REASONS[reason] == cause)
        assert sorted(_redrive(house, DeadFilter(cause=cause)).runs) == mine, cause


def test_history_keeps_who_discarded_a_run_and_its_cause_of_death(house: House) -> None:
    key = _died(house)
    assert house.run(house.store.discard(DeadFilter(keys=[key]), "discarded by bob: too late")).runs == [key]
    (past,) = house.shown(key.job_id).history
    assert (past["outcome"], past["reason"]) == ("discarded", "discarded by bob: too late; it died of: broken pipe")
    assert house.shown(key.job_id).dead == []
