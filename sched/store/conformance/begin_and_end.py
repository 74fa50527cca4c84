"""Workers begin, finish and return runs. A begin needs the latest dispatch number, and a write the current fence."""

import json
from typing import Literal

import pytest
from rota.sched.base.durations import read_duration
from rota.sched.base.errors import Superseded
from rota.sched.model.attempts import NO_RESULT, TOGETHER, End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.names import HandlerRow
from rota.sched.model.retry_and_policy import Policy, Retry, policy
from rota.sched.timing.schedule import every
lazy from rota.sched.store.conformance.testbed import Cluster

_ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'


def test_begin_gives_a_run_to_its_worker_under_a_new_fence(cluster: Cluster) -> None:
    _, worker, dispatch, begun = cluster.started()
    standing = cluster.standing(begun.key)
    assert (standing.state, standing.owner, standing.fence) == ("running", worker, begun.fence)
    assert begun.fence > dispatch.dispatch
    assert begun.attempt == 1


def test_a_duplicate_message_begins_nothing(cluster: Cluster) -> None:
    _, worker, dispatch, _ = cluster.started()
    assert cluster.begin(worker, dispatch) == []


def test_a_stale_dispatch_number_begins_nothing(cluster: Cluster) -> None:
    scheduler, worker, dispatch, _ = cluster.started()
    cluster.lose(scheduler, worker)
    cluster.claim(scheduler)
    assert cluster.begin(cluster.join("worker"), dispatch) == []


def test_a_dead_worker_cannot_begin_runs(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    cluster.lose(scheduler, worker)
    with pytest.raises(Superseded, match=str(worker)):
        cluster.begin(worker, dispatch)


def test_a_finished_run_has_one_row_in_history(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    end = End(begun.key, begun.fence, "succeeded", result='{"sum": 3}')
    assert cluster.run(cluster.store.settle([end])) == {}
    assert cluster.run(cluster.store.settle([end])) != {}
    (past,) = cluster.shown(begun.key.job_id).history
    assert [past[name] for name in ("outcome", "reason", "attempt", "errors", "result")] == [
        "succeeded",
        None,
        1,
        None,
        {"sum": 3},
    ]
    assert cluster.standing(begun.key).state is None


def test_a_finish_under_another_fence_writes_nothing(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence + 1, "succeeded")])) != {}
    assert cluster.standing(begun.key).state == "running"


def test_a_superseded_attempt_cannot_write(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    cluster.lose(scheduler, worker)
    (again,) = cluster.claim(scheduler)
    (second,) = cluster.begin(cluster.join("worker"), again)
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) != {}
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=1, error=_ERROR)])) != {}
    assert cluster.run(cluster.store.settle([End(second.key, second.fence, "succeeded")])) == {}


def test_a_recovered_run_has_no_fence_until_it_begins_again(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    cluster.lose(scheduler, worker)
    assert cluster.standing(begun.key).fence is None
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) != {}
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=1, error=_ERROR)])) != {}
    assert cluster.standing(begun.key).state == "waiting"


def test_a_retry_under_another_fence_writes_nothing(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence + 1, "retry", seconds=1, error=_ERROR)])) != {}
    assert cluster.standing(begun.key).state == "running"


def test_only_sweeps_declare_workers_dead(cluster: Cluster) -> None:
    """A silent worker keeps its run until a sweep. No other worker can begin the run, and the store accepts its result."""
    _, worker, dispatch, begun = cluster.started()
    cluster.testbed.silence(worker)
    assert cluster.begin(cluster.join("worker"), dispatch) == []
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}


@pytest.mark.parametrize("kind", ["retry", "snooze", "release"])
def test_a_run_with_a_stop_request_cannot_continue(
    cluster: Cluster, kind: Literal["retry", "snooze", "release"]
) -> None:
    *_, begun = cluster.started()
    cluster.cancel(begun.key.job_id, running=True)
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, kind, seconds=1)])) != {}
    standing = cluster.standing(begun.key)
    assert (standing.state, standing.fence, standing.cancel_requested) == ("running", begun.fence, True)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "cancelled", "by its worker", error=_ERROR)]))
    (past,) = cluster.shown(begun.key.job_id).history
    assert (past["outcome"], past["reason"], len(past["errors"])) == ("cancelled", "cancelled by me@here: over", 1)


def test_a_doubtful_run_with_a_stop_request_is_cancelled(cluster: Cluster) -> None:
    _, worker, _, begun = cluster.started()
    cluster.cancel(begun.key.job_id, running=True)
    assert cluster.run(cluster.store.compare(worker, [], [begun.key])) == set()
    assert cluster.outcomes(begun.key.job_id) == ["cancelled"]


def test_a_run_cancelled_by_its_handler_has_the_handlers_reason(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "cancelled", "not needed")]))
    assert cluster.shown(begun.key.job_id).history[0]["reason"] == "not needed"


def test_a_run_keeps_its_first_and_latest_errors(cluster: Cluster) -> None:
    _, worker, dispatch, begun = cluster.started()
    for n in range(2, 30):
        error = f'{{"attempt": {n - 1}}}'
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=0, error=error)]))
        cluster.testbed.pass_time(1)
        (begun,) = cluster.begin(worker, dispatch)
    (run,) = cluster.shown(begun.key.job_id).runs
    kept = [error["attempt"] for error in run["errors"]]
    assert kept == [1, *range(30 - len(kept), 29)]
    assert len(kept) == 20
    assert all(error["at"].endswith("Z") for error in run["errors"])


def test_begin_returns_handler_arguments_and_tenant(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(handler="send", args='{"text": "' + "x" * 20_000 + '"}', tenant="acme"))
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    assert (begun.handler, begun.tenant, len(json.loads(begun.args)["text"])) == ("send", "acme", 20_000)


def test_only_runs_of_the_given_handlers_begin(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(handler="send"), cluster.job(handler="read"))
    begins = cluster.begins(worker, *cluster.claim(scheduler), handlers=["send", "other"])
    assert [b.handler for b in begins.begun] == ["send"]
    (left,) = begins.refused.values()
    assert (left.state, left.handler, left.seconds) == ("waiting", "read", 60)


# Policies, and data that attempts leave behind.


def test_begin_returns_the_jobs_policy(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    own = policy(Retry(attempts=9), timeout=30, expires=60)
    cluster.submit(cluster.job(policy=own), cluster.job())
    begun = [b.policy for b in cluster.begin(worker, *cluster.claim(scheduler))]
    assert None in begun
    assert own in [Policy.from_json(json.loads(each)) for each in begun if each]


def test_a_run_that_is_too_late_to_begin_expires(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    late, other = cluster.job(policy=policy(expires=60)), cluster.job()
    cluster.submit(late, other)
    dispatches = cluster.claim(scheduler)
    cluster.testbed.pass_time(61)
    begins = cluster.begins(worker, *dispatches)
    assert [b.key.job_id for b in begins.begun] == [other.id]
    assert ([run.state for run in begins.refused.values()], begins.expired) == ([None], 1)
    (past,) = cluster.shown(late.id).history
    assert past["outcome"] == "expired"
    assert "within 1m of its due time" in past["reason"]


@pytest.mark.parametrize("length", ["250ms", "2.5s", "90s", "26h", "1d3h46m40s", "2w", "365d"])
def test_the_reason_of_an_expired_run_gives_the_length_as_people_write_it(cluster: Cluster, length: str) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    late = cluster.job(policy=policy(expires=read_duration(length)))
    cluster.submit(late)
    dispatches = cluster.claim(scheduler)
    cluster.testbed.pass_time(read_duration(length) + 1)
    cluster.begins(worker, *dispatches)
    (past,) = cluster.shown(late.id).history
    assert past["reason"] == f"expired: it could not begin within {length} of its due time"


def test_a_running_run_does_not_expire_but_its_retry_does(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(policy=policy(expires=60)))
    dispatches = cluster.claim(scheduler)
    (begun,) = cluster.begin(worker, *dispatches)
    cluster.testbed.pass_time(61)
    assert cluster.begins(worker, *dispatches).expired == 0
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=60, error=_ERROR)]))
    assert cluster.begins(worker, *dispatches).expired == 1
    assert cluster.outcomes(begun.key.job_id) == ["expired"]


def test_each_tick_of_a_schedule_expires_on_its_own(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    job = cluster.job(when=every(60, misfire="run_all"), policy=policy(expires=90))
    cluster.submit(job)
    cluster.testbed.pass_time(180)
    begins = cluster.begins(worker, *cluster.claim(scheduler))
    assert begins.begun
    assert begins.expired


def test_a_run_is_dead_after_an_hour_without_its_handler(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    for _ in range(2):
        assert not cluster.begins(worker, dispatch, handlers=["other"]).deaths
        cluster.testbed.pass_time(1799)
    cluster.testbed.pass_time(10)
    stale = dispatch._replace(dispatch=dispatch.dispatch + 1)
    assert not cluster.begins(worker, stale, handlers=["other"]).deaths
    begins = cluster.begins(worker, dispatch, handlers=["other"])
    ((death,), (standing,)) = begins.deaths, begins.refused.values()
    assert death.key.job_id == dispatch.job_id
    assert standing.state is None
    (dead,) = cluster.shown(dispatch.job_id).dead
    assert dead["reason"] == "unknown handler: no worker of queue mail has had handler send for 1h"
    assert (dead["attempt"], dead["losses"]) == (0, 0)


def test_announcing_a_handler_keeps_its_runs_alive(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    cluster.begins(worker, dispatch, handlers=["other"])
    cluster.testbed.pass_time(3000)
    cluster.run(cluster.store.announce([HandlerRow("send", "app", "mail", {})], ["mail"]))
    cluster.testbed.pass_time(3000)
    assert not cluster.begins(worker, dispatch, handlers=["other"]).deaths
    cluster.testbed.pass_time(700)
    assert len(cluster.begins(worker, dispatch, handlers=["other"]).deaths) == 1


def test_a_checkpoint_outlives_its_worker(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    assert begun.checkpoint is None
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "checkpoint", result='{"page": 7}')])) == {}
    cluster.lose(scheduler, worker)
    (again,) = cluster.claim(scheduler)
    (second,) = cluster.begin(cluster.join("worker"), again)
    assert second.checkpoint == '{"page": 7}'
    late = End(begun.key, begun.fence, "checkpoint", result='{"page": 8}')
    assert cluster.run(cluster.store.settle([late])) != {}, "the write is fenced"
    assert dispatch.dispatch < again.dispatch


def test_a_checkpoint_survives_a_redrive(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    for page in "67":
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "checkpoint", result=page)]))
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "failed")]))
    cluster.run(cluster.store.redrive(DeadFilter([begun.key]), Redrive("ann")))
    (second,) = cluster.begin(worker, *cluster.claim(scheduler))
    assert second.checkpoint == "7"


def test_the_dicts_of_checkpoints_and_results_keep_their_order(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    text = '[{"bb": 1, "a": {"a": 2, "bb": 3}}, {"bb": 4, "a": 5}]'
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "checkpoint", result=text)]))
    cluster.lose(scheduler, worker)
    (second,) = cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
    cluster.run(cluster.store.settle([End(second.key, second.fence, "succeeded", result=text)]))
    assert [second.checkpoint, json.dumps(cluster.shown(begun.key.job_id).history[0]["result"])] == [text] * 2


def test_only_the_running_attempt_can_report_progress(cluster: Cluster) -> None:
    _, worker, _, begun = cluster.started()
    report = End(begun.key, begun.fence, "progress", result='{"fraction": 0.5}')
    late = report._replace(fence=begun.fence + 1, result='{"fraction": 0.9}')
    cluster.run(cluster.store.compare(worker, [(begun.key, begun.fence)], progress=[report, late]))
    (run,) = cluster.shown(begun.key.job_id).runs
    assert run["progress"]["fraction"] == 0.5


def test_a_failed_attempt_is_retried_after_its_delay(cluster: Cluster) -> None:
    _, worker, dispatch, begun = cluster.started()
    before = cluster.now()
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=60, error=_ERROR)])) == {}
    standing = cluster.standing(begun.key)
    assert (standing.state, standing.fence) == ("retrying", None)
    assert 59 - (cluster.now() - before).total_seconds() < standing.seconds <= 60
    assert cluster.begin(worker, dispatch) == []
    cluster.testbed.pass_time(61)
    (second,) = cluster.begin(worker, dispatch)
    assert (second.attempt, second.failures) == (2, 1)


def test_a_finish_that_commits_after_the_retry_is_refused(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=60, error=_ERROR)]))
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) != {}


@pytest.mark.parametrize("kind", ["snooze", "release"])
def test_snooze_and_release_spend_no_attempt(cluster: Cluster, kind: Literal["snooze", "release"]) -> None:
    _, worker, dispatch, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, kind)]))
    (second,) = cluster.begin(worker, dispatch)
    assert (second.attempt, second.failures) == (1, 0)


def test_a_dead_run_keeps_all_its_errors(cluster: Cluster) -> None:
    _, worker, dispatch, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=0, error=_ERROR)]))
    (second,) = cluster.begin(worker, dispatch)
    cluster.run(cluster.store.settle([End(second.key, second.fence, "dead", "two attempts failed", error=_ERROR)]))
    view = cluster.shown(begun.key.job_id)
    (dead,) = view.dead
    assert (dead["reason"], dead["attempt"], len(dead["errors"])) == ("two attempts failed", 2, 2)
    assert view.history == []


def test_every_interruption_leaves_its_reason(cluster: Cluster) -> None:
    """A lost answer, worker or message is listed among the run's errors, to explain the delay. It is not a failure."""
    scheduler, worker, dispatch, begun = cluster.started()
    job_id, key = begun.key.job_id, begun.key

    def entries() -> list[tuple[int, str]]:
        (run,) = cluster.shown(job_id).runs
        assert all(each["interruption"] and each["message"] and each["at"] for each in run["errors"])
        return [(each["attempt"], each["type"]) for each in run["errors"]]

    cluster.run(cluster.store.compare(worker, [], [key]))
    assert entries() == [(1, "AnswerLost")]
    for n in range(2):
        (dispatch,) = cluster.claim(scheduler)
        worker = cluster.join("worker")
        (begun,) = cluster.begin(worker, dispatch)
        assert (begun.attempt, begun.failures, begun.losses) == (1, 0, n)
        cluster.lose(scheduler, worker)
        assert entries() == [(1, "AnswerLost"), (1, "WorkerLost")], "the last one replaces those of the same type"
    (dispatch,) = cluster.claim(scheduler)
    assert cluster.run(cluster.store.redispatch([(key, dispatch.dispatch)])) == 1
    assert entries()[2:] == [(1, "MessageLost")]
    (dispatch,) = cluster.claim(scheduler)
    worker = cluster.join("worker")
    cluster.begin(worker, dispatch)
    assert cluster.lose(scheduler, worker).deaths
    (dead,) = cluster.shown(job_id).dead
    assert [each["type"] for each in dead["errors"]] == ["AnswerLost", "WorkerLost", "MessageLost", "WorkerLost"]


def test_a_result_that_a_worker_of_0_6_has_not_delivered_is_lost(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded", result=NO_RESULT)]))
    assert cluster.shown(begun.key.job_id).history[0]["late_result"] == "lost"


def test_a_begin_says_whether_the_latest_failure_lets_the_run_share_a_call(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    marked, plain = json.dumps({"type": "RetryAfter", TOGETHER: True}), json.dumps({"type": "ValueError"})
    seen = [begun.together]
    for error in (marked, json.dumps({"type": "Snooze", "interruption": True}), plain):
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", error=error, redispatch=True)]))
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        seen.append(begun.together)
    assert seen == [False, True, True, False]
