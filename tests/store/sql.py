"""Tests of the SQL store that SQLite and MariaDB share. Each provides `effort`, which returns the work of the database so far."""

import pytest
import sqlalchemy as sa
from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.ids import new_job_id
from rota.sched.model.attempts import End
from rota.sched.model.edits import Trigger
from rota.sched.model.run import Run
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Query, transaction
from rota.sched.timing.schedule import Once, every


@transaction()
def execute(statement, params=None):
    return (yield Query(statement, params))


@pytest.mark.parametrize("batch", [1, 20])
@pytest.mark.parametrize("stored", ["later jobs", "ended jobs", "ended ticks"])
def test_a_job_costs_the_same_in_a_large_store(cluster, effort, stored, batch):
    scheduler, worker, schedule = cluster.join(), cluster.join("worker"), cluster.job(when=every("1000d"))
    cluster.submit(schedule)

    def grow(numbers):
        now = rfc3339(cluster.now())
        if stored == "later jobs":
            cluster.submit(*(cluster.job(when=Once(after=3600)) for _ in numbers))
            return
        keys = [(schedule.id if stored == "ended ticks" else new_job_id(), shifted(now, -60 - n)) for n in numbers]
        runs = [
            Run(*key, "succeeded", "mail", "send", None, None, "{}", None, due_at=now, claimed_at=now, ended_at=now)
            for key in keys
        ]
        cluster.run(execute(sa.insert(t.run), [run._asdict() for run in runs]))

    def cost():
        cluster.change(schedule.id, Trigger("me@here"))
        before = effort()
        cluster.submit(*(cluster.job() for _ in range(batch)))
        begun = cluster.begin(worker, *cluster.claim(scheduler))
        assert len(begun) == batch + 1
        assert not cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded") for run in begun]))
        return effort() - before

    grow(range(300))
    small = cost()
    grow(range(300, 3000))
    large = cost()
    # A scan costs at least one for each added row. Until InnoDB purges them, it also reads four deleted entries for each job of the
    # earlier batch.
    assert large - small <= 20 + 5 * batch, (small, large)


def test_the_printed_schema_is_a_working_store(cluster):
    """`rota migrate --sql` prints it."""
    for table in t.metadata.sorted_tables:
        cluster.run(execute(sa.schema.DropTable(table)))
    for statement in cluster.store.migration_sql().split(";")[:-1]:
        cluster.run(execute(sa.text(statement)))
    assert cluster.run(cluster.store.checkup())[0].state == "ok"
    assert cluster.started()
