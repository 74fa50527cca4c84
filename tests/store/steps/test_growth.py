"""The cost of a signal or of a gathered call does not grow with the number of the others."""

import asyncio

import pytest
from rota import Context, Refused, after
from rota.sched.base.ids import RunKey
from rota.sched.model import steps as rules
from rota.sched.model.steps import NewSignal, Step
from rota.sched.store.common import children
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.transaction import transaction

from tests.store.monitoring.test_tenant_lists import rows_read
from tests.store.steps import test_children, test_steps
from tests.store.steps.test_children import settle
from tests.store.steps.test_steps import waits
from tests.store.stores import POSTGRES, on, on_every_store

shop, day = test_steps.shop, test_children.day


def fill(shop, job, number, taken=0):
    """Gives a job signals as an earlier release has stored them, without numbers."""
    on_postgres = shop.user_store.engine.name == "postgresql"
    table, key, at = ("rota.signal", "key", "timestamptz ") if on_postgres else ("rota_signal", "signal_key", "")
    digits = " union all ".join(f"select {n} as n" for n in range(100))
    then = f"{at}'2020-01-01T00:00:00.000000Z'"
    shop.user_store.sql(
        f"""insert into {table} (job_id, {key}, signal_name, value, sent_at, checked_at, sent_by, taken_by)
        select '{job}', n, 'message', '1', {then}, {then}, 'ann', case when n < {taken} then 'a wait' end
        from (select a.n * 100 + b.n as n from ({digits}) a, ({digits}) b) x where n < {number}"""
    )


@on_every_store
def test_a_signal_is_sent_and_taken_without_reading_the_others(shop):
    job, store = shop.submit(waits).id, shop.user_store.store
    fill(shop, job, 1500, taken=700)
    shop.client.signal(job, "message")
    key, ticks = RunKey(job, "2020-01-01T00:00:00.000000Z"), []

    def effort():
        return len(ticks) if store.dialect == "sqlite" else (yield from rows_read(store.dialect))

    @transaction(use_indexes=True)
    def cost(work):
        before = yield from effort()
        return (yield from work), (yield from effort()) - before

    if store.dialect == "sqlite":
        shop.cluster.connection._connection.connection.driver_connection.set_progress_handler(
            lambda: ticks.append(1), 10
        )
    for work, expected in [
        (store.add_signal(job, None, NewSignal("message", "2", "new", "ann")), "sent"),
        (store.take_signal(key, Step("one", 1, "", None, signals=["message"])), ("message", "1")),
        (store.take_signal(key, Step("two", 2, "", None, signals=["stop", "message"])), ("message", "1")),
        (store.take_signal(key, Step("three", 3, "", None, signals=["stop"])), None),
        (store.first_signals(key, {"message": 2, "stop": 1}), [("message", key.scheduled_for)] * 2),
        (store.forget_steps(key, ["one"], give_back=False), None),
    ]:
        answer, read = shop.cluster.run(cost(work))
        assert (answer, read < 100) == (expected, True), (work, read)


@on_every_store
def test_a_job_takes_signals_up_to_the_limit_and_again_once_some_are_gone(shop):
    job = shop.submit(waits).id
    fill(shop, job, rules.MOST_SIGNALS - 2, taken=1)
    shop.client.signal(job, "go")
    for last in ("a", "b"):
        shop.client.signal(job, "go", key=last)
        with pytest.raises(Refused, match="already has 10000 signals"):
            shop.client.signal(job, "go")
        assert shop.client.signal(job, "go", key=last).duplicate
        forget = transaction()(shop.user_store.store.forget_steps)
        shop.cluster.run(forget(RunKey(job, "2020-01-01T00:00:00.000000Z"), ["a wait"], give_back=False))


@pytest.fixture
def requests(shop, monkeypatch):
    """The names of the worker's transactions, once for each statement in them."""
    names, arun = [], shop.pools.arun

    def counted(txn):
        def queries():
            work, rows = txn.queries(), None
            try:
                while True:
                    rows = yield work.send(rows)
                    names.append(txn.name)
            except StopIteration as done:
                return done.value

        return arun(txn.with_queries(queries))

    monkeypatch.setattr(shop.pools, "arun", counted)
    return names


@on(POSTGRES, "sqlite")
def test_gathered_calls_share_their_begin_and_their_looks_at_the_store(shop, day, requests):
    async def gathers(ctx: Context):
        days = await asyncio.gather(*(ctx.acall(f"day {n}", day.call(n)) for n in range(1, 21)))
        return [each.day for each in days]

    job = shop.submit(gathers)
    settle(shop)
    assert shop.client.wait(job, 0) == [*range(1, 21)]
    assert 0 < requests.count("begin_calls") < 20
    assert 0 < requests.count("news_for_waits") < 2 * 20


@on(POSTGRES)
def test_a_refusal_of_calls_that_begin_together_names_the_call_at_fault(shop, day, monkeypatch):
    def refusing(store, jobs):
        if any("13" in job.args for job in jobs):
            raise Refused("not on that day")
        return submit_jobs(store, jobs)

    async def gathers(ctx: Context):
        await asyncio.gather(*(ctx.acall(f"day {n}", day.call(n)) for n in (12, 13, 14)))

    monkeypatch.setattr(children, "submit_jobs", refusing)
    job = shop.submit(gathers)
    settle(shop)
    assert "step 'day 13' cannot go on: not on that day" in test_children.death(shop, job)


@on(POSTGRES)
def test_a_resume_has_no_transaction_for_the_waits_that_cannot_end(shop, day, requests):
    async def gathers(ctx: Context):
        await asyncio.gather(
            *(ctx.await_for(f"answer {n}") for n in range(5)),
            *(ctx.asleep(f"sleep {n}", "1h") for n in range(5)),
            *(ctx.acall(f"day {n}", day.call(n + 1), after("1h")) for n in range(5)),
        )

    job = shop.submit(gathers)
    assert shop.run() == ["sleep"]
    costs = []
    for n in range(5):
        requests.clear()
        shop.client.signal(job, f"answer {n}")
        assert shop.run() == ["sleep"]
        costs.append((requests.count("decide"), requests.count("decide_call")))
    assert costs == [(costs[-1][0], 0)] * 5
    settle(shop, 3601)
    assert shop.client.get(job).state == "succeeded"
