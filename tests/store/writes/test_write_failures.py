"""Writes and portions whose commit has no answer, runs that are locked or taken, and values that change after `ctx.write`."""

from __future__ import annotations

import pytest
from rota.sched.base.errors import Unreachable
from rota.workers.attempts.judge_attempt import judge
from rota.workers.commits import group_commit
from rota.workers.commits.transaction_guard import Guard

from tests.store.stores import POSTGRES, on
from tests.store.writes.test_writes import ADD, INSERT, Worker, block, both_kinds
from tests.waiting import until_async

pytestmark = pytest.mark.tier("core")


@pytest.fixture
def worker(user_store):
    return Worker(user_store)


@on(POSTGRES, "sqlite")
async def test_a_lone_run_repeats_its_commit_without_effect_if_the_answer_is_lost(worker, user_store, monkeypatch):
    def lost(*args):
        monkeypatch.undo()
        group_commit.commit(*args)
        return group_commit.Failure(Unreachable("no answer"), away=True)

    user_store.sql("insert into charge values (0, 0)")
    (ctx,) = worker.begin()
    ctx.write(ADD, {"id": 0})
    monkeypatch.setattr(group_commit, "commit", lost)
    end = group_commit.end_alone(worker.pools, ctx._attempt, judge(ctx._attempt, None, None, 0.5), 0.5)
    assert (end.kind, worker.states([ctx]), user_store.sql("select cents from charge")) == (
        "succeeded",
        ["succeeded"],
        [1],
    )


@on(POSTGRES, "sqlite")
async def test_a_lone_attempt_cannot_complete_a_run_that_a_later_one_has(worker, user_store):
    (ctx,), cluster = worker.begin(), worker.cluster
    cluster.run(user_store.store.leave(cluster.shown(ctx.job_id).runs[0]["owner"]))
    cluster.recover(scheduler := cluster.join())
    cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
    ctx.write(INSERT, {"id": 1})
    end = group_commit.end_alone(worker.pools, ctx._attempt, judge(ctx._attempt, None, None, 0.5), 0.5)
    assert (end.kind, worker.states([ctx]), user_store.charges()) == ("release", ["running"], [])


@on(POSTGRES, "sqlite")
@both_kinds
async def test_an_attempt_commits_nothing_after_a_portion_without_an_answer(worker, user_store, monkeypatch, awaited):
    def lost(*args):
        monkeypatch.undo()
        Guard.end(*args)
        raise Unreachable("no answer")

    (ctx,) = worker.begin()
    monkeypatch.setattr(Guard, "end", lost)
    with pytest.raises(Unreachable, match="no answer"):
        await block(ctx, lambda _: ctx.write(INSERT, {"id": 1}), awaited=awaited, checkpoint=1)
    for options in ({"checkpoint": 2}, {}):
        with pytest.raises(Unreachable, match="does not know"):
            await block(ctx, lambda _: ctx.write(INSERT, {"id": 2}), awaited=awaited, **options)
    with pytest.raises(Unreachable, match="does not know"):
        ctx.checkpoint(0)
    assert judge(ctx._attempt, None, None, 0.5).kind == "snooze"
    assert (worker.cluster.shown(ctx.job_id).runs[0]["checkpoint"], user_store.charges()) == (1, [1])


@on(POSTGRES)
async def test_a_group_reports_no_end_of_a_run_that_a_user_has_locked(worker, user_store):
    """The pipeline would store that end again, without its writes."""
    (ctx,) = worker.begin()
    ctx.write(INSERT, {"id": 1})
    with user_store.engine.begin() as user:
        user.exec_driver_sql("select from rota.run for update")
        worker.put([ctx])
        await until_async(lambda: worker.groups, "the first group")
        assert (set(worker.groups), worker.refused) == ({0}, {})
    await worker.commit([])
    assert (user_store.charges(), worker.states([ctx])) == ([1], ["succeeded"])


@on(POSTGRES)
async def test_sql_text_has_a_copy_of_each_value(worker, user_store):
    (ctx,), ids = worker.begin(), [[1]]
    ctx.write("insert into charge (id) select unnest(:ids::int[])", {"ids": ids})
    ids[0].append(2)
    await worker.commit([ctx])
    assert (user_store.charges(), worker.errors) == ([1], {})
