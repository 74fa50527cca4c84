"""On every store, a run that has lost two workers begins only if the worker asks for it."""

import pytest
from rota.sched.base.ids import RunKey

from tests.store.stores import on_every_store

pytestmark = pytest.mark.tier("core")


@on_every_store
@pytest.mark.parametrize("losses", [1, 2])
def test_a_suspect_keeps_its_message_until_its_turn(place, losses):
    house = place.house
    scheduler, worker, dispatch, _ = house.started()
    for n in range(losses):
        if n:
            house.begin(worker, dispatch)
        house.lose(scheduler, worker)
        worker, (dispatch,) = house.join("worker"), house.claim(scheduler)
    house.submit(house.job())
    refs = [(RunKey(each.job_id, each.scheduled_for), each.dispatch) for each in (dispatch, *house.claim(scheduler))]
    begins = house.run(house.store.begin(worker, refs, suspects=False))
    assert len(begins.begun) == 3 - losses
    if losses == 2:
        standing = begins.refused[refs[0][0]]
        assert (standing.suspect, standing.state, standing.dispatch) == (True, "waiting", dispatch.dispatch)
        assert [run.losses for run in house.begin(worker, dispatch)] == [2]
