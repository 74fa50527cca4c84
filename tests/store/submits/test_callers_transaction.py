"""On every store, a submit in the caller's transaction exists if and only if that commits, and blocks no other request."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace

import psycopg
import pytest
import sqlalchemy as sa
from rota import App, AsyncClient, Client, Submission, after, every
from rota.sched.base.errors import Conflict, Unreachable, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import End
from rota.sched.store.common import submit as common_submit
from rota.sched.store.common.submit import BATCH
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from tests.sql_servers import engine_of
from tests.store.stores import MARIADB, POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND

app = App("mail")
INSERT = sa.text("insert into charge (id) values (:n)")


@app.handler
def send(n: int = 0) -> None: ...


@pytest.fixture
def client(user_store):
    with closing(Client(user_store.store)) as client:
        yield client


@on_every_store
def test_a_job_exists_if_and_only_if_the_transaction_commits(user_store, client):
    with Session(user_store.engine) as session:
        client.submit(send.call(), key="a", connection=session)
        session.execute(INSERT, {"n": 1})
        session.rollback()
        assert (user_store.cluster.stored(), user_store.charges()) == (0, [])
        client.submit(send.call(), key="a", connection=session)
        session.commit()
    assert user_store.cluster.stored() == 1


@on_every_store
async def test_so_does_the_job_of_an_async_session(user_store):
    driver = {"postgresql": "psycopg", "sqlite": "aiosqlite"}.get(user_store.engine.name, "aiomysql")
    engine = create_async_engine(user_store.engine.url.set(drivername=f"{user_store.engine.name}+{driver}"))
    async with AsyncClient(user_store.store) as client, AsyncSession(engine) as session:
        await client.submit(send.call(), connection=session)
        await session.rollback()
        assert user_store.cluster.stored() == 0
        await client.submit(send.call(), connection=session)
        await session.commit()
    await engine.dispose()
    assert user_store.cluster.stored() == 1


@on_every_store
def test_a_connection_in_autocommit_mode_is_refused(user_store, client):
    with engine_of(user_store.url, isolation_level="AUTOCOMMIT").begin() as connection:  # noqa: SIM117
        with pytest.raises(UsageError, match="autocommit"):
            client.submit(send.call(), connection=connection)
    assert user_store.cluster.stored() == 0


@on_every_store
def test_a_refused_batch_leaves_the_transaction_as_it_was(user_store, client):
    client.submit(send.call(1), key="taken")
    with user_store.engine.begin() as connection:
        connection.execute(INSERT, {"n": 1})
        with pytest.raises(Conflict):
            client.submit_many([*[send.call()] * BATCH, Submission(send.call(2), key="taken")], connection=connection)
        connection.execute(INSERT, {"n": 2})
    assert (user_store.cluster.stored(), user_store.charges()) == (1, [1, 2])


@on(POSTGRES)
def test_a_serialization_failure_reaches_the_caller_as_its_own_statements_raise_it(user_store, client):
    with (
        psycopg.connect(user_store.url) as raw,
        engine_of(user_store.url, isolation_level="SERIALIZABLE").connect() as wrapped,
    ):
        raw.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        raw.execute("select 1")
        wrapped.execute(sa.text("select 1"))
        client.submit(send.call(), key="a")
        with pytest.raises(psycopg.errors.SerializationFailure):
            client.submit(send.call(), key="a", connection=raw)
        with pytest.raises(sa.exc.OperationalError) as raised:
            client.submit(send.call(), key="a", connection=wrapped)
        assert isinstance(raised.value.orig, psycopg.errors.SerializationFailure)


@on(POSTGRES)
def test_a_job_that_fails_before_its_replacement_is_committed_is_not_retried(user_store, client):
    cluster, (scheduler, worker, *_) = user_store.cluster, user_store.cluster.started()
    old = client.submit(send.call(1), key="a")
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    with user_store.engine.begin() as connection:
        new = client.submit(send.call(2), key="a", on_conflict="replace", connection=connection)
        assert cluster.run(user_store.store.settle([End(begun.key, begun.fence, "retry", seconds=3600)])) == {}
    assert [each.job_id for _ in range(2) for each in cluster.claim(scheduler)] == [new.id]
    assert cluster.outcomes(old.id) == ["cancelled"]


@on_every_store
def test_a_replacement_that_is_rolled_back_leaves_the_running_job_its_retries(user_store, client):
    cluster, (scheduler, worker, *_) = user_store.cluster, user_store.cluster.started()
    old = client.submit(send.call(1), key="a")
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    with user_store.engine.connect() as connection:
        client.submit(send.call(2), key="a", on_conflict="replace", connection=connection)
        connection.rollback()
    cluster.run(user_store.store.settle([End(begun.key, begun.fence, "retry", redispatch=True)]))
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    with user_store.engine.begin() as connection:
        new = client.submit(send.call(2), key="a", on_conflict="replace", connection=connection)
    assert cluster.claim(scheduler) == []
    cluster.run(user_store.store.settle([End(begun.key, begun.fence, "retry", redispatch=True)]))
    assert ([each.job_id for each in cluster.claim(scheduler)], cluster.outcomes(old.id)) == ([new.id], ["cancelled"])


@on(POSTGRES)
def test_an_old_snapshot_does_not_keep_a_job_that_has_ended(user_store, client):
    """The caller would believe that a job follows its commit."""
    first = client.submit(send.call(), key="a")
    with psycopg.connect(user_store.url) as connection:
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        assert client.submit(send.call(), key="a", on_conflict="keep", connection=connection).duplicate
        connection.commit()
        connection.execute("select 1")
        client.cancel(first.id)
        with pytest.raises(psycopg.errors.SerializationFailure):
            client.submit(send.call(), key="a", on_conflict="keep", connection=connection)


@on_servers
def test_the_lock_timeout_of_the_caller_reaches_it_as_the_driver_raised_it(user_store, client):
    impatient = "set lock_timeout = 1" if user_store.engine.name == "postgresql" else "set innodb_lock_wait_timeout = 1"
    with user_store.engine.connect() as one, user_store.engine.begin() as other:
        client.submit(send.call(), key="a", connection=one)
        other.execute(sa.text(impatient))
        with pytest.raises(sa.exc.OperationalError, match=r"(?i)lock.*timeout"):
            client.submit(send.call(), key="a", connection=other)
        other.execute(INSERT, {"n": 1})
    assert user_store.charges() == [1]


@on(MARIADB)
def test_a_submit_sees_what_has_happened_since_the_snapshot_of_its_transaction(user_store, client):
    cluster, (scheduler, worker, *_) = user_store.cluster, user_store.cluster.started()
    ended = client.submit(send.call(), key="ended")
    with user_store.engine.begin() as connection:
        connection.execute(sa.text("select * from charge"))
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        cluster.run(user_store.store.settle([End(begun.key, begun.fence, "succeeded")]))
        claimed = client.submit(send.call(), key="claimed")
        cluster.claim(scheduler)
        kept = client.submit(send.call(), key="kept", queue="new")
        again = {
            key: client.submit(send.call(2), key=key, queue="new", on_conflict=how, connection=connection)
            for key, how in (("ended", "keep"), ("kept", "keep"), ("claimed", "replace"))
        }
    assert (again["ended"].id != ended.id, again["kept"].id) == (True, kept.id)
    assert (cluster.outcomes(claimed.id), cluster.outcomes(ended.id), cluster.stored()) == (
        ["cancelled"],
        ["succeeded"],
        3,
    )
    assert len(cluster.find("run")) == 1


@pytest.mark.tier("long")
@on_servers
@pytest.mark.parametrize("on_conflict", ["refuse", "keep", "replace"])
def test_callers_with_different_keys_never_wait_for_each_other(user_store, client, on_conflict):
    """In MySQL, locks on the gaps between keys made them deadlock."""
    client.submit_many([Submission(send.call(), key=f"{n}") for n in range(0, 60, 3)])
    user_store.cluster.claim(user_store.cluster.join(), 10)

    def take_turns():
        with user_store.engine.connect() as one, user_store.engine.connect() as other:
            for n in range(0, 60, 5):
                jobs = [Submission(send.call(), key=f"{key}", on_conflict=on_conflict) for key in range(n, n + 5)]
                client.submit_many(jobs, connection=(one, other)[n % 2])
            one.commit()
            other.commit()

    with ThreadPoolExecutor(1) as thread:
        thread.submit(take_turns).result(BOUND)
    assert user_store.cluster.stored() + len(user_store.cluster.find("run")) == 60


@on_servers
@pytest.mark.parametrize("isolation", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_the_first_job_of_a_queue_holds_up_no_submit_and_no_worker(user_store, client, isolation):
    def others():
        client.submit(send.call(), queue="new")
        user_store.cluster.run(user_store.store.announce([], ["new"]))

    with ThreadPoolExecutor(1) as thread, engine_of(user_store.url, isolation_level=isolation).begin() as connection:
        if (
            isolation != "SERIALIZABLE" or user_store.engine.name == "postgresql"
        ):  # MySQL locks the gap in which it found no queue
            client.submit(send.call(), queue="new", connection=connection)
        else:
            client.submit(send.call(), queue="new")
            client.submit(send.call(), queue="new", connection=connection)
        thread.submit(others).result(BOUND)
    assert len(user_store.cluster.claim(user_store.cluster.join())) >= 2


@on(MARIADB)
def test_a_schedule_that_was_stored_after_the_snapshot_is_found_by_its_name(user_store, client):
    with user_store.engine.begin() as connection:
        connection.execute(sa.text("select * from charge"))
        first = client.submit(send.call(), every("1h"), name="hourly")
        assert client.submit(send.call(), every("1h"), name="hourly", connection=connection).id == first.id


@on_every_store
@pytest.mark.parametrize("change", [{"queue": "new"}, {"handler": "other"}])
def test_an_upsert_takes_effect_if_and_only_if_the_transaction_commits(user_store, client, change):
    upsert = {"name": "hourly", "on_conflict": "replace"}
    client.submit(send.call(1), every("1h"), **upsert)
    with Session(user_store.engine) as session:
        for end, n in ((session.rollback, 1), (session.commit, 2)):
            client.submit(replace(send.call(2), **change), every("2h"), connection=session, **upsert)
            end()
            assert [row["args"] for row in user_store.cluster.find("schedule")] == [{"n": n}]


@on(MARIADB)
@pytest.mark.parametrize("since", ["stored", "cancelled", "stored again"])
def test_an_upsert_sees_what_has_happened_to_its_name_since_the_snapshot(user_store, client, since):
    upsert = {"name": "hourly", "on_conflict": "replace"}
    first = since != "stored" and client.submit(send.call(), every("1h"), **upsert)
    with user_store.engine.begin() as connection:
        connection.execute(sa.text("select * from charge"))
        if first:
            client.cancel(first)
        if since != "cancelled":
            client.submit(send.call(1), every("1h"), **upsert)
        ref = client.submit(send.call(2), every("2h"), connection=connection, **upsert)
    assert [(row["id"], row["args"]) for row in user_store.cluster.find("schedule")] == [(ref.id, {"n": 2})]


@on(POSTGRES)
def test_psycopg_may_have_other_cursors_but_no_pipeline(user_store, client):
    with psycopg.connect(user_store.url, cursor_factory=psycopg.RawCursor) as connection:
        client.submit(send.call(), connection=connection)
        with connection.pipeline(), pytest.raises(UsageError, match="pipeline mode"):
            client.submit(send.call(), connection=connection)
    assert user_store.cluster.stored() == 1


def in_every_state(cluster, client, scheduler, worker, prefix):
    """Submits a job with a key for each state. Returns the keys, the begun runs, and the dispatches of the waiting and retrying ones."""
    keys = [f"{prefix} {state}" for state in ("ended", "running", "retrying", "waiting")]
    ids = [client.submit(send.call(), key=key).id for key in keys]
    dispatches = {each.job_id: each for each in cluster.claim(scheduler)}
    ended, running, retrying = (cluster.begin(worker, dispatches[job])[0] for job in ids[:3])
    ends = [End(ended.key, ended.fence, "succeeded"), End(retrying.key, retrying.fence, "retry")]
    assert not cluster.run(cluster.store.settle(ends))
    client.submit(send.call(), after("1h"), key=f"{prefix} later")
    return [*keys, f"{prefix} later", f"{prefix} new"], running, [dispatches[job] for job in ids[2:]]


@pytest.mark.tier("long")
@on_servers
@pytest.mark.parametrize("on_conflict", ["refuse", "keep", "replace"])
def test_an_open_transaction_holds_up_no_other_job(user_store, client, on_conflict):
    cluster, store = user_store.cluster, user_store.store
    scheduler, worker, lost = cluster.join(), cluster.join("worker"), cluster.join("worker")
    keys, running, idle = in_every_state(cluster, client, scheduler, worker, "mine")

    def submit_all(keys, connection):
        jobs = [
            Submission(send.call(), after("1h") if "later" in key else after(0), key=key, on_conflict=on_conflict)
            for key in keys
        ]
        client.submit_many(
            [*jobs, send.call()] if on_conflict != "refuse" else [jobs[-1], send.call()], connection=connection
        )

    def others():
        theirs, _, _ = in_every_state(cluster, client, scheduler, lost, "theirs")
        with user_store.engine.connect() as connection:
            submit_all(theirs, connection)
        client.submit_many([Submission(send.call(), key=f"{n}") for n in range(30)])
        begun = cluster.begin(worker, *cluster.claim(scheduler), *idle)
        assert len(begun) >= 30
        held = {(run.key, run.fence) for run in (*begun, running)}
        cluster.run(store.compare(worker, held, (), [End(*run, "progress", result="{}") for run in held]))
        refused = cluster.run(store.settle([End(*run, "succeeded") for run in held]))
        assert refused.keys() <= {running.key}
        for node in (worker, lost):
            cluster.run(store.beat(node, {}))
        cluster.recover(scheduler)  # the first sweep after a pause declares no node dead
        assert cluster.lose(scheduler, lost).requeued == 1
        cluster.run_housekeeping()
        assert cluster.join("worker")

    with ThreadPoolExecutor(1) as thread, user_store.engine.connect() as connection:
        submit_all(keys, connection)
        thread.submit(others).result(BOUND)


@on_servers
def test_a_locked_run_begins_and_ends_once_it_is_free(user_store):
    cluster, table = user_store.cluster, "rota.run" if user_store.engine.name == "postgresql" else "rota_run"
    scheduler, worker, _, running = cluster.started()
    cluster.submit()
    (waiting,) = cluster.claim(scheduler)
    ends = [End(running.key, running.fence, "succeeded")]
    with user_store.engine.connect() as connection:
        connection.execute(sa.text(f"select 1 from {table} for update"))
        assert cluster.begins(worker, waiting).refused[RunKey(*waiting[1:3])].locked
        assert cluster.run(user_store.store.settle(ends))[running.key].locked
    assert cluster.begin(worker, waiting)
    assert not cluster.run(user_store.store.settle(ends))


@on(POSTGRES)
def test_the_last_step_of_a_transaction_sets_no_savepoint_and_still_creates_a_missing_day(user_store):
    *_, run = user_store.cluster.started()
    complete = replace(user_store.store.settle([End(run.key, run.fence, "succeeded", waits=True)]), last=True)
    for name in user_store.sql(
        "select inhrelid::regclass::text from pg_inherits where inhparent = 'rota.history'::regclass"
    ):
        user_store.sql(f"drop table {name}")
    with psycopg.connect(user_store.url) as connection:
        with pytest.raises(Unreachable, match="no table for today"):
            user_store.store.run_on(connection, complete)
        assert connection.info.transaction_status == psycopg.pq.TransactionStatus.INERROR
        connection.rollback()
        assert user_store.store.run_on(connection, complete) == {}
    assert user_store.sql("select outcome from rota.history") == ["succeeded"]


@on(POSTGRES)
@pytest.mark.parametrize("asyncio", [False, True])
async def test_a_replace_creates_a_missing_day_of_history(user_store, client, asyncio):
    old = client.submit(send.call(1), after(3600), key="k")
    for name in user_store.sql(
        "select inhrelid::regclass::text from pg_inherits where inhparent = 'rota.history'::regclass"
    ):
        user_store.sql(f"drop table {name}")
    async with await psycopg.AsyncConnection.connect(user_store.url) as other, AsyncClient(user_store.store) as later:
        with psycopg.connect(user_store.url) as connection:
            if asyncio:
                await later.submit(send.call(2), key="k", on_conflict="replace", connection=other)
            else:
                client.submit(send.call(2), key="k", on_conflict="replace", connection=connection)
    assert user_store.sql(f"select outcome from rota.history where job_id = '{old.id}'") == ["cancelled"]
    assert user_store.cluster.stored() == 1


def shared_keys(kind, order):
    """Jobs whose keys or names no single statement can lock."""
    if kind == "members":
        first, *rest = [Submission(send.call(n), key=f"k{n}") for n in order]
        return [Submission(first.call, key=first.key), Submission(send.call(), needs=rest)]
    if kind == "names":
        return [Submission(send.call(n), every("1h"), name=f"n{n}") for n in order]
    return [Submission(send.call(n), key=f"k{n}", on_conflict=kind) for n in order]


@on_servers
@pytest.mark.parametrize("kind", ["refuse", "keep", "members", "names"])
def test_submits_with_the_same_keys_in_opposite_orders_do_not_deadlock(user_store, client, monkeypatch, kind):
    """Each transaction pauses after its first batch, unless it has to wait for the other one before that."""
    monkeypatch.setattr(common_submit, "BATCH", 1)
    client.submit(send.call())
    both, real = threading.Barrier(2), user_store.store.submit

    def pausing(jobs, **how):
        def queries():
            answers = yield from real(jobs, **how).queries()
            with suppress(threading.BrokenBarrierError):
                both.wait(0.5)
            return answers

        return real(jobs, **how).with_queries(queries)

    def submit(order):
        with engine_of(user_store.url, isolation_level="READ COMMITTED").begin() as connection:
            return client.submit_many(shared_keys(kind, order), connection=connection)

    monkeypatch.setattr(user_store.store, "submit", pausing)
    with ThreadPoolExecutor(2) as threads:
        up, down = threads.map(submit, [(1, 2), (2, 1)])
    assert [client.get(each[0]).job["args"] for each in (up, down)] == [{"n": 1}, {"n": 2}]
    assert user_store.cluster.stored() == (5 if kind == "members" else 3)


@on(POSTGRES)
@pytest.mark.parametrize("how", ["refuse", "keep", "replace"])
@pytest.mark.parametrize("count", [1, 2])
def test_new_keys_do_not_conflict_under_serializable(user_store, client, how, count):
    client.submit(send.call(), key="old")
    engine = engine_of(user_store.url, isolation_level="SERIALIZABLE")
    with engine.connect() as a, engine.connect() as b, engine.connect() as c:
        for turn, (n, connection) in itertools.product(range(2), enumerate((a, b, c))):
            jobs = [Submission(send.call(), key=f"{turn} {n} {k}", on_conflict=how) for k in range(count)]
            client.submit_many(jobs, connection=connection)
        for connection in (a, b, c):
            connection.commit()
    assert user_store.cluster.stored() == 1 + 6 * count
