"""Workers: begin, finish and return runs.

A run begins only with the *dispatch number* of its latest message. The attempt then gets a number, its *fence*, and
the store accepts writes only with the run's current fence. A *sweep* declares workers without heartbeats dead.
"""

import json
from typing import Literal

import pytest
from rota.sched.base.durations import read_duration
from rota.sched.base.errors import Superseded
from rota.sched.model.attempts import NO_RESULT, TOGETHER, End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.names import HandlerRow
from rota.sched.model.policy import Policy, Retry, policy
from rota.sched.timing.schedule import every
lazy from rota.sched.store.conformance.testbed import House

_ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'


def test_begin_gives_a_run_to_its_worker_under_a_new_fence(house: House) -> None:
    _, worker, dispatch, begun = house.started()
    standing = house.standing(begun.key)
    assert (standing.state, standing.owner, standing.fence) == ("running", worker, begun.fence)
    assert begun.fence > dispatch.dispatch
    assert begun.attempt == 1


def test_a_duplicate_message_begins_nothing(house: House) -> None:
    _, worker, dispatch, _ = house.started()
    assert house.begin(worker, dispatch) == []


def test_a_stale_dispatch_number_begins_nothing(house: House) -> None:
    scheduler, worker, dispatch, _ = house.started()
    house.lose(scheduler, worker)
    house.claim(scheduler)
    assert house.begin(house.join("worker"), dispatch) == []


def test_a_dead_worker_cannot_begin_runs(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit()
    (dispatch,) = house.claim(scheduler)
    house.lose(scheduler, worker)
    with pytest.raises(Superseded, match=str(worker)):
        house.begin(worker, dispatch)


def test_a_finished_run_has_one_row_in_history(house: House) -> None:
    *_, begun = house.started()
    end = End(begun.key, begun.fence, "succeeded", result='{"sum": 3}')
    assert house.run(house.store.settle([end])) == {}
    assert house.run(house.store.settle([end])) != {}
    (past,) = house.shown(begun.key.job_id).history
    assert [past[name] for name in ("outcome", "reason", "attempt", "errors", "result")] == [
        "succeeded",
        None,
        1,
        None,
        {"sum": 3},
    ]
    assert house.standing(begun.key).state is None


def test_a_finish_under_another_fence_writes_nothing(house: House) -> None:
    *_, begun = house.started()
    assert house.run(house.store.settle([End(begun.key, begun.fence + 1, "succeeded")])) != {}
    assert house.standing(begun.key).state == "running"


def test_a_superseded_attempt_cannot_write(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    house.lose(scheduler, worker)
    (again,) = house.claim(scheduler)
    (second,) = house.begin(house.join("worker"), again)
    assert house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")])) != {}
    assert house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=1, error=_ERROR)])) != {}
    assert house.run(house.store.settle([End(second.key, second.fence, "succeeded")])) == {}


def test_a_recovered_run_has_no_fence_until_it_begins_again(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    house.lose(scheduler, worker)
    assert house.standing(begun.key).fence is None
    assert house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")])) != {}
    assert house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=1, error=_ERROR)])) != {}
    assert house.standing(begun.key).state == "waiting"


def test_a_retry_under_another_fence_writes_nothing(house: House) -> None:
    *_, begun = house.started()
    assert house.run(house.store.settle([End(begun.key, begun.fence + 1, "retry", seconds=1, error=_ERROR)])) != {}
    assert house.standing(begun.key).state == "running"


def test_only_sweeps_declare_workers_dead(house: House) -> None:
    """A silent worker keeps its run until a sweep. No other worker can begin the run, and the store accepts its result."""
    _, worker, dispatch, begun = house.started()
    house.bed.silence(worker)
    assert house.begin(house.join("worker"), dispatch) == []
    assert house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}


@pytest.mark.parametrize("kind", ["retry", "snooze", "release"])
def test_a_run_with_a_stop_request_cannot_continue(house: House, kind: Literal["retry", "snooze", "release"]) -> None:
    *_, begun = house.started()
    house.cancel(begun.key.job_id, running=True)
    assert house.run(house.store.settle([End(begun.key, begun.fence, kind, seconds=1)])) != {}
    standing = house.standing(begun.key)
    assert (standing.state, standing.fence, standing.cancel_requested) == ("running", begun.fence, True)
    house.run(house.store.settle([End(begun.key, begun.fence, "cancelled", "by its worker", error=_ERROR)]))
    (past,) = house.shown(begun.key.job_id).history
    assert (past["outcome"], past["reason"], len(past["errors"])) == ("cancelled", "cancelled by me@here: over", 1)


def test_a_doubtful_run_with_a_stop_request_is_cancelled(house: House) -> None:
    _, worker, _, begun = house.started()
    house.cancel(begun.key.job_id, running=True)
    assert house.run(house.store.compare(worker, [], [begun.key])) == set()
    assert house.outcomes(begun.key.job_id) == ["cancelled"]


def test_a_run_cancelled_by_its_handler_has_the_handlers_reason(house: House) -> None:
    *_, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "cancelled", "not needed")]))
    assert house.shown(begun.key.job_id).history[0]["reason"] == "not needed"


def test_a_run_keeps_its_first_and_latest_errors(house: House) -> None:
    _, worker, dispatch, begun = house.started()
    for n in range(2, 30):
        error = f'{{"attempt": {n - 1}}}'
        house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=0, error=error)]))
        house.bed.pass_time(1)
        (begun,) = house.begin(worker, dispatch)
    (run,) = house.shown(begun.key.job_id).runs
    kept = [error["attempt"] for error in run["errors"]]
    assert kept == [1, *range(30 - len(kept), 29)]
    assert len(kept) == 20
    assert all(error["at"].endswith("Z") for error in run["errors"])


def test_begin_returns_handler_arguments_and_tenant(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit(house.job(handler="send", args='{"text": "' + "x" * 20_000 + '"}', tenant="acme"))
    (begun,) = house.begin(worker, *house.claim(scheduler))
    assert (begun.handler, begun.tenant, len(json.loads(begun.args)["text"])) == ("send", "acme", 20_000)


def test_only_runs_of_the_given_handlers_begin(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit(house.job(handler="send"), house.job(handler="read"))
    begins = house.begins(worker, *house.claim(scheduler), handlers=["send", "other"])
    assert [b.handler for b in begins.begun] == ["send"]
    (left,) = begins.refused.values()
    assert (left.state, left.handler, left.seconds) == ("waiting", "read", 60)


# Policies, and data that attempts leave behind.


def test_begin_returns_the_jobs_policy(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    own = policy(Retry(attempts=9), timeout=30, expires=60)
    house.submit(house.job(policy=own), house.job())
    begun = [b.policy for b in house.begin(worker, *house.claim(scheduler))]
    assert None in begun
    assert own in [Policy.from_json(json.loads(each)) for each in begun if each]


def test_a_run_that_is_too_late_to_begin_expires(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    late, other = house.job(policy=policy(expires=60)), house.job()
    house.submit(late, other)
    dispatches = house.claim(scheduler)
    house.bed.pass_time(61)
    begins = house.begins(worker, *dispatches)
    assert [b.key.job_id for b in begins.begun] == [other.id]
    assert ([run.state for run in begins.refused.values()], begins.expired) == ([None], 1)
    (past,) = house.shown(late.id).history
    assert past["outcome"] == "expired"
    assert "within 1m of its due time" in past["reason"]


@pytest.mark.parametrize("length", ["250ms", "2.5s", "90s", "26h", "1d3h46m40s", "2w", "365d"])
def test_the_reason_of_an_expired_run_gives_the_length_as_people_write_it(house: House, length: str) -> None:
    scheduler, worker = house.join(), house.join("worker")
    late = house.job(policy=policy(expires=read_duration(length)))
    house.submit(late)
    dispatches = house.claim(scheduler)
    house.bed.pass_time(read_duration(length) + 1)
    house.begins(worker, *dispatches)
    (past,) = house.shown(late.id).history
    assert past["reason"] == f"expired: it could not begin within {length} of its due time"


def test_a_running_run_does_not_expire_but_its_retry_does(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit(house.job(policy=policy(expires=60)))
    dispatches = house.claim(scheduler)
    (begun,) = house.begin(worker, *dispatches)
    house.bed.pass_time(61)
    assert house.begins(worker, *dispatches).expired == 0
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=60, error=_ERROR)]))
    assert house.begins(worker, *dispatches).expired == 1
    assert house.outcomes(begun.key.job_id) == ["expired"]


def test_each_tick_of_a_schedule_expires_on_its_own(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    job = house.job(when=every(60, misfire="run_all"), policy=policy(expires=90))
    house.submit(job)
    house.bed.pass_time(180)
    begins = house.begins(worker, *house.claim(scheduler))
    assert begins.begun
    assert begins.expired


def test_a_run_is_dead_after_an_hour_without_its_handler(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit()
    (dispatch,) = house.claim(scheduler)
    for _ in range(2):
        assert not house.begins(worker, dispatch, handlers=["other"]).deaths
        house.bed.pass_time(1799)
    house.bed.pass_time(10)
    stale = dispatch._replace(dispatch=dispatch.dispatch + 1)
    assert not house.begins(worker, stale, handlers=["other"]).deaths
    begins = house.begins(worker, dispatch, handlers=["other"])
    ((death,), (standing,)) = begins.deaths, begins.refused.values()
    assert death.key.job_id == dispatch.job_id
    assert standing.state is None
    (dead,) = house.shown(dispatch.job_id).dead
    assert dead["reason"] == "unknown handler: no worker of queue mail has had handler send for 1h"
    assert (dead["attempt"], dead["losses"]) == (0, 0)


def test_announcing_a_handler_keeps_its_runs_alive(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit()
    (dispatch,) = house.claim(scheduler)
    house.begins(worker, dispatch, handlers=["other"])
    house.bed.pass_time(3000)
    house.run(house.store.announce([HandlerRow("send", "app", "mail", {})], ["mail"]))
    house.bed.pass_time(3000)
    assert not house.begins(worker, dispatch, handlers=["other"]).deaths
    house.bed.pass_time(700)
    assert len(house.begins(worker, dispatch, handlers=["other"]).deaths) == 1


def test_a_checkpoint_outlives_its_worker(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    assert begun.checkpoint is None
    assert house.run(house.store.settle([End(begun.key, begun.fence, "checkpoint", result='{"page": 7}')])) == {}
    house.lose(scheduler, worker)
    (again,) = house.claim(scheduler)
    (second,) = house.begin(house.join("worker"), again)
    assert second.checkpoint == '{"page": 7}'
    late = End(begun.key, begun.fence, "checkpoint", result='{"page": 8}')
    assert house.run(house.store.settle([late])) != {}, "the write is fenced"
    assert dispatch.dispatch < again.dispatch


def test_a_checkpoint_survives_a_redrive(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    for page in "67":
        house.run(house.store.settle([End(begun.key, begun.fence, "checkpoint", result=page)]))
    house.run(house.store.settle([End(begun.key, begun.fence, "dead", "failed")]))
    house.run(house.store.redrive(DeadFilter([begun.key]), Redrive("ann")))
    (second,) = house.begin(worker, *house.claim(scheduler))
    assert second.checkpoint == "7"


def test_the_dicts_of_checkpoints_and_results_keep_their_order(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    text = '[{"bb": 1, "a": {"a": 2, "bb": 3}}, {"bb": 4, "a": 5}]'
    house.run(house.store.settle([End(begun.key, begun.fence, "checkpoint", result=text)]))
    house.lose(scheduler, worker)
    (second,) = house.begin(house.join("worker"), *house.claim(scheduler))
    house.run(house.store.settle([End(second.key, second.fence, "succeeded", result=text)]))
    assert [second.checkpoint, json.dumps(house.shown(begun.key.job_id).history[0]["result"])] == [text] * 2


def test_only_the_running_attempt_can_report_progress(house: House) -> None:
    _, worker, _, begun = house.started()
    report = End(begun.key, begun.fence, "progress", result='{"fraction": 0.5}')
    late = report._replace(fence=begun.fence + 1, result='{"fraction": 0.9}')
    house.run(house.store.compare(worker, [(begun.key, begun.fence)], progress=[report, late]))
    (run,) = house.shown(begun.key.job_id).runs
    assert run["progress"]["fraction"] == 0.5


def test_a_failed_attempt_is_retried_after_its_delay(house: House) -> None:
    _, worker, dispatch, begun = house.started()
    before = house.now()
    assert house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=60, error=_ERROR)])) == {}
    standing = house.standing(begun.key)
    assert (standing.state, standing.fence) == ("retrying", None)
    assert 59 - (house.now() - before).total_seconds() < standing.seconds <= 60
    assert house.begin(worker, dispatch) == []
    house.bed.pass_time(61)
    (second,) = house.begin(worker, dispatch)
    assert (second.attempt, second.failures) == (2, 1)


def test_a_finish_that_commits_after_the_retry_is_refused(house: House) -> None:
    *_, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=60, error=_ERROR)]))
    assert house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")])) != {}


@pytest.mark.parametrize("kind", ["snooze", "release"])
def test_snooze_and_release_spend_no_attempt(house: House, kind: Literal["snooze", "release"]) -> None:
    _, worker, dispatch, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, kind)]))
    (second,) = house.begin(worker, dispatch)
    assert (second.attempt, second.failures) == (1, 0)


def test_a_dead_run_keeps_all_its_errors(house: House) -> None:
    _, worker, dispatch, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=0, error=_ERROR)]))
    (second,) = house.begin(worker, dispatch)
    house.run(house.store.settle([End(second.key, second.fence, "dead", "two attempts failed", error=_ERROR)]))
    view = house.shown(begun.key.job_id)
    (dead,) = view.dead
    assert (dead["reason"], dead["attempt"], len(dead["errors"])) == ("two attempts failed", 2, 2)
    assert view.history == []


def test_every_interruption_leaves_its_reason(house: House) -> None:
    """A lost answer, worker or message is listed among the run's errors, to explain the delay. It is not a failure."""
    scheduler, worker, dispatch, begun = house.started()
    job_id, key = begun.key.job_id, begun.key

    def entries() -> list[tuple[int, str]]:
        (run,) = house.shown(job_id).runs
        assert all(each["interruption"] and each["message"] and each["at"] for each in run["errors"])
        return [(each["attempt"], each["type"]) for each in run["errors"]]

    house.run(house.store.compare(worker, [], [key]))
    assert entries() == [(1, "AnswerLost")]
    for n in range(2):
        (dispatch,) = house.claim(scheduler)
        worker = house.join("worker")
        (begun,) = house.begin(worker, dispatch)
        assert (begun.attempt, begun.failures, begun.losses) == (1, 0, n)
        house.lose(scheduler, worker)
        assert entries() == [(1, "AnswerLost"), (1, "WorkerLost")], "the last one replaces those of the same type"
    (dispatch,) = house.claim(scheduler)
    assert house.run(house.store.redispatch([(key, dispatch.dispatch)])) == 1
    assert entries()[2:] == [(1, "MessageLost")]
    (dispatch,) = house.claim(scheduler)
    worker = house.join("worker")
    house.begin(worker, dispatch)
    assert house.lose(scheduler, worker).deaths
    (dead,) = house.shown(job_id).dead
    assert [each["type"] for each in dead["errors"]] == ["AnswerLost", "WorkerLost", "MessageLost", "WorkerLost"]


def test_a_result_that_a_worker_of_0_6_has_not_delivered_is_lost(house: House) -> None:
    *_, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "succeeded", result=NO_RESULT)]))
    assert house.shown(begun.key.job_id).history[0]["late_result"] == "lost"


def test_a_begin_says_whether_the_latest_failure_lets_the_run_share_a_call(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    marked, plain = json.dumps({"type": "RetryAfter", TOGETHER: True}), json.dumps({"type": "ValueError"})
    seen = [begun.together]
    for error in (marked, json.dumps({"type": "Snooze", "interruption": True}), plain):
        house.run(house.store.settle([End(begun.key, begun.fence, "retry", error=error, redispatch=True)]))
        (begun,) = house.begin(worker, *house.claim(scheduler))
        seen.append(begun.together)
    assert seen == [False, True, True, False]
