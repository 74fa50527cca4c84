"""Events that wait to be published."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive

if TYPE_CHECKING:
    from rota.sched.model.attempts import Begun
    from rota.sched.store.conformance.testbed import House


def _die(house: House, begun: Begun) -> None:
    house.run(house.store.settle([End(begun.key, begun.fence, "dead", "broken pipe" * 1000)]))


def test_each_death_is_an_event_until_it_is_published(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    _die(house, begun)
    _die(house, begun)  # refused: the run has ended
    (event,) = house.run(house.store.next_events(scheduler))
    assert (event.type, event.job_id, event.scheduled_for) == ("run.dead", dispatch.job_id, dispatch.scheduled_for)
    assert (event.queue, event.handler, event.attempts, event.reason) == (
        "mail",
        "send",
        1,
        ("broken pipe" * 1000)[:2000],
    )
    assert house.run(house.store.next_events(scheduler)) == [event]  # its publisher may have died

    house.run(house.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here")))
    (again,) = house.claim(scheduler)
    _die(house, house.begin(worker, again)[0])
    view = house.run(house.store.events())
    assert (view.types["run.dead"], view.waiting) == ("always", 2)
    assert view.oldest_s is not None
    (later,) = house.run(house.store.next_events(scheduler, [event.number]))
    assert later.number > event.number
    assert house.run(house.store.next_events(scheduler, [later.number])) == []


def test_one_scheduler_publishes_all_events(house: House) -> None:
    first, worker, _, begun = house.started()
    second = house.join()
    _die(house, begun)
    assert house.run(house.store.next_events(second)) == house.run(house.store.next_events(worker)) == []
    assert len(house.run(house.store.next_events(first))) == 1
    house.run(house.store.leave(first))
    assert len(house.run(house.store.next_events(second))) == 1


def test_a_scheduler_without_a_broker_leaves_events_to_the_others(house: House) -> None:
    first, _, _, begun = house.started()
    second = house.join()
    _die(house, begun)
    house.run(house.store.beat(first, {"degraded": ["broker"]}))
    assert house.run(house.store.next_events(first)) == []
    assert len(house.run(house.store.next_events(second))) == 1
