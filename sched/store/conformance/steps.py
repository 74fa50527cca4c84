"""Steps, waits and signals, and the checkpoint and latest error of a step that has no result yet."""

import json
from typing import Any

import pytest
from rota.sched.base.errors import Conflict, NotFound, Refused
from rota.sched.base.ids import new_job_id
from rota.sched.model.attempts import Begun, End, EndKind, entry
from rota.sched.model.dead import DeadFilter, DeadResult, Redrive
from rota.sched.model.retry_and_policy import policy
from rota.sched.model.steps import NewSignal, Step, Wait, call_name
from rota.sched.store.common import steps as _common
from rota.sched.store.common.submit import all_or_none, submit_jobs
from rota.sched.timing.schedule import every
lazy from rota.sched.store.conformance.testbed import Cluster

_HOUR = 3600.0


class _Flow:
    """A job, with the requests that a worker makes for the steps of its latest attempt."""

    run: Begun

    def __init__(self, cluster: Cluster, *, begin: bool = True, **fields: Any) -> None:
        self.cluster, self.store = cluster, cluster.store
        self.scheduler, self.worker = cluster.join(), cluster.join("worker")
        cluster.run(submit_jobs(cluster.store, [job := cluster.job(**fields)]))
        self.id = job.id
        if begin:
            assert self.begins()

    def begins(self, after: float = 0.0) -> bool:
        """Lets time pass, and begins an attempt if one is due."""
        if after:
            self.cluster.testbed.pass_time(after)
        if begun := self.cluster.begin(self.worker, *self.cluster.claim(self.scheduler)):
            (self.run,) = begun
        return bool(begun)

    def end(self, kind: EndKind, reason: str | None = None, **more: Any) -> bool:
        """Returns whether the store has accepted the report."""
        return not self.cluster.run(
            self.cluster.store.settle([End(self.run.key, self.run.fence, kind, reason, **more)])
        )

    def step(self, name: str, result: object = None, number: int = 1) -> bool:
        return self.end(
            "step", name, result=json.dumps(result), number=number, outcome_number=number, after_outcome=number - 1
        )

    def decide(self, name: str, *signals: str, seconds: float | None = None, number: int = 1) -> Step | None:
        wait = Wait(name, number, list(signals), seconds, outcome_number=number, after_outcome=number - 1)
        return self.cluster.run(_common.decide(self.store, self.run.key, self.run.fence, wait))

    def wait(self, name: str, *signals: str, seconds: float | None = None, number: int = 1) -> object:
        """Returns "open", "timeout", or the name and the value of the signal that has ended the wait."""
        step = self.decide(name, *signals, seconds=seconds, number=number)
        assert step is not None
        if step.signal_name is not None:
            return step.signal_name, json.loads(str(step.result))
        return "timeout" if step.ended_at else "open"

    def sleep(self, *waits: str, seconds: float = 0.0) -> None:
        assert self.end("snooze", sleeps=json.dumps(waits), seconds=seconds, redispatch=True)

    def keep(self, *rows: Step, **how: Any) -> list[Step] | None:
        kept = self.cluster.run(_common.keep_calls(self.store, self.run.key, self.run.fence, rows, **how))
        return None if kept is None else kept[1]

    def signal(self, name: str, value: object = None, *, key: str = "", to: str = "", tick: str | None = None) -> bool:
        """Returns whether the signal is new."""
        signal = NewSignal(name, json.dumps(value), key or new_job_id(), "ann@here")
        return not self.cluster.run(_common.send_signal(self.store, to or self.id, tick, signal)).duplicate

    def steps(self, name: str | None = None) -> list[Step]:
        found = self.cluster.run(_common.stored_steps(self.store, self.run.key, name))
        return sorted(found, key=lambda step: step.number)

    def unread(self) -> list[str]:
        _, signals, _ = self.cluster.run(_common.shown(self.store, self.id, [self.run.key.scheduled_for]))
        return sorted({each["signal_name"] for each in signals if each["taken_by"] is None})

    def redrive(self, from_step: str | None = None) -> DeadResult:
        how = Redrive("ann@here", from_step=from_step, still_wanted=from_step is not None)
        return self.cluster.run(self.cluster.store.redrive(DeadFilter(keys=[self.run.key]), how))


def _call(name: str, **fields: Any) -> Step:
    return Step(call_name(name, 1), 1, "", None, call_of=name, **fields)


# Steps.


def test_a_step_is_stored_once_and_a_later_attempt_reads_it(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    assert flow.step("pay", {"city": "Łódź"})
    assert not flow.step("pay", "again")
    assert flow.end("release", redispatch=True)
    assert flow.begins()
    assert not flow.step("pay", "later")
    assert flow.step("Pay", None, 2)
    assert [
        (each.step_name, json.loads(str(each.result)), each.outcome_number, each.after_outcome) for each in flow.steps()
    ] == [
        ("pay", {"city": "Łódź"}, 1, 0),
        ("Pay", None, 2, 1),
    ]
    assert ([each.number for each in flow.steps("Pay")], flow.steps("other")) == ([2], [])


@pytest.mark.parametrize("kind", ["release", "retry", "snooze"])
def test_a_begin_says_whether_an_earlier_attempt_has_stored_a_step(cluster: Cluster, kind: EndKind) -> None:
    flow, error = _Flow(cluster), entry(1, "KeyError", "no truck")
    assert (flow.end(kind, error=error, redispatch=True), flow.begins(), flow.run.has_steps) == (True, True, False)
    assert flow.step("pay")
    assert (flow.end(kind, error=error, redispatch=True), flow.begins(), flow.run.has_steps) == (True, True, True)


@pytest.mark.parametrize("state", ["released", "begun again", "ended"])
def test_an_attempt_that_has_lost_its_run_stores_no_step_wait_or_call(cluster: Cluster, state: str) -> None:
    flow = _Flow(cluster)
    old = flow.run
    flow.signal("go")
    assert flow.end("dead" if state == "ended" else "release", redispatch=True)
    if state == "begun again":
        assert flow.begins()
        flow.run = old
    assert (flow.step("pay"), flow.decide("wait", "go"), flow.keep(_call("pay"))) == (False, None, None)
    assert (flow.steps(), flow.unread()) == ([], ["go"])


@pytest.mark.parametrize(("progress", "attempt"), [("step", 2), ("ended wait", 2), ("open wait", 3)])
def test_only_a_step_that_ends_renews_the_attempts(cluster: Cluster, progress: str, attempt: int) -> None:
    flow = _Flow(cluster)
    assert flow.end("retry", redispatch=True)
    assert flow.begins()
    if progress == "step":
        flow.step("pay")
    else:
        flow.wait("rest", seconds=0.0 if progress == "ended wait" else _HOUR)
    assert flow.end("retry", redispatch=True)
    assert flow.begins()
    assert flow.run.attempt == attempt


# Waits.


def test_a_run_sleeps_until_its_first_wait_ends_and_spends_no_attempt(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    assert [flow.wait("short", seconds=_HOUR), flow.wait("long", seconds=3 * _HOUR, number=2)] == ["open"] * 2
    flow.sleep("long", "short")
    assert [run["job_id"] for run in cluster.find("run", state="sleeping")] == [flow.id]
    cluster.testbed.pass_time(_HOUR - 600)
    cluster.sweep("mail")  # a sleeping run has no message, and is not lost
    assert (flow.begins(), flow.begins(after=601), flow.run.attempt) == (False, True, 1)
    assert [flow.wait("short", seconds=_HOUR), flow.wait("long", seconds=0.0, number=2)] == ["timeout", "open"]
    flow.sleep("long", seconds=600.0)
    assert (flow.begins(), flow.begins(after=601)) == (False, True)


def test_only_a_signal_that_a_run_waits_for_wakes_it(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    assert flow.wait("answer", "yes", "no") == "open"
    flow.sleep("answer")
    assert [len(cluster.find("run", awaits=name)) for name in ("no", "n")] == [1, 0]
    flow.signal("other")
    assert not flow.begins(after=24 * _HOUR)
    assert cluster.find("run", awaits="yes")
    flow.signal("no", {"by": "Łódź"})
    assert not cluster.find("run", awaits="yes")
    assert flow.begins()
    assert (flow.wait("answer", "yes", "no"), flow.unread()) == (("no", {"by": "Łódź"}), ["other"])


def test_a_signal_that_comes_while_the_run_falls_asleep_wakes_it(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    assert flow.wait("wait", "go") == "open"
    flow.signal("go", "now")
    flow.sleep("wait")
    assert (flow.begins(), flow.wait("wait", "go")) == (True, ("go", "now"))


def test_a_signal_after_the_deadline_of_a_wait_stays_for_the_next_one(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.wait("first", "go", seconds=_HOUR)
    cluster.testbed.pass_time(_HOUR + 1)
    flow.signal("go", 1)
    assert (flow.wait("first", "go", seconds=_HOUR), flow.wait("next", "go", number=2)) == ("timeout", ("go", 1))


def test_a_wait_that_the_run_does_not_sleep_for_wakes_it_neither_by_time_nor_by_signal(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.wait("removed", "go", seconds=_HOUR)
    flow.wait("rest", seconds=3 * _HOUR, number=2)
    flow.sleep("rest")
    flow.signal("go", 1)
    assert (flow.begins(after=2 * _HOUR), flow.begins(after=_HOUR + 1)) == (False, True)
    assert flow.wait("removed", "go", seconds=_HOUR) == ("go", 1)


def test_a_cancel_ends_a_sleeping_run_at_once(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.wait("wait", "go")
    flow.sleep("wait")
    assert (cluster.cancel(flow.id).runs, cluster.outcomes(flow.id)) == (1, ["cancelled"])


# Signals.


def test_signals_can_come_before_the_run_and_each_is_taken_once_the_oldest_first(cluster: Cluster) -> None:
    flow = _Flow(cluster, begin=False)
    for n, name in enumerate("bab"):
        flow.signal(name, n)
        cluster.testbed.pass_time(1)
    assert [each["value"] for each in cluster.run(_common.shown(flow.store, flow.id, []))[1]] == [0, 1, 2]
    assert flow.begins()
    for _ in range(2):  # a wait that has ended keeps its outcome
        assert [flow.wait(f"wait {n}", "a", "b", number=n) for n in (1, 2)] == [("b", 0), ("a", 1)]
    assert [flow.wait(f"wait {n}", "a", "b", number=n) for n in (3, 4)] == [("b", 2), "open"]


def test_the_key_of_a_signal_makes_it_idempotent_even_after_the_end_of_the_job(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    assert [flow.signal("go", 1, key=key) for key in ("k", "k", "K")] == [True, False, True]
    for name, value in ("go", 2), ("stop", 1):
        with pytest.raises(Conflict):
            flow.signal(name, value, key="k")
    assert [flow.wait(f"wait {n}", "go", number=n) for n in (1, 2, 3)] == [("go", 1), ("go", 1), "open"]
    assert flow.end("succeeded")
    assert not flow.signal("go", 1, key="k")
    with pytest.raises(Refused, match="has ended"):
        flow.signal("go")
    with pytest.raises(NotFound):
        flow.signal("go", to=new_job_id())


def test_each_run_of_a_schedule_has_its_own_steps_and_signals(cluster: Cluster) -> None:
    flow = _Flow(cluster, begin=False, when=every("1h"), name="hourly")
    assert flow.begins(after=_HOUR + 1)
    first = flow.run
    assert (flow.step("pay"), flow.wait("wait", "go", number=2)) == (True, "open")
    flow.sleep("wait")
    assert flow.begins(after=_HOUR + 60)
    assert (flow.steps(), flow.wait("wait", "go")) == ([], "open")
    flow.sleep("wait")
    with pytest.raises(Refused, match="JOB@TIME"):
        flow.signal("go", to="hourly")
    with pytest.raises(NotFound):
        flow.signal("go", to="hourly", tick="2001-01-01T00:00:00.000000Z")
    flow.signal("go", to="hourly", tick=first.key.scheduled_for)
    assert flow.unread() == []
    assert (flow.begins(), flow.run.key, flow.unread()) == (True, first.key, ["go"])


def test_a_cancelled_wait_gives_its_signal_back(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.signal("a", 1)
    flow.signal("b", 2)
    assert (flow.wait("winner", "a"), flow.wait("loser", "b", number=2)) == (("a", 1), ("b", 2))
    assert flow.keep(cancelled=["loser"]) == []
    assert ([each.step_name for each in flow.steps()], flow.unread()) == (["winner"], ["b"])
    assert flow.wait("next", "a", "b", number=3) == ("b", 2)


@pytest.mark.parametrize("state", ["ended", "running"])
def test_a_successor_gets_the_unread_signals_and_knows_the_keys_of_the_others(cluster: Cluster, state: str) -> None:
    flow = _Flow(cluster, key="chat")
    flow.signal("go", 1, key="taken")
    assert flow.wait("wait", "go") == ("go", 1)
    flow.signal("go", 2, key="unread")
    if state == "ended":
        assert flow.end("succeeded")
    job = cluster.job(key="chat", request="next", on_conflict="replace")
    submit = all_or_none(submit_jobs(cluster.store, [job]))
    cluster.run(_common.with_signals(flow.store, submit, [(flow.run.key, job)], flow.run.fence))
    assert flow.unread() == []
    if state == "running":
        assert flow.end("succeeded")
    assert (flow.begins(after=2), flow.run.key.job_id) == (True, job.id)
    assert not flow.signal("go", 1, key="taken", to=job.id)
    assert not flow.signal("go", 2, key="unread", to=job.id)
    assert [flow.wait(f"wait {n}", "go", number=n) for n in (1, 2)] == [("go", 2), "open"]


# Calls.


def test_a_call_keeps_its_checkpoint_and_its_latest_error_until_it_ends(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.keep(_call("pay", checkpoint="7"))
    flow.keep(_call("pay", error="KeyError: 1", attempts=1))
    (call,) = flow.steps()
    assert (call.checkpoint, call.error, call.attempts, call.ended_at) == ("7", "KeyError: 1", 1, None)
    flow.keep(ends=[call._replace(error="KeyError: 'Łódź'", attempts=2, result='["Łódź"]')])
    (ended,) = flow.steps()
    assert (ended.call_of, ended.error, ended.attempts) == ("pay", "KeyError: 'Łódź'", 2)
    assert json.loads(str(ended.result)) == ["Łódź"]
    assert flow.keep(ends=[_call("pay", error="late")]) == flow.steps() == [ended]
    shown, *_ = cluster.run(_common.shown(flow.store, flow.id, [flow.run.key.scheduled_for]))
    assert [(row["step_name"], row["error"]) for row in shown] == [("pay", ended.error)]


def test_a_run_sleeps_through_the_backoff_of_a_call(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.keep(call := _call("pay", error="KeyError", attempts=1), backoff=_HOUR)
    flow.sleep(call.step_name)
    assert (flow.begins(after=_HOUR - 600), flow.begins(after=601)) == (False, True)


# Redrives.


@pytest.mark.parametrize(("from_step", "kept"), [(None, "abcd"), ("b", "ac")])
def test_a_redrive_forgets_only_its_step_and_those_that_began_after_it(
    cluster: Cluster, from_step: str | None, kept: str
) -> None:
    flow = _Flow(cluster)
    flow.step("a")
    flow.step("b", number=2)
    flow.end("step", "c", result="null", number=3, outcome_number=3, after_outcome=1)  # it ran beside b
    flow.step("d", number=4)
    assert flow.end("dead")
    assert (list(flow.redrive("unknown").left), flow.begins()) == ([flow.run.key], False)
    assert (flow.redrive(from_step).runs, flow.begins()) == ([flow.run.key], True)
    assert [each.step_name for each in flow.steps()] == list(kept)


def test_a_redrive_forgets_a_finished_step_only_if_that_is_still_wanted(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    flow.step("a")
    assert flow.end("dead")
    done = cluster.run(cluster.store.redrive(DeadFilter(keys=[flow.run.key]), Redrive("ann@here", from_step="a")))
    assert (done.kinds, [each.step_name for each in flow.steps()]) == ({flow.run.key: "risky"}, ["a"])


def test_a_redrive_from_a_step_forgets_the_signals_that_the_repeated_waits_have_taken(cluster: Cluster) -> None:
    flow = _Flow(cluster)
    for n in (1, 2):
        flow.signal("go", n, key=f"key {n}")
        assert flow.wait(f"wait {n}", "go", number=n) == ("go", n)
    flow.signal("other")
    assert flow.end("dead")
    flow.redrive("wait 2")
    assert (flow.begins(), flow.unread(), flow.wait("wait 2", "go", number=2)) == (True, ["other"], "open")
    assert [flow.signal("go", n, key=f"key {n}") for n in (1, 2)] == [False, True]


@pytest.mark.parametrize("order_key", [None, "account"])
@pytest.mark.parametrize("done", ["nothing", "failed call", "step", "sleep"])
def test_a_redriven_run_expires_only_if_it_has_not_got_anywhere(
    cluster: Cluster, done: str, order_key: str | None
) -> None:
    flow = _Flow(cluster, policy=policy(expires=60), order_key=order_key)
    if done == "failed call":
        flow.keep(_call("a", error="no", attempts=1))
    elif done == "step":
        flow.step("a")
    elif done == "sleep":
        flow.wait("a", "go")
        flow.sleep("a", seconds=10)
        assert flow.begins(after=11)
    assert flow.end("dead")
    flow.redrive()
    (dispatch,) = cluster.claim(flow.scheduler)
    cluster.testbed.pass_time(61)
    begins = cluster.begins(flow.worker, dispatch)
    assert (len(begins.begun), begins.expired) == ((1, 0) if done in {"step", "sleep"} else (0, 1))
