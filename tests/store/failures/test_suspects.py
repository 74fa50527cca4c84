"""On every store, a run that has lost two workers begins only if the worker asks for it."""

import pytest
from rota.sched.base.ids import RunKey

from tests.store.stores import on_every_store

pytestmark = pytest.mark.tier("core")


@pytest.mark.tier("rest")
@on_every_store
@pytest.mark.parametrize("losses", [1, 2])
def test_a_suspect_keeps_its_message_until_its_turn(user_store, losses):
    cluster = user_store.cluster
    scheduler, worker, dispatch, _ = cluster.started()
    for n in range(losses):
        if n:
            cluster.begin(worker, dispatch)
        cluster.lose(scheduler, worker)
        worker, (dispatch,) = cluster.join("worker"), cluster.claim(scheduler)
    cluster.submit(cluster.job())
    refs = [(RunKey(each.job_id, each.scheduled_for), each.dispatch) for each in (dispatch, *cluster.claim(scheduler))]
    begins = cluster.run(cluster.store.begin(worker, refs, suspects=False))
    assert len(begins.begun) == 3 - losses
    if losses == 2:
        standing = begins.refused[refs[0][0]]
        assert (standing.suspect, standing.state, standing.dispatch) == (True, "waiting", dispatch.dispatch)
        assert [run.losses for run in cluster.begin(worker, dispatch)] == [2]
