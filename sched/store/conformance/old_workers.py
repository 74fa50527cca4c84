"""Runs that a worker leaves to others, because it lacks their handler, does not know their arguments, or is lost."""

import pytest
from rota.sched.model.attempts import End, entry
from rota.sched.model.limits import SetLimit
lazy from rota.sched.store.conformance.testbed import House


def test_deferred_runs_give_up_their_slots_and_messages_and_pass_their_limit_again(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.run(house.store.limits(SetLimit("queue:mail", running=2)))
    house.submit(*(house.job() for _ in range(4)))
    deferred = []
    for _ in range(2):
        published = house.claim(scheduler)
        assert len(published) == 2
        refused = house.begins(worker, *published, handlers=["other"]).refused
        assert [standing.dispatch for standing in refused.values()] == [None, None]
        deferred += published
    house.bed.pass_time(61)
    assert house.begin(worker, *deferred) == []
    again = house.claim(scheduler)
    assert (len(again), house.claim(scheduler)) == (2, [])
    assert [run.attempt for run in house.begin(worker, *again)] == [1, 1]


def test_a_limited_run_is_dead_after_an_hour_without_its_handler(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.run(house.store.limits(SetLimit("queue:mail", running=1)))
    house.submit()
    deaths = []
    for _ in range(3):
        deaths.append(len(house.begins(worker, *house.claim(scheduler), handlers=["other"]).deaths))
        house.bed.pass_time(2000)
    assert deaths == [0, 0, 1]


def test_the_next_attempt_learns_since_when_the_arguments_are_unknown(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    seen = [begun.unknown_at]
    for error in (entry(1, "UnknownArgument", "no such argument", unknown_at="1.5"), entry(1, "Snooze", "later")):
        house.run(house.store.settle([End(begun.key, begun.fence, "snooze", error=error, redispatch=True)]))
        (begun,) = house.begin(worker, *house.claim(scheduler))
        seen.append(begun.unknown_at)
    assert seen == [None, "1.5", None]


@pytest.mark.parametrize("limit_first", [True, False])
def test_the_message_of_a_lost_worker_does_not_begin_a_run_past_its_limit(house: House, *, limit_first: bool) -> None:
    limit = house.store.limits(SetLimit("queue:mail", running=1))
    if limit_first:
        house.run(limit)
    scheduler, worker, dispatch, _ = house.started()
    house.lose(scheduler, worker)
    if not limit_first:
        house.run(limit)
    worker = house.join("worker")
    assert house.begin(worker, dispatch) == []
    assert len(house.begin(worker, *house.claim(scheduler))) == 1
