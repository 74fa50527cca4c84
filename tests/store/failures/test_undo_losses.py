"""On every store, a worker that only lacked a connection takes back the losses of its runs."""

import pytest
from rota.workers.undo_losses import undo_losses

from tests.store.stores import on_every_store

pytestmark = pytest.mark.tier("core")


@on_every_store
@pytest.mark.parametrize(("real", "swept", "left"), [(0, False, 0), (0, True, 0), (1, True, 1), (2, True, 0)])
async def test_the_loss_does_not_count(user_store, real, swept, left):
    """A redrive revives a run that the sweep has declared poison, and that clears its real losses, too."""
    cluster = user_store.cluster
    scheduler, worker, _, begun = cluster.started()
    for _ in range(real):
        cluster.lose(scheduler, worker)
        (begun,) = cluster.begin(worker := cluster.join("worker"), *cluster.claim(scheduler))
    if swept:
        cluster.lose(scheduler, worker)
    connection = user_store.store.async_connection("test")
    await undo_losses(user_store.store, connection, worker, [begun])
    await connection.close()
    (again,) = cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
    assert (again.key, again.attempt, again.losses) == (begun.key, 1, left)
