"""Jobs that wait for jobs. Some tests name the report of the same fault in another scheduler."""

from __future__ import annotations

from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest
from rota.sched.base.errors import Conflict, NotFound, Refused, ResultLost, RunFailed
from rota.sched.base.ids import new_job_id
from rota.sched.client.client import Client
from rota.sched.client.members import dead_below, pausing
from rota.sched.gateway import commands
from rota.sched.model.access import Right, Sender
from rota.sched.model.attempts import NO_RESULT, End
from rota.sched.model.edits import Pause, Resume
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from rota.sched.model.needs import Edge
from rota.sched.model.request import Submission, new_job
from rota.sched.store.common.needs import waiters
from rota.sched.store.common.submit import all_or_none, submit_jobs
from rota.sched.store.transaction import transaction
from rota.sched.timing.schedule import Once, after, every

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.model.attempts import Begun
    from rota.sched.model.job import JobRef, NewJob
    from rota.sched.store.conformance.testbed import Cluster

_DAY = 86_400.0


def _call(name: str, **args: Any) -> Call:
    return Call(name, args, "mail")


@dataclass
class Batches:
    """A store with a client, a scheduler and a worker. `running` has the runs that have begun, by handler."""

    __test__ = False
    cluster: Cluster
    client: Client

    def __post_init__(self) -> None:
        self.scheduler, self.worker = self.cluster.join(), self.cluster.join("worker")
        self.running: dict[str, Begun] = {}
        self.store: Any = self.cluster.store

    def submit(self, *needs: Any, **options: Any) -> str:
        """Submits the job `last`. A name stands for a call."""
        members = [_call(each) if isinstance(each, str) and len(each) == 1 else each for each in needs]
        return self.client.submit(_call("last"), needs=members, **options).id

    def sweep(self) -> None:
        found = self.cluster.run(waiters.scan(self.store, waiters.START))
        if ended := [edge for edge in found if edge.ended]:
            self.cluster.run(waiters.settle(self.store, ended))
        if dead := waiters.blocking(found):
            self.cluster.run(waiters.unblock(self.store, dead))

    def start(self) -> list[str]:
        """Sweeps, and begins all that is due. Returns the handlers."""
        self.sweep()
        due = self.cluster.claim(self.scheduler)
        begun = self.cluster.begin(self.worker, *due) if due else []
        self.running |= {run.handler: run for run in begun}
        return sorted(run.handler for run in begun)

    def end(self, names: str, kind: Any = "succeeded", **more: Any) -> None:
        for name in names.split():
            run = self.running[name]
            self.cluster.run(self.store.settle([End(run.key, run.fence, kind, **more)]))

    def id_of(self, name: str) -> str:
        return self.running[name].key.job_id

    def add(self, by: str, name: str, **options: Any) -> None:
        self.keep(new_job(_call(name), Once(), **options)._replace(joins=self.id_of(by)))

    def keep(self, job: NewJob, *, repeated: bool = False) -> JobRef:
        return self.cluster.run(all_or_none(submit_jobs(self.store, [job], repeated=repeated)))[0]

    def states(self, job: str) -> list[str]:
        return [member.state for member in self.client.members(job)]

    def reason(self, job: str) -> str:
        (row,) = self.cluster.shown(job).history
        assert (row["outcome"], row["due_at"]) == ("cancelled", row["scheduled_for"])
        return str(row["reason"])


@pytest.fixture
def batches(cluster: Cluster) -> Iterator[Batches]:
    with closing(Client(cluster.store, "ann")) as client:
        yield Batches(cluster, client)


def test_the_last_step_starts_once_and_only_after_all_members(batches: Batches) -> None:
    """sidekiq-batch#69, good_job#832, solid_queue#142: callbacks fire early, twice or never."""
    last = batches.submit("a", "b", "c", retry={"attempts": 2})
    assert batches.start() == ["a", "b", "c"]
    batches.end("c a", result='{"city": "Łódź", "n": 12345678901234567890}')
    assert batches.start() == []
    assert batches.states(last) == ["succeeded", "running", "succeeded"]
    batches.end("b")
    seen = batches.cluster.run(waiters.scan(batches.store, waiters.START))
    assert batches.start() == ["last"]
    assert not batches.cluster.run(waiters.settle(batches.store, seen)).released  # a second scheduler is late
    assert batches.start() == []
    assert batches.cluster.shown(last).runs[0]["policy"] == {"retry": {"attempts": 2}}
    result = {"city": "Łódź", "n": 12345678901234567890}
    assert [member.result for member in batches.client.members(last)] == [result, None, result]


def test_a_member_that_ends_twice_counts_once(batches: Batches) -> None:
    """sidekiq#4361: the counter of a batch drifts after a repeated job."""
    batches.submit("a", "b")
    batches.start()
    batches.end("a", "release", redispatch=True)
    assert batches.start() == ["a"]
    for _ in range(3):
        batches.end("a")
        assert batches.start() == []
    batches.end("b")
    assert batches.start() == ["last"]


def test_a_dead_member_keeps_the_job_waiting_and_explain_names_the_redrive(batches: Batches) -> None:
    """bullmq#3362, celery#9674: a parent hangs in silence."""
    last = batches.submit("a", "b", "c")
    batches.start()
    batches.end("a", "dead", reason="it failed")
    batches.end("b")
    assert batches.start() == []
    first, second = batches.client.explain(last)
    assert first[1:] == ("It waits for 2 of 3 jobs; one is dead.", f"rota redrive {batches.id_of('a')}")
    assert second.text.startswith(f"It needs job {batches.id_of('c')[:18]}: ")
    assert [(each.job_id, each.reason) for each in batches.client.members(last, state="dead")] == [
        (batches.id_of("a"), "it failed")
    ]
    batches.end("c")
    assert batches.start() == []
    batches.client.redrive(batches.id_of("a"))
    assert batches.start() == ["a"]
    batches.end("a")
    assert batches.start() == ["last"]


@pytest.mark.parametrize("how", ["cancelled", "discarded", "expired"])
def test_a_member_without_success_cancels_the_chain_even_behind_a_stuck_one(batches: Batches, how: str) -> None:
    """oban#949: a cancelled member is missed."""
    member = batches.client.submit(_call("b"), expires=60).id
    chain = [batches.submit(Submission(_call("a"), after(30 * _DAY)), member)]
    while len(chain) < 3:
        chain.append(batches.submit(chain[-1]))
    if how == "cancelled":
        batches.client.cancel(member, reason="over")
    elif how == "expired":
        due = batches.cluster.claim(batches.scheduler)
        batches.cluster.testbed.pass_time(100)
        assert batches.cluster.begins(batches.worker, *due).expired == 1
    else:
        batches.start()
        batches.end("b", "dead")
        batches.client.discard(member, reason="over")
    for _ in chain:
        assert batches.start() == []
    why = batches.reason(chain[0])
    assert (
        why
        == f"it needs job {member}, which {'has' if how == 'expired' else 'was'} {batches.cluster.shown(member).history[0]['reason']}"
    )
    assert batches.reason(chain[2]) == f"it needs job {chain[1]}, which cannot run, because {why}"


def test_regardless_runs_the_job_after_any_outcome_but_waits_for_a_redriven_member(batches: Batches) -> None:
    last = batches.submit("a", "b", "c", "d", regardless=True)
    batches.start()
    batches.end("a b", "dead", reason="it failed")
    batches.end("c", "cancelled", reason="not needed")
    assert batches.start() == []
    batches.client.redrive(batches.id_of("b"))
    batches.end("d")
    assert batches.start() == ["b"]
    batches.end("b", result="7")
    assert batches.start() == ["last"]
    a, b, c, d = batches.client.members(last)
    assert (a.state, a.reason, b.result, c.state, d.succeeded) == ("dead", "it failed", 7, "cancelled", True)
    with pytest.raises(RunFailed, match="not needed"):
        _ = c.result


def test_a_scheduler_notices_a_redrive_that_has_found_the_waiter_locked(
    batches: Batches, monkeypatch: pytest.MonkeyPatch
) -> None:
    batches.submit("a", "b", regardless=True)
    batches.start()
    batches.end("a", "dead")
    assert batches.start() == []
    with monkeypatch.context() as locked:
        locked.setattr("rota.sched.store.common.redrive.after_death", lambda *_: ())
        batches.client.redrive(batches.id_of("a"))
    batches.end("b")
    assert batches.start() == ["a"]
    batches.end("a")
    assert batches.start() == ["last"]


def test_regardless_runs_the_job_after_a_death_at_any_depth(batches: Batches) -> None:
    inner = Submission(_call("merge"), needs=[Submission(_call("part"), needs=[_call("a"), _call("b")])])
    last = batches.submit(inner, "c", regardless=True)
    batches.start()
    batches.end("a", "dead")
    for name in "bc":
        assert batches.start() == []
        batches.end(name)
    assert batches.start() == ["last"]
    merge, _ = batches.client.members(last)
    assert (merge.state, merge.reason) == ("dead", f"it needs job {batches.id_of('a')}, which is dead")
    assert batches.client._do(dead_below(batches.store, last)) == [batches.id_of("a")]
    batches.client.redrive(batches.id_of("a"))
    for name in ("a", "part", "merge"):
        assert batches.start() == [name]
        batches.end(name)


def test_the_last_outcome_of_a_redriven_member_is_noted(batches: Batches) -> None:
    last = batches.submit("a", "b", regardless=True)
    batches.start()
    batches.end("a", "dead")
    batches.sweep()
    batches.client.redrive(batches.id_of("a"))
    assert len(batches.cluster.run(waiters.poll(batches.store, [last], 5))) == 2


def test_a_cancel_reaches_all_waiting_jobs_without_a_scheduler(batches: Batches) -> None:
    member = batches.client.submit(_call("a"), after("1h")).id
    last = batches.submit(batches.submit("b", member))
    batches.client.cancel(member, reason="over")
    assert batches.reason(last).endswith(f"it needs job {member}, which was cancelled by ann: over")


def test_a_cancel_by_filter_takes_a_job_before_its_members(batches: Batches, monkeypatch: Any) -> None:
    monkeypatch.setattr("rota.sched.client.cancel.PORTION", 1)
    batches.submit(*(Submission(_call("a"), after("1h"), key=key) for key in "xy"), regardless=True)
    started: list[str] = []
    done = batches.client.cancel(everything=True, progress=lambda _: started.extend(batches.start()))
    assert (started, len(done.targets)) == ([], 3)


def test_a_cycle_that_an_earlier_release_has_stored_can_be_cancelled(batches: Batches) -> None:
    first = batches.submit(Submission(_call("a"), after("1h")))
    second = batches.submit(first)
    batches.cluster.run(transaction()(batches.store.add_edges)([Edge(first, 1, second, regardless=False)]))
    batches.client.cancel(first, members=True)
    assert list(batches.client.jobs()) == []


def test_a_batch_stops_growing_at_every_depth_after_its_cancel(batches: Batches) -> None:
    last = batches.submit(Submission(_call("merge"), needs=[_call("a")]))
    batches.start()
    batches.client.cancel(last)
    batches.add("a", "b")
    assert batches.start() == []


def test_a_batch_that_exists_for_its_own_sake_grows_although_a_job_that_needed_it_is_cancelled(
    batches: Batches,
) -> None:
    batches.client.cancel(batches.submit(batches.submit("a")))
    batches.start()
    batches.add("a", "b")
    assert batches.start() == ["b"]


def test_a_replacement_ends_the_members_that_exist_only_for_the_batch(batches: Batches) -> None:
    stored = batches.client.submit(_call("stored"), after("1h")).id
    later = [Submission(_call(name), after("1h")) for name in ("own", "shared")]
    keyed = Submission(_call("keyed"), after("1h"), key="its own")
    old = batches.submit(Submission(_call("merge"), needs=[_call("a"), _call("b")]), *later, stored, keyed, key="k")
    batches.client.submit(_call("other"), needs=[list(batches.client.members(old))[2].job_id])
    batches.start()
    batches.end("b", "dead")
    batches.submit("c", key="k", on_conflict="replace")
    assert batches.states(old) == ["cancelled", "cancelled", "scheduled", "scheduled", "scheduled"]
    batches.end("a", "retry", redispatch=True)
    batches.client.redrive(batches.id_of("b"))
    assert batches.start() == ["c"]


@pytest.mark.parametrize("replacements", [1, 2])
def test_the_members_of_a_replacement_wait_for_all_running_old_ones(batches: Batches, replacements: int) -> None:
    batches.submit("a", "b", key="k")
    assert batches.start() == ["a", "b"]
    for n in reversed(range(replacements)):
        inner = Submission(_call("merge"), needs=[_call(f"e{n}")])
        batches.submit(_call(f"c{n}"), _call(f"d{n}"), inner, key="k", on_conflict="replace")
        assert batches.start() == []
    batches.end("a")
    assert batches.start() == []
    held = next(batches.client.runs(state="held"))
    assert batches.client.explain(held["job_id"])[0].remedy == f"rota explain {batches.id_of('b')}"
    batches.end("b", "retry", redispatch=True)
    assert sorted(batches.start()) == ["c0", "d0", "e0"]


def test_a_redriven_member_is_shown_and_cancelled_although_its_death_was_noted(batches: Batches) -> None:
    last = batches.submit("a", "b", "c", regardless=True)
    batches.start()
    batches.end("a b", "dead", reason="it failed")
    assert batches.start() == []
    batches.client.redrive(batches.id_of("a"))
    batches.client.redrive(batches.id_of("b"))
    assert batches.start() == ["a", "b"]
    batches.end("b", result="7")
    a, b, _ = batches.client.members(last)
    assert (a.state, a.reason, b.result) == ("running", None, 7)
    assert batches.client.explain(last)[0].text == "It waits for 2 of 3 jobs."
    assert batches.id_of("a") in batches.client.cancel(last, members=True, running=True).targets


def test_the_last_step_reads_a_death_even_if_a_redrive_follows_its_start(batches: Batches) -> None:
    last = batches.submit("a", regardless=True)
    batches.start()
    batches.end("a", "dead", reason="it failed")
    assert batches.start() == ["last"]
    batches.client.redrive(batches.id_of("a"))
    assert [(each.state, each.reason) for each in batches.client.members(last)] == [("dead", "it failed")]


def test_a_member_whose_result_0_6_has_lost_counts_as_a_success(batches: Batches) -> None:
    last = batches.submit("a", "b")
    batches.start()
    batches.end("a", result="7")
    batches.end("b", result=NO_RESULT)
    assert batches.start() == ["last"]
    a, b = batches.client.members(last)
    assert a.result == 7
    with pytest.raises(ResultLost):
        _ = b.result


def test_outcomes_and_results_outlast_the_history_and_go_with_that_of_the_job(batches: Batches) -> None:
    last = batches.submit("a", "b")
    batches.start()
    batches.end("a", "dead")
    batches.end("b", result="7")
    for _ in range(2):
        batches.cluster.testbed.pass_time(3 * _DAY)
        batches.cluster.run_housekeeping(_DAY)
    assert batches.cluster.shown(batches.id_of("b")).history == []
    batches.client.redrive(batches.id_of("a"))
    assert batches.start() == ["a"]
    batches.end("a")
    assert batches.start() == ["last"]
    assert [member.result for member in batches.client.members(last)] == [None, 7]
    batches.end("last")
    batches.cluster.testbed.pass_time(3 * _DAY)
    batches.cluster.run_housekeeping(_DAY)
    batches.cluster.testbed.pass_time(2 * _DAY)
    batches.cluster.run_housekeeping(_DAY)
    assert batches.cluster.run(transaction()(batches.store.with_edges)([last])) == set()


def test_a_member_of_which_nothing_is_known_is_no_success(batches: Batches) -> None:
    last = batches.submit("a")
    batches.cluster.run(transaction()(batches.store.add_edges)([Edge(last, 1, new_job_id(), regardless=False)]))
    batches.sweep()
    assert "whose outcome is unknown" in batches.reason(last)


def test_a_member_adds_members_to_each_job_that_needs_it(batches: Batches) -> None:
    first = batches.submit("a")
    batches.start()
    second = batches.client.submit(_call("other"), needs=[batches.id_of("a")]).id
    for _ in range(2):
        batches.add("a", "b", key="b")
    batches.add("a", "c", needs=[_call("d")])
    batches.end("a")
    assert batches.start() == ["b", "d"]
    batches.end("b d")
    assert batches.start() == ["c"]
    batches.end("c")
    assert batches.start() == ["last", "other"]
    assert batches.states(first) == batches.states(second) == ["succeeded"] * 3
    with pytest.raises(Refused, match="no job needs"):
        batches.add("last", "e")


def test_stored_members_may_have_ended_and_one_submission_is_one_job(batches: Batches) -> None:
    done = batches.client.submit(_call("a"), key="a")
    batches.start()
    batches.end("a")
    shared = Submission(_call("b"), needs=[done])
    sides = [Submission(_call(name), needs=[shared]) for name in "cd"]
    last = batches.submit(*sides, Submission(_call("a"), key="a"), "key:a", done.id)
    for step in (["b"], ["c", "d"], ["last"]):
        assert batches.start() == step
        batches.end(" ".join(step))
    assert batches.states(last) == ["succeeded"] * 3


def test_a_repeated_submit_stores_no_member_again(batches: Batches) -> None:
    last = batches.submit("a", "b", key="batch")
    assert batches.submit("a", "b", key="batch") == last
    with pytest.raises(Conflict):
        batches.submit("a", "c", key="batch")
    job = new_job(_call("other"), Once(), needs=[_call("c")])
    batches.keep(job)
    for step in (["a", "b", "c"], ["last", "other"], []):
        assert batches.keep(job, repeated=True).id == job.id  # its answer was lost
        assert batches.start() == step
        batches.end(" ".join(step))


def test_an_unknown_job_a_schedule_and_a_cycle_are_refused_and_nothing_is_stored(batches: Batches) -> None:
    schedule = batches.client.submit(_call("s"), every("1h"), name="hourly")
    last = batches.submit("a")
    later = batches.submit(last)
    batches.start()
    before = batches.cluster.stored()
    for member in (new_job_id(), "no such key"):
        with pytest.raises(NotFound, match=member):
            batches.submit("b", member)
    for each in (schedule, "hourly"):
        with pytest.raises(Refused, match="is a schedule"):
            batches.submit("b", each)
    with pytest.raises(Refused, match="cycle"):
        batches.submit("b", Submission(_call("c"), needs=["mine"]), key="mine")
    with pytest.raises(Refused, match="cycle"):
        batches.add("a", "b", needs=[later])
    with pytest.raises(Conflict, match="a call of c"):
        batches.submit(Submission(_call("b"), key="same"), Submission(_call("c"), key="same"))
    assert batches.cluster.stored() == before


def test_no_change_makes_a_waiting_job_due_and_its_own_time_counts(batches: Batches) -> None:
    last = batches.client.submit(_call("last"), after(600), needs=[_call("a")], expires=30).id
    with pytest.raises(Refused, match="waits for other jobs"):
        batches.client.update(last, after(0))
    with pytest.raises(Refused, match="waits for other jobs"):
        batches.client.trigger(last)
    batches.client.update(last, queue="other", timeout=5)
    batches.client.pause(last)
    batches.client.resume(last)
    assert batches.start() == ["a"]
    batches.end("a")
    assert batches.start() == []
    assert batches.cluster.shown(last).needs is None
    batches.cluster.testbed.pass_time(610)
    assert batches.start() == ["last"]


def test_a_cancel_reaches_members_with_job_keys_only_on_request(batches: Batches) -> None:
    inner = Submission(_call("b"), key="b", needs=[Submission(_call("c"), after(60))])
    last = batches.submit(Submission(_call("a"), key="a"), inner, Submission(_call("d"), after(60), key="d"))
    batches.start()
    assert batches.client.cancel(last).job
    assert len(batches.client.cancel(last, members=True, dry_run=True).targets) == 4
    assert batches.states(last) == ["running", "scheduled", "scheduled"]
    done = batches.client.cancel(last, members=True, running=True)
    assert (len(done.targets), done.asked, batches.cluster.stored()) == (4, 1, 0)
    batches.end("a")
    assert batches.start() == []


def test_a_sender_needs_the_rights_for_each_member(batches: Batches) -> None:
    foreign = batches.client.submit(_call("a")).id
    batches.cluster.run(batches.store.access(allow=[Right("bob", "submit", tenant="")]))

    def send(*needs: Any) -> str:
        return batches.keep(new_job(_call("last"), Once(), submitter="bob", scope="bob/", needs=needs)).id

    with pytest.raises(NotFound):
        send(foreign)
    with pytest.raises(Refused, match="a call of b"):
        send(Submission(_call("b"), tenant="acme"))
    assert batches.cluster.stored() == 1
    assert batches.states(send(send(_call("b")))) == ["scheduled"]


@pytest.mark.parametrize("last_end", ["succeeded", "cancelled"])
def test_the_step_for_large_batches_decides_as_a_look_does(batches: Batches, last_end: str) -> None:
    last = batches.submit("a", "b", "c", "d")
    batches.start()

    def advance() -> tuple[int, list[str], list[str]]:
        done = batches.cluster.run(waiters.advance(batches.store, last))
        return done.noted, list(done.released), list(done.cancelled)

    batches.end("a", "dead")
    batches.end("c", result="7")
    assert advance() == (1, [], [])
    batches.client.redrive(batches.id_of("a"))
    batches.start()
    batches.end("a")
    batches.end("b", result="8")
    assert advance() == (2, [], [])
    batches.end("d", last_end)
    assert advance() == ((1, [last], []) if last_end == "succeeded" else (1, [], [last]))
    assert [member.result for member in list(batches.client.members(last))[:3]] == [None, 8, 7]


def test_members_come_in_pages_and_in_their_order(batches: Batches, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiters, "RESULT_PAGE", 2)
    last = batches.submit(*"edcba")
    batches.start()
    for name in "abcde":
        batches.end(name, result=f'"{name}"')
    assert "".join(member.result for member in batches.client.members(last)) == "edcba"
    assert batches.client.get(last).needs["states"] == {"succeeded": 5}  # type: ignore[index]


def test_a_cancelled_batch_stops_growing_unless_another_job_needs_the_member(batches: Batches) -> None:
    first = batches.submit("a")
    batches.start()
    second = batches.submit(batches.id_of("a"))
    batches.client.cancel(first)
    batches.add("a", "b")
    assert batches.start() == ["b"]
    batches.client.cancel(second)
    batches.add("a", "c", needs=[_call("d")])
    assert batches.start() == []
    assert sorted(batches.states(first)) == ["cancelled", "running", "running"]


def test_the_last_step_reads_the_success_of_a_member_that_was_redriven_after_its_release(batches: Batches) -> None:
    last = batches.client.submit(_call("last"), after(600), needs=[_call("a")], regardless=True)
    batches.start()
    batches.end("a", "dead", reason="it failed")
    batches.sweep()
    batches.client.redrive(batches.id_of("a"))
    batches.start()
    batches.end("a", result="7")
    batches.cluster.testbed.pass_time(610)
    assert batches.start() == ["last"]
    assert [member.result for member in batches.client.members(last)] == [7]
    assert batches.client.get(last).state == "running"


def test_the_counts_of_a_large_batch_are_those_of_its_members(batches: Batches) -> None:
    cluster, prefix = batches.cluster, new_job_id()[:24]
    jobs = [
        cluster.job(id=f"{prefix}{n:012x}", handler=f"h{n}", when=after("1h") if n >= 50 else Once()) for n in range(60)
    ]
    cluster.submit(*jobs)
    last = batches.submit(*(job.id for job in jobs[::2]), regardless=True)  # other jobs lie between its members
    batches.start()
    batches.end("h0 h1")
    batches.sweep()
    batches.end("h2 h3")
    batches.end("h4 h5 h6", "dead", reason="no")
    batches.client.redrive(jobs[6].id)
    batches.client.pause(jobs[50].id)
    batches.client.cancel(jobs[52].id)
    states = {"succeeded": 2, "dead": 1, "waiting": 1, "running": 21, "paused": 1, "cancelled": 1, "scheduled": 3}
    needs = cluster.shown(last).needs
    assert needs is not None
    assert (needs["states"], needs["dead"]) == (states, [jobs[4].id])
    assert sorted(batches.states(last)) == sorted(state for state, n in states.items() for _ in range(n))


def test_a_pause_with_members_reaches_all_depths_and_those_that_are_added(batches: Batches) -> None:
    last = batches.submit(Submission(_call("b"), needs=[_call("a"), Submission(_call("c"), after(60))]))
    assert batches.start() == ["a"]
    assert batches.client.pause(last, members=True).members == 3
    batches.add("a", "d", needs=[_call("e")])
    batches.end("a")
    batches.cluster.testbed.pass_time(70)
    assert batches.start() == []
    assert f"rota resume {last} --members" in [reason.remedy for reason in batches.client.explain(last)]
    assert batches.client.resume(last).members == 4
    assert batches.start() == ["c", "e"]


def test_a_plain_pause_leaves_members_with_job_keys_alone_also_after_one_with_members(batches: Batches) -> None:
    last = batches.submit(Submission(_call("a"), key="a"))
    batches.start()
    batches.client.pause(last, members=True)
    batches.client.resume(last)
    done = batches.client.pause(last)
    batches.add("a", "b", key="b")
    assert (done.waits, done.members, batches.start()) == (True, None, ["b"])


def test_the_members_of_a_cancelled_job_can_be_paused_and_resumed(batches: Batches) -> None:
    last = batches.submit(Submission(_call("a"), key="a"))
    batches.client.cancel(last)
    assert (batches.client.pause(last, members=True).members, batches.start()) == (1, [])
    assert (batches.client.resume(last, members=True).members, batches.start()) == (1, ["a"])
    batches.end("a")
    with pytest.raises(NotFound, match="no future"):
        batches.client.pause(last, members=True)


def test_a_sender_resumes_the_added_members_that_its_pause_has_stopped(batches: Batches) -> None:
    batches.client.submit(_call("z"), after(60))  # creates the queue
    batches.cluster.run(batches.store.access(allow=[Right("bob", "submit")]))
    last = batches.keep(new_job(_call("last"), Once(), submitter="bob", scope="bob/", needs=[_call("a")])).id
    batches.start()
    bob = Sender("bob", ["change"])
    batches.client._do(pausing(batches.store, last, Pause("bob", sender=bob, members=True)))
    batches.add("a", "b")
    assert batches.start() == []
    batches.client._do(pausing(batches.store, last, Resume("bob", sender=bob)))
    assert batches.start() == ["b"]


@pytest.mark.parametrize("cancels", [False, True])
def test_the_answer_counts_the_members_that_a_sender_may_not_change(batches: Batches, *, cancels: bool) -> None:
    batches.client.submit(_call("z"), after(60))  # creates the queue
    batches.cluster.run(batches.store.access(allow=[Right("bob", "submit")]))
    last = batches.keep(new_job(_call("last"), Once(), submitter="bob", scope="bob/", needs=[_call("a")])).id
    batches.start()
    batches.add("a", "b")
    bob = Sender("bob", ["change"])
    cancel = commands._cancel_with_members(last, commands.Cancel("bob", sender=bob), batches.store)
    pause = commands._pause(last, Pause("bob", sender=bob, members=True), batches.store)
    assert batches.client._do(cancel if cancels else pause)["forbidden"] == 1
    assert batches.start() == ["b"]


def test_the_counts_have_each_member_at_all_depths_once(batches: Batches) -> None:
    shared = Submission(_call("a"), needs=[_call("e")])
    last = batches.submit(*(Submission(_call(name), needs=[shared]) for name in "bc"))
    batches.start()
    batches.end("e")
    batches.start()
    batches.add("a", "d", needs=[_call("f")])
    needs = batches.cluster.shown(last).needs
    assert needs is not None
    assert (needs["members"], needs["left"], needs["direct"]) == (6, 5, {"members": 2, "states": {"scheduled": 2}})
    listed = Counter(member.state for member in batches.client.members(last, deep=True))
    assert needs["states"] == listed == {"scheduled": 4, "running": 1, "succeeded": 1}


def test_the_counts_leave_out_the_past_of_a_chain(batches: Batches) -> None:
    second = batches.client.submit(_call("b"), needs=[_call("a")])
    last = batches.submit(second.id, Submission(_call("c"), after(60)))
    assert len(list(batches.client.members(last, deep=True))) == 3
    for name in "ab":
        batches.start()
        batches.end(name)
    batches.sweep()
    assert batches.client.get(last).needs["members"] == 2  # type: ignore[index]


@pytest.mark.parametrize("regardless", [False, True])
def test_a_death_blocks_only_the_jobs_that_need_its_success(batches: Batches, *, regardless: bool) -> None:
    last = batches.submit(Submission(_call("b"), needs=[_call("a"), _call("c")], regardless=regardless))
    batches.start()
    batches.end("a", "dead", reason="no")
    reason = batches.client.explain(last)[0]
    assert (reason.text, reason.remedy) == (
        ("It waits for 2 of 3 jobs.", f"rota members {last} --deep")
        if regardless
        else ("It waits for 3 of 3 jobs; one is dead.", f"rota redrive {batches.id_of('a')}")
    )


def _with_parts(batches: Batches) -> tuple[str, dict[str, str]]:
    """Submits a job that needs the chain a, b, the keyed job k, and s, which another job needs, too. Returns the ids."""
    chain = Submission(_call("b"), needs=[_call("a")])
    last = batches.submit(chain, Submission(_call("k"), key="k"), "s")
    ids = {row["handler"]: row["id"] for row in batches.client.jobs()}
    batches.client.submit(_call("other"), needs=[ids["s"]])
    return last, ids


@pytest.mark.parametrize("claimed", [False, True])
@pytest.mark.parametrize("by_filter", [False, True])
def test_a_cancel_reaches_the_members_that_exist_only_for_the_job(batches, by_filter, claimed):
    last, ids = _with_parts(batches)
    published = batches.cluster.claim(batches.scheduler) if claimed else []
    done = batches.client.cancel(handler="last") if by_filter else batches.client.cancel(last)
    assert sorted(done.members) == sorted([ids["a"], ids["b"]])
    assert {batches.client.get(each).state for each in done.members} == {"cancelled"}
    begun = [run.handler for run in batches.cluster.begin(batches.worker, *published)] if claimed else batches.start()
    assert sorted(begun) == ["k", "s"]


def test_a_running_member_of_a_cancelled_job_gets_no_further_attempt(batches):
    last = batches.submit("a")
    batches.start()
    assert batches.client.cancel(last).members == (batches.id_of("a"),)
    batches.end("a", "retry", redispatch=True)
    assert (batches.start(), batches.client.get(batches.id_of("a")).state) == ([], "cancelled")


def test_a_pause_reaches_the_same_members_and_a_resume_ends_only_that_pause(batches):
    last, ids = _with_parts(batches)
    batches.client.pause(ids["b"], by="bob")
    batches.client.resume(ids["a"])
    assert (batches.client.pause(last).members, batches.start()) == (1, ["k", "s"])
    assert (batches.client.resume(last).members, batches.start()) == (1, ["a"])
    assert batches.client.get(ids["b"]).job["paused_by"] == "bob"


def test_a_resume_reaches_a_member_that_was_added_or_has_become_shared_during_the_pause(batches):
    last = batches.submit("a", "r")
    batches.start()
    assert batches.client.pause(last).members == 2
    batches.add("a", "x")
    batches.add("a", "k", key="k")
    batches.end("r", "retry", redispatch=True)
    batches.client.submit(_call("other"), needs=[batches.id_of("r")])
    assert batches.start() == ["k"]
    assert (batches.client.resume(last).members, batches.start()) == (3, ["r", "x"])


def test_a_resume_frees_the_members_of_a_job_that_has_ended_during_its_pause(batches):
    last = batches.submit("a", Submission(_call("k"), key="k"))
    batches.client.pause(last)
    batches.client.cancel("k")
    assert (batches.client.get(last).state, batches.start()) == ("cancelled", [])
    assert (batches.client.resume(last).members, batches.start()) == (1, ["a"])


def test_a_new_batch_starts_after_the_clean_ups_of_the_members_that_it_replaces(batches):
    tidy = {"on_dead": {"own_cancel": {"handler": "tidy", "queue": "mail", "parameter": "run"}}}
    rows = [HandlerRow("a", "shop", "mail", {}, tidy), HandlerRow("tidy", "shop", "mail", {}, {})]
    batches.cluster.run(batches.store.declare(batches.worker, rows, ["mail"]))
    batches.submit("a", key="batch")
    batches.submit("b", key="batch", on_conflict="replace")
    assert batches.start() + batches.start() == ["tidy"]
    batches.end("tidy")
    assert batches.start() + batches.start() == ["b"]


def test_a_member_under_the_key_of_a_cancelled_job_is_refused(batches):
    batches.client.cancel(batches.client.submit(_call("k"), key="k"))
    with pytest.raises(Conflict, match="which will not run"):
        batches.submit(Submission(_call("k"), key="k"))
    assert not [*batches.client.jobs()]
