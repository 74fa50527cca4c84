"""Limits on how many runs execute at once, or how often they start. A run is held until all its limits allow it.

The limit key is the argument `n`. The keys of a limit start runs round-robin.
"""

import json
from collections import Counter
from typing import Any

import pytest
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Begun, Dispatch, End
from rota.sched.model.edits import Pause, Resume
from rota.sched.model.limits import (
    Breaker,
    Each,
    EnforceLimits,
    Limit,
    LimitChange,
    PauseLimit,
    ReportOutcomes,
    SetLimit,
    StoredLimit,
    UnsetLimit,
)
from rota.sched.model.limits.gates import stored_key
from rota.sched.model.names import HandlerRow
from rota.sched.model.request import args_text
from rota.sched.timing.schedule import Schedule, every
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.views import Row

_ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'


class _Gate:
    """A handler with a limit, a scheduler and a worker."""

    def __init__(self, cluster: Cluster, limit: Limit | None = None) -> None:
        self.cluster = cluster
        self.scheduler, self.worker = cluster.join(), cluster.join("worker")
        if limit is not None:
            self.announce(limit)

    def announce(self, limit: Limit | None) -> None:
        options = {"limit": {"name": limit.name, **limit.rules()}} if limit else {}
        self.cluster.run(self.cluster.store.announce([HandlerRow("send", "app", "mail", {}, options)], ["mail"]))
        self.change(EnforceLimits())

    def change(self, change: LimitChange | None = None) -> dict[str, Row]:
        """Changes a limit. Returns all limits by name."""
        if change is not None:
            self.cluster.run(self.cluster.store.limits(change))
        return {row["name"]: row for row in self.cluster.run(self.cluster.store.limits())}

    def submit(self, *keys: int, **job: Any) -> None:
        """Submits a job for each key, in this order."""
        for key in keys:
            self.cluster.submit(self.cluster.job(args=f'{{"n":{key}}}', **job))

    def claim(self) -> list[Dispatch]:
        return self.cluster.claim(self.scheduler)

    def begin(self) -> list[Begun]:
        """Claims and begins all runs that their limits allow."""
        dispatches = self.claim()
        return self.cluster.begin(self.worker, *dispatches) if dispatches else []

    def end(self, *begun: Begun, **how: Any) -> None:
        ends = [End(run.key, run.fence, **{"kind": "succeeded", **how}) for run in begun]
        assert self.cluster.run(self.cluster.store.settle(ends)) == {}

    def keys(self, number: int) -> list[str]:
        """The keys of the next runs, which run one after the other."""
        found = []
        for _ in range(number):
            (begun,) = self.begin()
            found.append(begun.args.strip('{}"n: '))
            self.end(begun)
        return found

    def states(self) -> Counter[str]:
        return Counter(row["state"] for row in self.cluster.find("run", limit=None))


def test_runs_are_held_until_their_limit_has_room(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=2))
    gate.submit(*range(5))
    begun = gate.begin()
    assert (len(begun), gate.states()) == (2, Counter(running=2, held=3))
    assert gate.claim() == []
    row = gate.change()["stripe"]
    assert (row["active"], row["held"], row["handlers"], row["rules"]) == (2, 3, ["send"], "2 running")
    gate.end(begun[0])
    assert len(gate.begin()) == 1
    assert cluster.run(cluster.store.status()).runs["held"] == 2
    other = cluster.job(handler="other")
    cluster.submit(other)
    assert [dispatch.job_id for dispatch in gate.claim()] == [other.id]


def test_a_run_that_is_published_takes_a_slot(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=2))
    gate.submit(*range(4))
    assert len(gate.claim()) == 2
    assert gate.claim() == []


def test_a_retry_gives_up_its_slot_and_waits_for_another_one(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    gate.submit(1, 2)
    (first,) = gate.begin()
    assert first.limited
    gate.end(first, kind="retry", seconds=60, error=_ERROR, redispatch=True)
    (second,) = gate.begin()
    cluster.testbed.pass_time(61)
    assert gate.claim() == []
    assert gate.states() == Counter(running=1, held=1)
    gate.end(second)
    (again,) = gate.begin()
    assert (again.key, again.attempt) == (first.key, 2)


def test_keys_take_turns(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1, key="n"))
    gate.submit(1, 1, 1, 1, 2, 2, 3)
    assert gate.keys(7) == ["1", "2", "3", "1", "2", "1", "1"]


_ODD_KEYS: list[tuple[Any, str]] = [
    *((text, text) for text in ("Łódź", "ŁÓDŹ", "a ", "a", "", "007", "🙂", "a\u00a0b", "a\x7fb", "job:7", '["job:')),
    *((text, text) for text in ("a_b", 'a"b', "a'b", "a\\b", "a\nb", "a\x01b")),
    ("x" * 59, "x" * 59),
    *((text, stored_key(text)) for text in ("x" * 60, "é🙂" * 40, "é🙂" * 41, "\x01" * 20, 'a"\\\n' * 2000)),
    (None, ""),
    (True, "true"),
    (-7, "-7"),
    (10**30, "1" + "0" * 30),
    (7.0, "7.0"),
    (-0.0, "0.0"),
    (1.5e-7, "0.00000015"),
    (1e16, "10000000000000000.0"),
    ([], "[]"),
    ([1, 'é"', None, 1e-5], '[1, "é\\"", null, 0.00001]'),
    ({"aa": {"é": 1}, "b": False}, '{"b": false, "aa": {"é": 1}}'),
]
"""Values of the argument `n`, each with the text that a store must use as its key."""


def test_odd_values_have_the_same_keys_in_every_store(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1, key="n"))
    jobs, keys = [cluster.job(args=args_text({"n": value})) for value, _ in _ODD_KEYS], [key for _, key in _ODD_KEYS]
    cluster.submit(*jobs)
    gate.claim()
    stored = {row["job_id"]: row["limits"] for row in cluster.find("run")}
    assert [stored[job.id] for job in jobs] == [["mail", ["stripe", key]] for key in keys]
    limit = StoredLimit("stripe", code={"key": "n"})
    assert [limit.key_of(None, job.args) for job in jobs] == keys


def test_the_key_tenant_is_the_argument_of_that_name_or_else_the_jobs_tenant(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1, key="tenant"))
    gate.change(SetLimit("queue:mail", running=9))
    arguments: list[dict[str, Any]] = [{"tenant": "acme"}, {"tenant": None}, {}]
    jobs = [cluster.job(args=args_text(args), tenant="own") for args in arguments]
    cluster.submit(*jobs)
    gate.claim()
    stored = {row["job_id"]: row["limits"][1:] for row in cluster.find("run")}
    assert [stored[job.id] for job in jobs] == [
        [["stripe", key], ["queue:mail", "own"]] for key in ("acme", "own", "own")
    ]


def test_a_rule_for_an_odd_key_applies_to_that_key_alone(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", key="n", each=Each(running=1)))
    gate.change(SetLimit("stripe", key='a"b', running=3))
    cluster.submit(*(cluster.job(args=args_text({"n": key})) for key in ('a"b', "a_b", "A_b") * 4))
    assert Counter(json.loads(run.args)["n"] for run in gate.begin()) == {'a"b': 3, "a_b": 1, "A_b": 1}


@pytest.mark.parametrize("start", ["x" * 60, "CORP\\" * 400, "\x01" * 30], ids=["plain", "long", "escaped"])
def test_keys_that_begin_alike_are_different_keys(cluster: Cluster, start: str) -> None:
    gate = _Gate(cluster, Limit("stripe", key="n", each=Each(running=1)))
    gate.change(SetLimit("stripe", key=start, running=2))
    gate.change(SetLimit("stripe", key=f"{start}a", running=3))
    gate.change(SetLimit("stripe", key=stored_key(f"{start}b"), running=4))
    gate.change(SetLimit("stripe", key=f"{start}c", running=5))
    gate.change(UnsetLimit("stripe", key=f"{start}c"))
    cluster.submit(*(cluster.job(args=args_text({"n": start + end})) for end in ("", "a", "b", "c", "A", "a ") * 5))
    started = Counter(json.loads(run.args)["n"].removeprefix(start) for run in gate.begin())
    assert started == {"": 2, "a": 3, "b": 4, "c": 1, "A": 1, "a ": 1}


def test_an_error_names_only_a_few_of_many_limits(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    for n in range(12):
        gate.change(SetLimit(f"tenant:t{n}", running=1))
    with pytest.raises(NotFound, match="and more") as caught:
        gate.change(SetLimit("stripe", running=2))
    assert str(caught.value).count("tenant:t") == 10


def test_a_key_with_the_longest_text_passes_limits_with_the_longest_names(cluster: Cluster) -> None:
    name = "n" * 100
    gate = _Gate(cluster, Limit(name, running=1, key="n"))
    cluster.submit(cluster.job(args=args_text({"n": "\x01" * 60}), queue=name, tenant=name))
    gate.change(SetLimit(f"queue:{name}", running=1))
    gate.change(SetLimit(f"tenant:{name}", running=1))
    assert len(gate.begin()) == 1


def test_a_key_is_not_taken_for_the_limit_of_a_job(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1, key="n"))
    cluster.submit(cluster.job(args='{"n":"job:7"}'))
    gate.begin()
    gate.change(SetLimit("stripe", running=2))
    assert [row["limits"] for row in cluster.find("run")] == [["mail", ["stripe", "job:7"]]]


def test_a_key_with_a_weight_has_several_runs_in_each_round(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1, key="n"))
    gate.change(SetLimit("stripe", key="2", weight=2))
    gate.submit(1, 1, 1, 2, 2, 2, 2)
    assert gate.keys(7) == ["1", "2", "2", "1", "2", "2", "1"]


def test_each_key_can_have_a_limit(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=4, key="n", each=Each(running=1)))
    gate.submit(1, 1, 1, 2, 3)
    assert len(gate.begin()) == 3
    gate.change(SetLimit("stripe", key="1", running=2))
    assert len(gate.begin()) == 1


def test_a_tenant_and_a_queue_can_have_limits(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.change(SetLimit("tenant:acme", running=1))
    gate.change(SetLimit("queue:mail", running=3))
    gate.submit(1, 2, 3, tenant="acme")
    gate.submit(4, 5, 6, tenant="other")
    begun = gate.begin()
    assert Counter(run.tenant for run in begun) == Counter(acme=1, other=2)
    gate.change(UnsetLimit("queue:mail"))
    assert [run.tenant for run in gate.begin()] == ["other"]
    assert set(gate.change()) == {"tenant:acme"}


def test_a_rate_delays_starts(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", rate="1/h"))
    gate.submit(*range(5))
    assert len(gate.begin()) == 1
    assert gate.claim() == []
    cluster.testbed.pass_time(3600.0)
    assert len(gate.claim()) == 1  # no worker begins it
    cluster.testbed.pass_time(36_000.0)
    assert gate.claim() == []
    assert gate.states() == Counter(running=1, waiting=1, held=3)


def test_a_slow_rate_for_each_key_counts_from_the_latest_start_of_that_key(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", key="n", each=Each(rate="1/h")))
    gate.submit(1, 2, 3, 1, 2, 3)
    assert len(gate.begin()) == 3
    assert gate.claim() == []
    gate.change(SetLimit("stripe", key="1", rate="1/d"))
    cluster.testbed.pass_time(3601.0)
    cluster.run_housekeeping()
    assert len(gate.begin()) == 2


def test_a_paused_limit_takes_back_what_has_not_begun(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=2))
    gate.submit(1, 2, 3)
    published = gate.claim()
    (begun,) = cluster.begin(gate.worker, published[0])
    row = gate.change(PauseLimit("stripe", 60.0, "ann@here", "too many"))["stripe"]
    assert (row["paused_by"], row["paused_reason"]) == ("ann@here", "too many")
    assert cluster.begin(gate.worker, published[1]) == []
    gate.end(begun)
    assert gate.claim() == []
    assert gate.states() == Counter(held=2)
    cluster.testbed.pass_time(61)
    assert len(gate.begin()) == 2


def test_a_limit_can_be_paused_until_it_is_resumed(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=2))
    gate.change(PauseLimit("stripe", None, "ann@here"))
    gate.submit(1)
    cluster.testbed.pass_time(86_400)
    assert gate.claim() == []
    assert [gate.change()["stripe"][name] for name in ("paused", "paused_until")] == [True, None]
    gate.change(PauseLimit("stripe", 0, "ann@here"))
    assert len(gate.claim()) == 1


def test_a_new_limit_applies_to_runs_that_are_already_published(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.submit(1, 2, 3)
    published = gate.claim()
    assert len(published) == 3
    gate.announce(Limit("stripe", running=1))
    assert cluster.begin(gate.worker, *published) == []
    assert len(gate.begin()) == 1
    gate.announce(None)
    assert gate.change() == {}
    assert len(gate.begin()) == 2


def test_held_runs_pass_limits_that_have_changed(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    gate.submit(1, 2, 3, 4, tenant="acme")
    (begun,) = gate.begin()
    gate.announce(Limit("stripe-api", running=2))
    gate.end(begun)
    two = gate.begin()
    assert (len(two), gate.states()) == (2, Counter(running=2, held=1))
    gate.change(SetLimit("tenant:acme", running=1))
    gate.end(two[0])
    assert gate.claim() == []
    assert set(gate.change()) == {"stripe-api", "tenant:acme"}


def test_a_retry_passes_a_limit_that_is_newer_than_its_run(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.submit(1, 2)
    first, second = gate.begin()
    gate.end(first, kind="retry", seconds=60, error=_ERROR)
    gate.change(PauseLimit("queue:mail", 3600, "me"))
    gate.end(second, kind="retry", seconds=60, error=_ERROR)
    cluster.testbed.pass_time(61)
    assert gate.claim() == []
    assert gate.states() == Counter(held=2)


def test_a_run_without_a_worker_does_not_block_a_limit(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.change(SetLimit("tenant:acme", running=1, rate="1/s"))
    cluster.submit(cluster.job(handler="missing", tenant="acme"))
    assert not cluster.begins(gate.worker, *gate.claim(), handlers=["send"]).begun
    gate.submit(1, tenant="acme")
    cluster.testbed.pass_time(1.1)
    assert len(gate.begin()) == 1


def test_groups_of_a_limit_do_not_starve_each_other(cluster: Cluster) -> None:
    """Two queues share a limit, and tenants start runs round-robin in one of them."""
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("stripe", running=1))
    gate.change(SetLimit("queue:mail", running=9))
    gate.submit(*[1] * 20, tenant="acme")
    gate.submit(*[2] * 20, tenant="zeta")
    gate.submit(3, queue="other")
    assert set(gate.keys(20)) == {"1", "2", "3"}, "the order of the queues is random"


def test_a_breaker_opens_and_lets_more_and_more_runs_through(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", breaker=Breaker(on=(OSError,), of=4, pause="30s", cap="40s")))
    gate.submit(*range(20))
    first = gate.begin()
    assert len(first) == 20

    def report(outcomes: str) -> str | None:
        row = gate.change(ReportOutcomes("stripe", outcomes, "worker 1", "ConnectionError: refused"))["stripe"]
        return str(row["paused_reason"]) if row["paused"] else None

    assert (report("001"), report("01")) == (None, "its breaker is open: ConnectionError: refused")
    gate.end(*first, kind="snooze", seconds=1, redispatch=True)
    cluster.testbed.pass_time(20)
    assert gate.claim() == []
    assert not gate.change()["stripe"]["trying"]
    cluster.testbed.pass_time(11)
    (probe,) = gate.begin()
    assert gate.claim() == []
    assert gate.change()["stripe"]["trying"]
    assert report("1") is not None
    gate.end(probe, kind="snooze", seconds=1, redispatch=True)
    cluster.testbed.pass_time(31)
    assert gate.claim() == []
    cluster.testbed.pass_time(11)
    for level in (1, 2, 4, 8, 5):
        begun = gate.begin()
        assert len(begun) == level
        gate.end(*begun)


def test_a_held_run_is_recovered_after_its_late_start(cluster: Cluster) -> None:
    """The search for runs of dead workers starts at the oldest live run. It must not move past a run that is held."""
    gate = _Gate(cluster, Limit("stripe", running=1))
    gate.change(PauseLimit("stripe", None, "me"))
    gate.submit(1)
    assert gate.claim() == []
    for _ in range(2):
        cluster.testbed.pass_time(3600)
        cluster.recover(gate.scheduler)
    gate.change(PauseLimit("stripe", 0, "me"))
    (begun,) = gate.begin()
    assert cluster.lose(gate.scheduler, gate.worker).requeued == 1
    gate.worker = cluster.join("worker")
    (again,) = gate.begin()
    assert again.key == begun.key


def test_ticks_are_held_like_other_runs(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    for overlap in ("allow", "wait"):
        cluster.submit(cluster.job(when=every(60, overlap=overlap)))
    cluster.testbed.pass_time(60.5)
    (begun,) = gate.begin()
    assert gate.states() == Counter(running=1, held=1)
    gate.end(begun)
    assert len(gate.begin()) == 1


def test_held_runs_of_a_paused_queue_do_not_start(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    gate.submit(1, 2)
    (begun,) = gate.begin()
    cluster.change("mail", Pause("me", queue=True))
    gate.end(begun)
    assert gate.claim() == []
    cluster.change("mail", Resume("me", queue=True))
    assert len(gate.claim()) == 1


def test_a_held_run_says_what_it_waits_for(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    jobs = [cluster.job() for _ in range(3)]
    for job in jobs:
        cluster.submit(job)
    (begun,) = gate.begin()
    assert begun.key.job_id == jobs[0].id
    (run,) = cluster.shown(jobs[2].id).runs
    assert [run["waits"][name] for name in ("limit", "why", "ahead")] == ["stripe", "1 of 1 runs are active", 1]
    (run,) = cluster.shown(jobs[0].id).runs
    assert "waits" not in run


def test_changes_of_unknown_limits_are_refused(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    for change in (SetLimit("strip", running=2), UnsetLimit("queue:mail"), PauseLimit("strip", 60.0, "me")):
        with pytest.raises(NotFound, match="known: stripe"):
            gate.change(change)
    for change in (SetLimit("stripe", key="a", running=1), UnsetLimit("stripe", key="a")):
        with pytest.raises(UsageError, match="has no keys"):
            gate.change(change)


def test_a_limit_of_another_job_does_not_hold_a_run(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1))
    gate.submit(1, 2)
    gate.begin()
    other = cluster.job(handler="other", queue="mail")
    cluster.submit(other)
    (dispatch,) = gate.claim()
    assert RunKey(dispatch.job_id, dispatch.scheduled_for).job_id == other.id


def test_missed_ticks_start_in_order_although_they_need_several_claims(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rota.sched.timing.due_ticks.PER_CLAIM", 3)
    scheduler = cluster.join()
    cluster.run(cluster.store.limits(SetLimit("queue:mail", running=1)))
    cluster.submit(cluster.job(when=Schedule(every=600, overlap="allow", misfire="run_all")))
    cluster.testbed.pass_time(8 * 600 + 1)
    dispatches = [each for _ in range(4) for each in cluster.claim(scheduler)]
    worker, ticks = cluster.join("worker"), []
    while dispatches:
        (begun,) = cluster.begin(worker, *dispatches)
        assert cluster.claim(scheduler) == []
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
        ticks.append(begun.key.scheduled_for)
        dispatches = cluster.claim(scheduler)
    assert (len(ticks), ticks) == (8, sorted(ticks))
