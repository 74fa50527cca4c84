"""`ctx.transaction()` in all its forms: a handler's writes and the completion of its run commit together or not at all."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress

import psycopg
import pytest
import sqlalchemy as sa
from rota import App, Submission
from rota.sched.base.errors import Conflict, Refused, Superseded, Unreachable, UsageError
from rota.sched.model.steps import VALUE_LIMIT
from rota.sched.node.heartbeat import Lease, now
from rota.sched.store.transaction import run_awaited
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge
from rota.workers.attempts.parts import WriteState
from rota.workers.commits import ended_blocks
from rota.workers.commits.connection_pools import Pools
from rota.workers.commits.ended_blocks import conclude
from rota.workers.execution.context import RunContext
from sqlalchemy.ext.asyncio import AsyncConnection

pytestmark = pytest.mark.tier("core")

app = App("mail")


@app.handler
def send(n: int) -> None: ...


INSERT = "insert into effect values ('written')"


@asynccontextmanager
async def context(cluster):
    """The context and attempt of a run that has begun."""
    cluster.sql("create table effect (key text)")
    *_, begun = cluster.started()
    job = DeliveredRun(None, None, begun.key, "mail", 0.0)
    attempt = Attempt(job, begun._replace(args='{"n": 1}'), send, 0.0, writes=WriteState(awaited=True))
    lease = Lease(15)
    lease.renewed(now())
    pools = Pools(cluster.store, 2)
    try:
        yield RunContext(attempt, pools, lease), attempt
    finally:
        await pools.close()


async def write(ctx, form, after=None):
    """As `block`, in a handler that then returns."""
    await block(ctx, form, after)
    await run_awaited(conclude(ctx._whole, None, None, awaited=True))


async def block(ctx, form, after=None):
    """Writes one effect in the given form of transaction, and then calls `after(connection)` inside it."""
    raw, statement = form.endswith("raw"), INSERT if form.endswith("raw") else sa.text(INSERT)
    if form.startswith("async"):
        async with ctx.transaction(raw=raw) as connection:
            await connection.execute(statement)
            if after:
                done = after(connection)
                if asyncio.iscoroutine(done):
                    await done
        return

    def sync():
        with ctx.transaction(raw=raw) as connection:
            connection.execute(statement)
            if after:
                after(connection)

    await asyncio.to_thread(sync)


FORMS = pytest.mark.parametrize("form", ["sync", "sync raw", "async", "async raw"])


def effects(cluster):
    return cluster.sql("select count(*)::int from effect")[0][0]


@pytest.mark.tier("rest")
@FORMS
async def test_writes_and_completion_commit_together(cluster, form):
    async with context(cluster) as (ctx, attempt):
        kinds = {
            "sync": sa.Connection,
            "sync raw": psycopg.Connection,
            "async": AsyncConnection,
            "async raw": psycopg.AsyncConnection,
        }

        def inside(connection):
            assert isinstance(connection, kinds[form])
            assert effects(cluster) == 0
            ctx.result({"n": 1})

        await write(ctx, form, inside)
        assert attempt.completed
        assert effects(cluster) == 1
        (past,) = cluster.shown(ctx.job_id).history
        assert (past["outcome"], past["result"]) == ("succeeded", {"n": 1})


@pytest.mark.tier("rest")
@FORMS
async def test_a_result_that_is_too_large_rolls_the_block_back(cluster, form):
    async with context(cluster) as (ctx, _):
        with pytest.raises(UsageError, match=f"it has {VALUE_LIMIT + 2} bytes, the limit is {VALUE_LIMIT}"):
            await write(ctx, form, lambda _: ctx.result("x" * VALUE_LIMIT))
        assert (effects(cluster), cluster.shown(ctx.job_id).state) == (0, "running")


@pytest.mark.tier("rest")
@FORMS
async def test_jobs_submitted_inside_commit_with_the_transaction(cluster, form):
    async with context(cluster) as (ctx, _):

        def fail(_):
            raise RuntimeError

        def submit(_):
            return ctx.asubmit(send.call(n=2)) if form.startswith("async") else ctx.submit(send.call(n=2))

        async def submit_and_fail(connection):
            await submit(connection)
            fail(connection)

        with pytest.raises(RuntimeError):
            await write(ctx, form, submit_and_fail if form.startswith("async") else lambda c: (submit(c), fail(c)))
        assert (effects(cluster), cluster.stored(), cluster.shown(ctx.job_id).state) == (0, 0, "running")
        await write(ctx, form, submit)
        assert (effects(cluster), cluster.stored(), cluster.shown(ctx.job_id).state) == (1, 1, "succeeded")


@pytest.mark.tier("rest")
@FORMS
async def test_a_superseded_attempt_rolls_back_and_frees_its_connection(cluster, form):
    async with context(cluster) as (ctx, attempt):
        begun, attempt.run = attempt.run, attempt.run._replace(fence=attempt.run.fence + 1)
        for _ in range(3):  # more often than the pool has connections
            with pytest.raises(Superseded, match="was taken from attempt 1"):
                await write(ctx, form)
        assert (effects(cluster), attempt.completed) == (0, False)
        attempt.run = begun
        await write(ctx, form)
        assert effects(cluster) == 1


@FORMS
async def test_a_handler_cannot_commit_by_itself(cluster, form):
    async with context(cluster) as (ctx, attempt):
        with pytest.raises((Refused, psycopg.ProgrammingError), match=r"itself, so|forbidden"):
            await write(ctx, form, lambda connection: connection.commit())
        assert not attempt.completed
        assert cluster.shown(ctx.job_id).state == "running"


FULL = """
create function refuse() returns trigger language plpgsql as
  $$ begin raise exception 'could not extend file: No space left on device' using errcode = 'disk_full'; end $$;
create constraint trigger refuse after insert on effect deferrable {} for each row execute function refuse()
"""


@pytest.mark.tier("rest")
@FORMS
@pytest.mark.parametrize("when", ["initially immediate", "initially deferred"])
async def test_a_full_disk_spends_no_attempt(cluster, form, when):
    """The disk can be full for the handler's statement or only for the commit."""
    async with context(cluster) as (ctx, attempt):
        cluster.sql(FULL.format(when))
        with pytest.raises(Unreachable, match="No space left on device") as raised:
            await write(ctx, form)
        verdict = judge(attempt, None, raised.value, 0.0)
        assert verdict.kind == "snooze"
        assert "No space left on device" in verdict.error


@pytest.mark.tier("rest")
@FORMS
async def test_a_lost_connection_spends_no_attempt(cluster, form):
    async with context(cluster) as (ctx, attempt):
        kill = (
            "select pg_terminate_backend(pid) from pg_stat_activity"
            " where datname = current_database() and application_name = 'rota handlers'"
        )
        with pytest.raises(Unreachable) as raised:
            await write(ctx, form, lambda _: cluster.sql(kill) and None)
        assert judge(attempt, None, raised.value, 0.0).kind == "snooze"


@FORMS
async def test_connections_that_were_closed_in_the_pool_are_replaced(cluster, form):
    async with context(cluster) as (ctx, _):
        with pytest.raises(ZeroDivisionError):
            await write(ctx, form, lambda _: 1 / 0)
        cluster.sql(
            "select pg_terminate_backend(pid, 60000) from pg_stat_activity"
            " where datname = current_database() and application_name = 'rota handlers'"
        )
        await write(ctx, form)
        assert effects(cluster) == 1


@pytest.mark.tier("rest")
@FORMS
async def test_an_error_of_another_database_spends_an_attempt(cluster, form):
    def elsewhere(_):
        raise psycopg.errors.DiskFull

    async with context(cluster) as (ctx, attempt):
        with pytest.raises(psycopg.errors.DiskFull) as raised:
            await write(ctx, form, elsewhere)
        assert judge(attempt, None, raised.value, 0.0).kind == "retry"


@pytest.mark.tier("rest")
@FORMS
async def test_only_a_lost_commit_response_leaves_the_outcome_unknown(cluster, form, monkeypatch):
    commit = sa.Connection.commit

    def lose(self):
        commit(self)
        raise psycopg.OperationalError("the response is lost")

    async with context(cluster) as (ctx, attempt):
        monkeypatch.setattr(sa.Connection, "commit", lose)
        with pytest.raises(Unreachable):
            await write(ctx, form)
        assert (attempt.writes.commit, effects(cluster)) == ("sent", 1)


@pytest.mark.parametrize("way", ["sync", "async"])
async def test_raw_and_other_blocks_continue_each_other(cluster, way):
    async with context(cluster) as (ctx, attempt):
        for form in (way, f"{way} raw", way):
            await block(ctx, form)
        assert effects(cluster) == 0
        await write(ctx, f"{way} raw")
        assert (effects(cluster), attempt.completed) == (4, True)


async def test_an_async_block_cannot_continue_a_sync_one(cluster):
    async with context(cluster) as (ctx, attempt):
        await block(ctx, "sync")
        with pytest.raises(Refused, match="use the same form for both blocks") as raised:
            await block(ctx, "async")
        await run_awaited(conclude(attempt, None, raised.value, awaited=True))
        assert (effects(cluster), judge(attempt, None, raised.value, 0.0).kind) == (0, "dead")


async def test_all_attempts_of_a_run_have_the_same_idempotency_key(cluster):
    async with context(cluster) as (ctx, attempt):
        key = ctx.idempotency_key
        attempt.run = attempt.run._replace(attempt=2, fence=attempt.run.fence + 1)
        assert ctx.idempotency_key == key == str(attempt.delivered.key)


@FORMS
async def test_many_jobs_of_which_one_is_refused_leave_nothing_in_the_transaction(cluster, form):
    items = [send.call(1), Submission(send.call(2), key="taken"), send.call(3)]

    def submit(_):
        with pytest.raises(Conflict):
            ctx.submit_many(items)

    async def asubmit(_):
        with pytest.raises(Conflict):
            await ctx.asubmit_many(items)

    async with context(cluster) as (ctx, _):
        cluster.submit(cluster.job(key="taken"))
        await write(ctx, form, asubmit if form.startswith("async") else submit)
    assert (cluster.stored(), effects(cluster)) == (1, 1)


@FORMS
async def test_a_handler_that_waits_for_its_own_lock_after_its_block_is_freed_and_dead(cluster, form, monkeypatch):
    monkeypatch.setattr(ended_blocks, "LINGER_SECONDS", 0)
    async with context(cluster) as (ctx, attempt):
        await block(ctx, form)
        cluster.sql("begin; lock table effect; commit")
        with pytest.raises((Refused, Unreachable)) as raised:
            await run_awaited(conclude(attempt, None, None, awaited=True))
        verdict = judge(attempt, None, raised.value, 0.0)
        assert (verdict.kind, "ctx.follow" in verdict.reason, effects(cluster)) == ("dead", True, 0)


@pytest.mark.parametrize("form", ["sync raw", "async raw"])
async def test_no_call_survives_the_rollback_of_a_savepoint_of_the_driver(cluster, form):
    def in_savepoints(connection):
        with connection.transaction():
            ctx.write(INSERT)
        with connection.transaction():
            ctx.write(INSERT)
            raise psycopg.Rollback
        connection.execute("savepoint mine")
        ctx.follow(send.call(2))
        connection.execute("rollback to mine")

    async def in_async_savepoints(connection):
        async with connection.transaction():
            ctx.write(INSERT)
        with suppress(KeyError):
            async with connection.transaction():
                ctx.write(INSERT)
                raise KeyError
        async with connection.transaction(force_rollback=True):
            ctx.follow(send.call(2))

    async with context(cluster) as (ctx, _):
        await write(ctx, form, in_savepoints if form == "sync raw" else in_async_savepoints)
        assert (effects(cluster), cluster.stored()) == (2, 0)
