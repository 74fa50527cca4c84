"""`ctx.write` on every store: a run's writes and its completion commit together or not at all, whatever its neighbours do."""

from __future__ import annotations

import asyncio
import json
import time
from contextvars import ContextVar, copy_context
from functools import cached_property

import pytest
import sqlalchemy as sa
from rota import App, Client, Context, Retry
from rota.sched.base.errors import Conflict, Refused, Superseded, Unreachable, UsageError
from rota.sched.model.attempts import End
from rota.sched.store.transaction import run_awaited
from rota.sched.store.user_writes import Patience
from rota.testing import Sandbox
from rota.workers.attempts import pending_writes
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge
from rota.workers.commits import committers, group_commit
from rota.workers.commits.connection_pools import Pools
from rota.workers.commits.ended_blocks import conclude
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from tests.store.stores import POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND, until_async

app = App("mail")
INSERT = "insert into charge (id, cents) values (:id, 0)"
ADD = "update charge set cents = cents + 1 where id = :id"
CHARGE = sa.Table("charge", sa.MetaData(), sa.Column("id", sa.Integer), sa.Column("cents", sa.Integer))


class Base(DeclarativeBase):
    pass


class Payment(Base):
    __tablename__ = "charge"
    id: Mapped[int] = mapped_column(primary_key=True)
    amount: Mapped[int | None] = mapped_column("cents")


@app.handler
def send(n: int) -> None: ...


class Worker:
    """The committers of a worker, with attempts whose handlers are the test."""

    def __init__(self, user_store):
        self.user_store, self.cluster, self.pools = user_store, user_store.cluster, Pools(user_store.store, 2)
        self.committers = committers.Committers(self.pools, self._stored, self._failed)
        self.groups, self.refused, self.errors = [], {}, {}

    def _stored(self, group, refused):
        self.groups.append(len(group))
        self.refused |= {end.key: refused[end.key] for _, end in group if end.key in refused}

    def _failed(self, attempt, error):
        self.errors[attempt.run.key.job_id] = error

    @cached_property
    def running(self):
        """The end of the test cancels this task."""

        async def run():
            try:
                await self.committers.run()
            finally:
                await self.pools.close()

        return asyncio.create_task(run())

    def begin(self, number=1):
        assert not self.running.done()
        self.cluster.submit(*(self.cluster.job() for _ in range(number)))
        begun = self.cluster.begin(self.cluster.join("worker"), *self.cluster.claim(self.cluster.join()))
        return [self.context(run) for run in begun]

    def context(self, run):
        attempt = Attempt(DeliveredRun(None, None, run.key, "mail", 0.0), run, send, time.monotonic())
        attempt.writes.awaited = True
        return RunContext(attempt, self.pools, EndlessLease())

    def put(self, contexts):
        for ctx in contexts:
            self.committers.put(ctx._attempt, judge(ctx._attempt, None, None, 0.5))

    async def commit(self, contexts, left=0):
        self.put(contexts)
        assert not self.running.done()
        await until_async(lambda: len(self.committers.since) == left, "the committers to be empty")

    def states(self, contexts):
        return [self.cluster.shown(ctx.job_id).state for ctx in contexts]


@pytest.fixture
def worker(user_store, monkeypatch):
    monkeypatch.setattr(
        committers, "IN_GROUP", committers.IN_GROUP._replace(statement=BOUND)
    )  # a busy machine splits no group
    return Worker(user_store)


FORMS = {
    "text": lambda ctx, n: ctx.write(INSERT, {"id": n}),
    "text()": lambda ctx, n, text=sa.text(INSERT): ctx.write(text, {"id": n}),  # noqa: B008 - one statement for all runs
    "one insert()": lambda ctx, n, insert=CHARGE.insert(): ctx.write(insert, {"id": n}),  # noqa: B008 - as above
    "ORM class": lambda ctx, n: ctx.write(sa.insert(Payment), {"id": n}),
    "values()": lambda ctx, n: ctx.write(CHARGE.insert().values(id=n)),
}


@pytest.mark.tier("core")
@on_every_store
@pytest.mark.parametrize("form", FORMS)
async def test_a_failing_statement_fails_only_its_own_run_and_undoes_all_its_writes(worker, user_store, form):
    user_store.sql("insert into charge (id) values (100)")
    runs = worker.begin(9)
    for n, ctx in enumerate(runs):
        FORMS[form](ctx, n)
        FORMS[form](ctx, 100 if n in {0, 5} else 10 + n)
    await worker.commit(runs)
    good = [1, 2, 3, 4, 6, 7, 8]
    assert user_store.charges() == [*good, *(10 + n for n in good), 100]
    assert worker.states(runs) == ["succeeded" if n in good else "running" for n in range(9)]
    assert {job: type(error) for job, error in worker.errors.items()} == {
        runs[n].job_id: sa.exc.IntegrityError for n in (0, 5)
    }


@on_every_store
async def test_runs_share_a_transaction_and_take_effect_one_after_the_other(worker, user_store):
    runs = worker.begin(10)
    user_store.sql("insert into charge values (0, 0)")
    for n, ctx in enumerate(runs, 1):
        ctx.write(ADD, {"id": 0})
        ctx.write("insert into charge select :id, cents from charge where id = 0", {"id": n})
    await worker.commit(runs)
    assert worker.groups == [10]
    assert user_store.sql("select cents from charge order by id") == [10, *range(1, 11)]


@pytest.mark.tier("core")
@on_every_store
async def test_the_writes_of_an_attempt_that_has_lost_its_run_are_left_out(worker, user_store):
    runs = worker.begin(3)
    for n, ctx in enumerate(runs):
        ctx.write(INSERT, {"id": n})
        ctx.follow(send.call(n))
    worker.cluster.run(user_store.store.settle([runs[1]._attempt.end("release")]))
    await worker.commit(runs)
    assert (user_store.charges(), worker.cluster.stored(), worker.errors) == ([0, 2], 2, {})
    assert [key.job_id for key in worker.refused] == [runs[1].job_id]


@on_every_store
@pytest.mark.parametrize("order", [1, -1])
async def test_of_two_attempts_of_a_run_only_the_later_one_writes(worker, user_store, order):
    (old,), cluster = worker.begin(), worker.cluster
    cluster.run(user_store.store.leave(cluster.shown(old.job_id).runs[0]["owner"]))
    cluster.recover(scheduler := cluster.join())
    new = worker.context(*cluster.begin(cluster.join("worker"), *cluster.claim(scheduler)))
    old.write(INSERT, {"id": 1})
    new.write(INSERT, {"id": 2})
    await worker.commit([old, new][::order])
    assert (user_store.charges(), worker.states([new])) == ([2], ["succeeded"])


@pytest.mark.tier("core")
@on_every_store
async def test_a_group_is_repeated_without_effect_if_the_answer_to_its_commit_is_lost(worker, user_store, monkeypatch):
    def lost(*args):
        group_commit.commit(*args)
        monkeypatch.undo()
        return group_commit.Failure(Unreachable("no answer"), away=True)

    monkeypatch.setattr(committers, "commit", lost)
    user_store.sql("insert into charge values (0, 0)")
    runs = worker.begin(3)
    for ctx in runs:
        ctx.write(ADD, {"id": 0})
    await worker.commit(runs)
    assert (user_store.sql("select cents from charge"), worker.errors) == ([3], {})
    assert [(run.state, ctx._attempt.end_sent) for run, ctx in zip(worker.refused.values(), runs, strict=True)] == [
        (None, True)
    ] * 3


@on_every_store
async def test_a_job_that_cannot_follow_fails_only_its_own_run(worker, user_store):
    runs = worker.begin(4)
    for n, ctx in enumerate(runs):
        ctx.write(INSERT, {"id": n})
        ctx.follow(send.call(n), key="same" if n in {0, 3} else None)
    await worker.commit(runs)
    assert (user_store.charges(), worker.cluster.stored()) == ([0, 1, 2], 3)
    assert isinstance(worker.errors.pop(runs[3].job_id), Conflict)


@on(POSTGRES)
async def test_halving_finds_the_run_that_breaks_a_deferred_constraint(worker, user_store):
    user_store.sql("alter table charge add unique (cents) deferrable initially deferred")
    user_store.sql("insert into charge values (100, 6)")
    runs = worker.begin(10)
    for n, ctx in enumerate(runs):
        ctx.write("insert into charge values (:n, :n)", {"n": n})
    await worker.commit(runs)
    assert user_store.charges() == [0, 1, 2, 3, 4, 5, 7, 8, 9, 100]
    assert {job: type(error) for job, error in worker.errors.items()} == {runs[6].job_id: sa.exc.IntegrityError}
    with pytest.raises(sa.exc.IntegrityError, match="charge_cents_key"):
        await block(runs[6], lambda _: None, awaited=False)


@on(POSTGRES)
async def test_a_statement_that_ends_its_connection_fails_no_neighbour(worker, user_store, monkeypatch):
    monkeypatch.setattr(committers, "WAIT_SECONDS", 0.0)
    runs = worker.begin(5)
    for n, ctx in enumerate(runs):
        ctx.write("insert into charge select :n where :n <> 2 or pg_terminate_backend(pg_backend_pid())", {"n": n})
    await worker.commit(runs)
    assert user_store.charges() == [0, 1, 3, 4]
    assert {job: type(error) for job, error in worker.errors.items()} == {runs[2].job_id: Unreachable}


@pytest.mark.tier("long")
@on_servers
@pytest.mark.parametrize("end", ["unlocked", "too long", "cancelled"])
async def test_a_locked_row_holds_up_only_its_own_run(worker, user_store, monkeypatch, end):
    too_long = end != "unlocked"
    monkeypatch.setattr(committers, "WAIT_SECONDS", 1e6)
    user_store.sql("insert into charge values (0, 0), (1, 0), (2, 0)")
    runs = worker.begin(3)
    for n, ctx in enumerate(runs):
        ctx.write(ADD, {"id": n})
    with user_store.engine.begin() as user:
        user.execute(sa.text("update charge set cents = 10 where id = 1"))
        await worker.commit(runs, left=1)
        assert (worker.states(runs), worker.errors) == (["succeeded", "running", "succeeded"], {})
        if too_long:
            await until_async(lambda: "wait for a lock" in str(runs[1]._attempt.progress), "the note")
            runs[1]._attempt.cancelled = end == "cancelled"
            monkeypatch.setattr(group_commit, "WAIT_SECONDS", 0.0 if end == "too long" else 1e6)
            await worker.commit([])
    await worker.commit([])
    assert user_store.sql("select cents from charge order by id") == [1, 10 if too_long else 11, 1]
    assert ["lock" in str(error).lower() for error in worker.errors.values()] == [True] * too_long


@on(POSTGRES)
async def test_a_run_that_a_user_has_locked_keeps_its_writes(worker, user_store):
    runs = worker.begin(2)
    for n, ctx in enumerate(runs):
        ctx.write(INSERT, {"id": n})
    with user_store.engine.begin() as user:
        user.execute(sa.text("select from rota.run where job_id = :id for update"), {"id": runs[0].job_id})
        await worker.commit(runs, left=1)
        assert user_store.charges() == [1]
    await worker.commit([])
    assert (user_store.charges(), worker.refused) == ([0, 1], {})


@on_servers
async def test_two_workers_that_update_the_same_rows_lose_no_attempt(worker, user_store):
    user_store.sql("insert into charge values (0, 0), (1, 0), (2, 0), (3, 0)")
    other, runs = Worker(user_store), worker.begin(60)
    for n, ctx in enumerate(runs):
        ctx.write(ADD, [{"id": (n * step) % 4} for step in (1, -1)])
    await asyncio.gather(worker.commit(runs[:30]), other.commit(runs[:29:-1]))
    assert (user_store.sql("select cents from charge order by id"), worker.errors | other.errors) == ([30] * 4, {})


@on(POSTGRES)
async def test_writes_have_the_settings_of_the_user(worker, user_store):
    (ctx,) = worker.begin()
    settings = "current_setting('enable_seqscan') = 'on' and current_setting('plan_cache_mode') = 'auto'"
    ctx.write(f"insert into charge select 1 where {settings}")
    await worker.commit([ctx])
    assert user_store.charges() == [1]


@on(POSTGRES)
async def test_a_pooler_needs_no_prepared_statements(user_store, make_pgbouncer):
    worker = Worker(user_store)
    worker.pools = Pools(type(user_store.store)(make_pgbouncer(store=user_store.url).url), 1)
    for n, ctx in enumerate(worker.begin(8)):
        ctx.write(INSERT, {"id": n})
        assert (
            group_commit.commit(worker.pools, [(ctx._attempt, ctx._attempt.end("succeeded"))], Patience(1, 1, 1)) == {}
        )
    await worker.pools.close()
    worker.pools.store.close()
    assert user_store.charges() == list(range(8))


# Values.


@pytest.mark.tier("core")
@on_every_store
async def test_values_are_bound_and_copied(worker, user_store):
    note = sa.Table("note", sa.MetaData(), sa.Column("n", sa.Integer), sa.Column("a", sa.Text), sa.Column("b", sa.JSON))
    note.drop(user_store.engine, checkfirst=True)
    note.create(user_store.engine)
    (ctx,), odd, data = worker.begin(), "'); drop table charge; -- :n %s \\ ? $1 \r\n", {"n": 0}
    row, chosen = {"n": 0, "a": odd}, []
    ctx.write("insert into note (n, a) values (:n, :a)", row)
    for n, statement in enumerate(
        (
            lambda n: (note.insert(), {"n": n, "b": data}),
            lambda n: (note.insert().values(n=n, b=data),),
            lambda n: (note.insert().values([{"n": n, "b": data}]),),
            lambda n: (note.update().where(note.c.n.in_(chosen)).values(a=str(n)),),
        ),
        1,
    ):
        row["n"], data["n"], chosen[:] = n, n, [3]
        ctx.write(*statement(n))
        chosen.append(1)
    await worker.commit([ctx])
    with user_store.engine.connect() as connection:
        rows = connection.execute(note.select().order_by(note.c.n)).all()
    assert (rows, worker.errors) == ([(0, odd, None), (1, None, {"n": 1}), (2, None, {"n": 2}), (3, "4", {"n": 3})], {})
    note.drop(user_store.engine)


@on_every_store
async def test_a_default_in_python_sees_the_context_variables_of_its_run(worker, user_store):
    price = ContextVar("price")
    table = sa.Table("charge", sa.MetaData(), sa.Column("id"), sa.Column("cents", default=lambda: price.get()))  # noqa: PLW0108
    runs, insert = worker.begin(2), table.insert()
    for n, ctx in enumerate(runs):
        copy_context().run(lambda n=n, ctx=ctx: (price.set(10 + n), ctx.write(insert, {"id": n})))
    await worker.commit(runs)
    assert user_store.sql("select cents from charge order by id") == [10, 11]


@on("sqlite")
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((INSERT,), "no value for :id"),
        ((sa.text(INSERT), {"ID": 1}), "no value for :id"),
        (("insert into charge values (':id')", {"id": 1}), "leave out the quotes"),
        ((INSERT, (1,)), "give a dict"),
        ((INSERT, {"id": (n for n in ())}), "cannot copy the generator"),
        ((sa.text("commit"),), "not an INSERT"),
        ((CHARGE.select(),), "cannot take a Select"),
        ((CHARGE.insert(), {"id": 1, "cent": 2}), "no column or parameter 'cent'"),
        ((sa.insert(Payment), {"id": 1, "amuont": 2}), "no column or parameter 'amuont'"),
        ((INSERT, {"id": 1, "cents": 2}), "no column or parameter 'cents'"),
        ((sa.text(INSERT), {"id": 1, "cents": 2}), "no column or parameter 'cents'"),
        (("insert into slip values ('Wage for :month')", {"month": "May"}), "leave out the quotes"),
        ((sa.update(Payment).where(Payment.amount > 0), [{"id": 1, "cents": 2}]), "by primary key"),
        ((sa.update(Payment), [{"id": 1, "cents": 2}]), "all rows of Payment"),
        ((None,), "cannot take a NoneType"),
        ((INSERT, [{"id": 1}] * (pending_writes.MOST_WRITES + 1)), r"1001 writes.*ctx\.transaction\(\)"),
        ((INSERT, {"id": "é" * (pending_writes.MOST_BYTES // 2)}), r"bytes of writes.*ctx\.transaction\(\)"),
        ((CHARGE.insert().values(id=["x" * pending_writes.MOST_BYTES]),), "bytes of writes"),
    ],
)
async def test_a_write_that_is_refused_leaves_nothing_pending(worker, arguments, message):
    (ctx,) = worker.begin()
    with pytest.raises(UsageError, match=message):
        ctx.write(*arguments)
    assert not ctx._attempt.writes.pending


# No write vanishes.


async def returns(ctx):
    await run_awaited(conclude(ctx._whole, None, None, awaited=True))


async def block(ctx, body, *, awaited, **options):
    """Calls `body(connection)` in a block. Unless that has a checkpoint, the handler then returns."""
    if awaited:
        async with ctx.transaction(**options) as connection:
            value = await connection.run_sync(body)
    else:
        with ctx.transaction(**options) as connection:
            value = body(connection)
    await returns(ctx)
    return value


both_kinds = pytest.mark.parametrize("awaited", [False, True])


@on_every_store
@both_kinds
async def test_pending_writes_join_the_next_transaction_that_commits(worker, user_store, awaited):
    def fail(_):
        ctx.write(INSERT, {"id": 2})
        raise KeyError

    def count(connection):
        ctx.write(INSERT, {"id": 3})
        return connection.scalars(sa.text("select id from charge")).all()

    (ctx,) = worker.begin()
    ctx.write(INSERT, {"id": 1})
    ctx.follow(send.call(1))
    with pytest.raises(KeyError):
        await block(ctx, fail, awaited=awaited)
    assert (user_store.charges(), worker.cluster.stored()) == ([], 0)
    assert await block(ctx, count, awaited=awaited) == [1]
    assert (user_store.charges(), worker.cluster.stored(), worker.states([ctx])) == ([1, 3], 1, ["succeeded"])
    with pytest.raises(Refused, match="has ended"):
        ctx.write(INSERT, {"id": 4})


@pytest.mark.tier("core")
@on_every_store
@pytest.mark.parametrize("awaited", [False, True])
async def test_a_transaction_does_not_commit_after_its_attempt_was_given_up(worker, user_store, awaited):
    def overrun(_):
        ctx.write(INSERT, {"id": 1})
        ctx._attempt.execution.phase = "given_up"

    (ctx,) = worker.begin()
    with pytest.raises(Superseded):
        await block(ctx, overrun, awaited=awaited)
    assert (user_store.charges(), worker.states([ctx])) == ([], ["running"])


@pytest.mark.tier("core")
@on("sqlite")
async def test_nothing_is_stored_ahead_of_pending_writes_and_no_write_follows_the_handler(worker):
    (ctx,) = worker.begin()
    ctx.write(INSERT, {"id": 1})
    with pytest.raises(Refused, match="checkpoint="):
        ctx.checkpoint(1)
    with pytest.raises(Refused, match=r"ctx\.follow"):
        ctx.submit(send.call(1))
    ctx._attempt.execution.phase = "returned"
    with pytest.raises(Refused, match="has ended"):
        ctx.write(INSERT, {"id": 2})


@pytest.mark.tier("core")
@on("sqlite")
async def test_an_attempt_fails_if_it_leaves_its_pending_writes_in_an_open_block(worker):
    (ctx,) = worker.begin()
    ctx.write(INSERT, {"id": 1})
    with ctx.transaction():
        end = judge(ctx._attempt, None, None, 0.5)
    await returns(ctx)
    assert (end.kind, "still open" in end.reason) == ("retry", True)


@on("sqlite")
async def test_another_task_cannot_write_while_a_block_is_open(worker, user_store):
    async def bystander():
        await opened.wait()
        ctx.write(INSERT, {"id": 1})

    (ctx,), opened = worker.begin(), asyncio.Event()
    task = asyncio.create_task(bystander())
    async with ctx.transaction():
        opened.set()
        with pytest.raises(Refused, match="another thread or task"):
            await task
        await asyncio.to_thread(ctx.write, INSERT, {"id": 2})
    await returns(ctx)
    assert user_store.charges() == [2]


# Checkpoints.


@pytest.mark.tier("core")
@on_every_store
@both_kinds
async def test_a_portion_commits_with_its_checkpoint_under_the_fence(worker, user_store, awaited):
    def portion(n):
        return lambda connection: connection.execute(sa.text(INSERT), {"id": n})

    (ctx,) = worker.begin()
    await block(ctx, portion(1), awaited=awaited, checkpoint={"row": 1})
    with pytest.raises(sa.exc.IntegrityError):
        await block(ctx, portion(1), awaited=awaited, checkpoint={"row": 2})
    assert (ctx.last_checkpoint, user_store.charges(), worker.states([ctx])) == ({"row": 1}, [1], ["running"])
    for _ in range(2):
        await block(ctx, lambda _: ctx.checkpoint(5), awaited=awaited, checkpoint="unknown")
    worker.cluster.run(user_store.store.settle([ctx._attempt.end("release")]))
    with pytest.raises(Superseded):
        await block(ctx, portion(3), awaited=awaited, checkpoint={"row": 3})
    assert (worker.cluster.shown(ctx.job_id).runs[0]["checkpoint"], user_store.charges()) == (5, [1])


@on_every_store
async def test_the_latest_checkpoint_survives_a_redrive_but_not_its_run(worker, user_store):
    async def kept():
        connection = user_store.store.async_connection("test")
        await user_store.store.run_housekeeping(connection, 1e6, lambda _: asyncio.sleep(0, []))
        await connection.close()
        return user_store.sql(
            f"select count(*) from {'rota.run_checkpoint' if user_store.engine.name == 'postgresql' else 'rota_run_checkpoint'}"
        )[0]

    (ctx,), cluster = worker.begin(), worker.cluster
    await block(ctx, lambda _: None, awaited=False, checkpoint="first")
    ctx.checkpoint("é" * 29_000)
    cluster.run(user_store.store.settle([ctx._attempt.end("dead", "failed")]))
    assert await kept() == 1
    with Client(user_store.store) as client:
        client.redrive(job=ctx.job_id)
    cluster.testbed.pass_time(60)
    (again,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    assert json.loads(again.checkpoint) == "é" * 29_000
    cluster.run(user_store.store.settle([End(again.key, again.fence, "succeeded")]))
    assert await kept() == 0


@on_every_store
async def test_only_a_new_checkpoint_starts_the_count_of_lost_workers_again(worker, user_store):
    (ctx,), cluster, losses = worker.begin(), worker.cluster, []
    for value in (1, 2, 3, 4, 4, 4):
        await block(ctx, lambda _: None, awaited=False, checkpoint=value)
        cluster.run(user_store.store.leave(cluster.shown(ctx.job_id).runs[0]["owner"]))
        cluster.recover(scheduler := cluster.join())
        losses += [
            run.losses
            for run in cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
            if (ctx := worker.context(run))
        ]
    assert (losses, worker.states([ctx])) == ([1, 1, 1, 1, 2], ["dead"])


@on("sqlite")
@pytest.mark.parametrize(("value", "message"), [(None, "is None"), ("x" * 65_536, "limit is 65536"), ({1}, "not JSON")])
async def test_a_checkpoint_that_cannot_be_committed_is_refused(worker, value, message):
    with pytest.raises(UsageError, match=message):
        worker.begin()[0].transaction(checkpoint=value)


@on(POSTGRES)
async def test_an_attempt_cannot_go_on_if_the_commit_of_a_portion_has_no_answer(worker, user_store):
    user_store.sql(
        "create function cut() returns trigger language plpgsql as 'begin perform pg_terminate_backend(pg_backend_pid()); return null; end'"
    )
    user_store.sql(
        "create constraint trigger cut after insert on charge initially deferred for each row execute function cut()"
    )
    (ctx,) = worker.begin()
    with pytest.raises(Unreachable):
        await block(ctx, lambda _: ctx.write(INSERT, {"id": 1}), awaited=False, checkpoint=1)
    user_store.sql("drop function cut cascade")
    with pytest.raises(Unreachable, match="does not know"):
        await block(ctx, lambda _: None, awaited=False, checkpoint=1)
    assert judge(ctx._attempt, None, None, 0.5).kind == "snooze"


# The sandbox.


@pytest.mark.tier("core")
def test_the_sandbox_commits_writes_once_and_reports_their_errors():
    shop = App("shop")

    @shop.handler(retry=Retry(attempts=1))
    async def charge(ctx: Context, n: int) -> int:
        ctx.write(INSERT, {"id": n})
        return n

    with Sandbox(shop) as sandbox:
        with sandbox.transaction() as connection:
            connection.execute(sa.text("create table charge (id integer primary key, cents integer)"))
        job = sandbox.client.submit(charge.call(7))
        sandbox.kill_worker()
        assert [(run.outcome, run.result) for run in sandbox.run_due()] == [("lost", 7), ("succeeded", 7)]
        assert sandbox.client.wait(job) == 7
        sandbox.client.submit(charge.call(7))
        assert [(run.outcome, type(run.error)) for run in sandbox.run_due()] == [("dead", sa.exc.IntegrityError)]
