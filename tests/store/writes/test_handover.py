"""The writes and jobs that commit with a run, in the cases that need a real store. tests/handlers compares the paths on generated handlers."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest
import sqlalchemy as sa
from rota import App, Client, Context, DeadRun, RunFailed, Submission, every
from rota.sched.base.errors import Refused, Superseded
from rota.sched.model.attempts import End
from rota.testing import Sandbox
from rota.workers.attempts.judge_attempt import judge

from tests.store.stores import MARIADB, POSTGRES, on, on_every_store
from tests.store.writes.test_writes import INSERT, Worker, returns, send

pytestmark = pytest.mark.tier("core")


@pytest.fixture
def worker(user_store):
    return Worker(user_store)


def begin_tick(worker):
    cluster = worker.cluster
    cluster.submit(cluster.job(when=every(3600), name="hourly"))
    cluster.testbed.pass_time(3601)
    return begin_next(worker)


def begin_next(worker):
    cluster = worker.cluster
    assert not worker.running.done()
    return worker.context(*cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join())))


@on_every_store
async def test_nothing_repeats_a_run_that_a_worker_of_0_6_has_failed_after_its_commit(worker, user_store):
    ctx, error = begin_tick(worker), '{"attempt": 1, "type": "KeyError", "message": "late", "after_commit": true}'
    worker.cluster.run(user_store.store.settle([ctx._attempt.end("dead", "KeyError: late", error=error)]))
    with closing(Client(user_store.store)) as client:
        with pytest.raises(RunFailed, match="KeyError: late"):
            client.wait(ctx.idempotency_key, 0)
        assert (len(list(client.dead())), worker.cluster.shown(ctx.job_id).history) == (1, [])
        assert f"rota discard {ctx.job_id}" in str(client.explain(ctx.idempotency_key))
        with pytest.raises(Refused, match="rota explain"):
            client.retry(ctx.idempotency_key)
        (why,) = client.redrive(ctx.idempotency_key).left.values()
        assert "has committed" in why
        assert len(client.discard(ctx.idempotency_key)) == 1
        assert client.backfill("hourly", ctx.scheduled_for, ctx.scheduled_for, still_wanted=True).runs == []


def test_the_sandbox_reports_a_checkpoint_after_a_block_that_waits_for_the_return(caplog):
    app, deaths = App("payroll"), []

    @app.on_dead
    def alert(dead: DeadRun) -> None:
        deaths.append(dead.reason)

    @app.handler
    def pay_all(ctx: Context) -> None:
        for checkpoint in (..., 1):
            with ctx.transaction(checkpoint=checkpoint):
                ctx.follow(pay_all.call())

    with Sandbox(app) as sandbox:
        sandbox.client.submit(pay_all.call())
        assert [run.outcome for run in sandbox.run_due()] == ["dead", "succeeded"]
    assert [reason.count("checkpoint=") for reason in deaths] == [1]
    assert [record.levelname for record in caplog.records] == ["ERROR"]


@on_every_store
async def test_a_backfill_continues_after_the_committed_portions_of_its_tick(worker, user_store):
    ctx, cluster = begin_tick(worker), worker.cluster
    with ctx.transaction(checkpoint=2):
        pass
    cluster.run(user_store.store.settle([ctx._attempt.end("cancelled", "stopped")]))
    connection = user_store.store.async_connection("test")
    await user_store.store.run_housekeeping(connection, 1e6, no_queues)
    await connection.close()
    with closing(Client(user_store.store)) as client:
        client.backfill("hourly", ctx.scheduled_for, ctx.scheduled_for, still_wanted=True)
    cluster.testbed.pass_time(1)
    assert begin_next(worker).last_checkpoint == 2


async def no_queues(_):
    return []


@on_every_store
@pytest.mark.parametrize("known", [False, True])
async def test_an_attempt_that_was_given_up_submits_nothing(worker, user_store, known):
    (ctx,) = worker.begin()
    ctx.submit(send.call(1))
    if known:
        ctx._attempt.execution.phase = "given_up"
    else:
        worker.cluster.run(user_store.store.settle([ctx._attempt.end("release")]))
    with pytest.raises(Superseded):
        ctx.submit(send.call(2))
    with pytest.raises(Superseded):
        await ctx.asubmit(send.call(3))
    assert worker.cluster.stored() == 1


@on("sqlite")
async def test_a_task_can_still_submit_after_its_handler_has_succeeded(worker, user_store):
    (ctx,) = worker.begin()
    ctx._attempt.execution.phase = "returned"
    worker.cluster.run(user_store.store.settle([ctx._attempt.end("succeeded")]))
    assert not ctx.submit(send.call(1)).duplicate


@on("sqlite")
async def test_a_submission_is_one_job_for_all_calls_of_a_run_until_it_changes(worker):
    (ctx,), pay = worker.begin(), Submission(send.call(1))
    ctx.follow(send.call(2), needs=[pay])
    ctx.add_members([pay])
    pay.call = send.call(3)
    ctx.add_members([pay])
    waiter, same, changed = ctx._attempt.writes.pending.jobs
    assert waiter.needs[0].id == same.id != changed.id


@on("sqlite")
async def test_a_portion_commits_its_own_jobs_and_is_refused_while_a_write_is_pending(worker, user_store):
    (ctx,) = worker.begin()
    ctx.follow(send.call(0))
    with ctx.transaction(checkpoint=0):
        ctx.write(INSERT, {"id": 0})
        ctx.follow(send.call(1))
    assert (user_store.charges(), worker.cluster.stored()) == ([0], 1)
    ctx.write(INSERT, {"id": 1})
    with pytest.raises(Refused, match="is pending"), ctx.transaction(checkpoint=1):
        pass
    await worker.commit([ctx])
    assert (user_store.charges(), worker.cluster.stored()) == ([0, 1], 2)


@on("sqlite")
async def test_a_plain_checkpoint_neither_overtakes_a_job_nor_follows_the_completion(worker):
    (ctx,) = worker.begin()
    ctx.checkpoint(0)
    ctx.follow(send.call(1))
    with pytest.raises(Refused, match="below the last checkpoint"):
        ctx.checkpoint(1)
    with ctx.transaction():
        pass
    await returns(ctx)
    with pytest.raises(Refused, match="has ended"):
        ctx.checkpoint(1)


def reject_at_commit(user_store, statement):
    user_store.sql(
        f"create function reject() returns trigger language plpgsql as $$ begin {statement}; return null; end $$"
    )
    user_store.sql(
        "create constraint trigger reject after insert on charge initially deferred for each row execute function reject()"
    )


@on(POSTGRES)
@pytest.mark.parametrize("code", ["P0001", "08006", "57P01", "58P01"])
async def test_a_portion_that_the_server_rejects_is_no_outage(worker, user_store, code):
    reject_at_commit(user_store, f"raise exception using errcode = '{code}'")
    (ctx,) = worker.begin()
    with pytest.raises(sa.exc.DBAPIError) as raised, ctx.transaction(checkpoint=1):
        ctx.write(INSERT, {"id": 1})
    assert judge(ctx._attempt, None, raised.value, 0.5).kind == "retry"
    with ctx.transaction(checkpoint=2):
        pass
    assert judge(ctx._attempt, None, None, 0.5).kind == "succeeded"


@pytest.mark.tier("rest")
@on(POSTGRES)
@pytest.mark.parametrize("options", [None, {}, {"checkpoint": 1}], ids=["group", "block", "portion"])
async def test_each_commit_is_durable_whatever_the_default(worker, user_store, options):
    user_store.sql(f"alter database {user_store.engine.url.database} set synchronous_commit = off")
    reject_at_commit(user_store, "assert current_setting('synchronous_commit') = 'on'")
    (ctx,) = worker.begin()
    if options is None:
        ctx.write(INSERT, {"id": 1})
        await worker.commit([ctx])
    else:
        with ctx.transaction(**options):
            ctx.write(INSERT, {"id": 1})
        await returns(ctx)
    assert user_store.charges() == [1]


@on(POSTGRES)
async def test_a_setting_of_one_group_does_not_reach_the_next(worker, user_store):
    user_store.sql("create function choose() returns int return set_config('app.cents', '7', false)::int")
    first, second = worker.begin(2)
    first.write("insert into charge values (1, choose())")
    await worker.commit([first])
    second.write("insert into charge select 2, nullif(current_setting('app.cents', true), '')::int")
    await worker.commit([second])
    assert user_store.sql("select cents from charge order by id") == [7, None]


@on(POSTGRES)
async def test_the_runs_of_a_group_do_not_share_their_session_and_keep_its_limits(worker, user_store):
    with worker.pools.write_engine.connect() as connection:
        assert user_store.store.between_runs(connection) == [], "without functions of the user, it costs nothing"
    user_store.sql("""create function choose() returns int language plpgsql as $$ begin
        set local app.cents = 7; create temporary table mine (n int); set local lock_timeout = 0; return 7; end $$""")
    seen = "insert into charge select :id, nullif(current_setting('app.cents', true), '')::int"
    runs = worker.begin(3)
    for n in (0, 2):
        runs[n].write("insert into charge values (:id, choose())", {"id": 10 * n})
        runs[n].write(seen, {"id": 10 * n + 1})
    runs[1].write(seen, {"id": 10})
    runs[1].write("insert into charge select 11, setting::int from pg_settings where name = 'lock_timeout'")
    await worker.commit(runs)
    assert (user_store.sql("select cents from charge order by id"), worker.groups) == ([7, 7, None, 50, 7, 7], [3])


@on(MARIADB)
async def test_a_variable_of_one_run_does_not_reach_the_others_of_its_group(worker, user_store):
    runs = worker.begin(3)
    for n, (ctx, value) in enumerate(zip(runs, ("@cents", "@cents := 7", "@cents"), strict=True)):
        ctx.write(f"insert into charge values ({n}, {value})")
    await worker.commit(runs)
    assert user_store.sql("select cents from charge order by id") == [None, 7, None]


@on(MARIADB)
@pytest.mark.parametrize("variable", ["@cents", "@`the cents`", "@'cents'"])
async def test_a_variable_lasts_for_all_writes_of_its_run(worker, user_store, variable):
    charge, runs = sa.table("charge", sa.column("id"), sa.column("cents")), worker.begin(2)
    for n, (ctx, value) in enumerate([(runs[0], f"{variable} := 7"), (runs[0], variable), (runs[1], variable)]):
        ctx.write(charge.insert().values(id=n, cents=sa.literal_column(value)))
    await worker.commit(runs)
    assert user_store.sql("select cents from charge order by id") == [7, 7, None]


@on(MARIADB)
async def test_a_variable_of_a_trigger_does_not_reach_the_other_runs(worker, user_store):
    user_store.sql(
        "create trigger counted before insert on charge for each row set new.cents = (@n := coalesce(@n, 0) + 1)"
    )
    runs = worker.begin(2)
    for n, ctx in enumerate([runs[0], *runs]):
        ctx.write(f"insert into charge values ({n}, 0)")
    await worker.commit(runs)
    assert user_store.sql("select cents from charge order by id") == [1, 2, 1]


@on(POSTGRES)
@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
async def test_people_see_the_progress_of_a_block_and_it_still_commits(worker, user_store, level):
    (ctx,), cluster = worker.begin(), worker.cluster
    with ctx.transaction() as driver:
        driver.exec_driver_sql(f"set transaction isolation level {level}; insert into charge (id) values (1)")
        report = End(ctx._attempt.run.key, ctx.fence, "progress", result='{"fraction": 0.5}')
        assert cluster.run(user_store.store.settle([report])) == {}
        assert cluster.shown(ctx.job_id).runs[0]["progress"]["fraction"] == 0.5
    await returns(ctx)
    connection = user_store.store.async_connection("test")
    await user_store.store.run_housekeeping(connection, 1e6, no_queues)
    await connection.close()
    assert (worker.states([ctx]), user_store.sql("select count(*) from rota.run_progress")) == (["succeeded"], [0])


@on_every_store
async def test_the_notes_of_a_replaced_job_go_when_it_and_its_replacement_have_ended(worker, user_store):
    async def kept():
        connection = user_store.store.async_connection("test")
        await user_store.store.run_housekeeping(connection, 1e6, lambda _: asyncio.sleep(0, []))
        await connection.close()
        prefix = "rota." if user_store.engine.name == "postgresql" else "rota_"
        return [user_store.sql(f"select count(*) from {prefix}{name}")[0] for name in ("replaced_job", "key_runner")]

    cluster = worker.cluster
    cluster.submit(cluster.job(key="document", on_conflict="replace"))
    (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    (replacement,) = cluster.submit(cluster.job(key="document", on_conflict="replace"))
    assert await kept() == [1, 1]
    cluster.run(user_store.store.settle([End(run.key, run.fence, "succeeded")]))
    cluster.testbed.pass_time(60)  # Postgres skips a round that follows another closely
    assert await kept() == [1, 0]
    cluster.cancel(replacement.id)
    cluster.testbed.pass_time(60)
    assert await kept() == [0, 0]
