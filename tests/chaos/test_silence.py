"""The chaos run's check of a silence fails if work does not resume, and only then."""

from types import SimpleNamespace
from unittest.mock import Mock

import psycopg
import pytest
import silence
from rota.sched.model.attempts import End

from tests.store.conftest import cluster  # noqa: F401 - a fixture


@pytest.mark.parametrize(
    ("left", "missing"),
    [
        (None, ""),
        ("running", "1 attempts that were running at the fault are stuck"),
        ("waiting", "1 runs that were in flight"),
    ],
)
def test_a_stuck_run_fails_the_check_although_the_others_make_progress(cluster, store_url, monkeypatch, left, missing):  # noqa: F811
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(*(cluster.job() for _ in range(5)))
    last, *backlog = cluster.claim(scheduler)
    if left != "waiting":
        (begun,) = cluster.begin(worker, last)
    if left is None:
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    now = 0.0

    def wait(_):
        """Lets most of the time limit pass, and ends one run of the backlog."""
        nonlocal now
        now += 0.9 * silence.RESUME
        if backlog:
            (begun,) = cluster.begin(worker, backlog.pop())
            cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))

    monkeypatch.setattr(silence, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(silence, "SHORT", ["send"])
    monkeypatch.setattr(silence, "PROBES", 0)
    with psycopg.connect(store_url, autocommit=True) as database:
        database.execute("create table demo_effect (key text)")
        world = Mock(stopping=Mock(wait=wait), alone=True)
        world.database.rows = lambda sql, *params: database.execute(sql, params).fetchall()
        world.store_proxy.silence.return_value = [Mock(used_at=None)]
        silenced = silence.Silences(world, Mock()).run(Mock(pid=0), Mock())
    assert silenced.missing.startswith(missing)
    assert bool(silenced.missing) == bool(missing)
    assert bool(backlog) == (left == "running"), "a stuck attempt is found without waiting for the backlog"
