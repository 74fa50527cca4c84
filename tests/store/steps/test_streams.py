"""Streams on every store: what a reader gets while attempts fail, sleep and resume."""

import asyncio
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import sqlalchemy as sa
from rota import (
    AsyncClient,
    Cancel,
    Client,
    Context,
    NoRetry,
    NotFound,
    Retry,
    TimedOut,
    Unreachable,
    UsageError,
    after,
    every,
    step,
)
from rota.workers.execution import stream as stream_module

from tests.store.steps.test_steps import DAY, INSERT, shop
from tests.store.stores import POSTGRES, on, on_every_store
from tests.waiting import BOUND

__all__ = ["shop"]
TWICE = {"retry": Retry(attempts=2)}


class Screen:
    """A reader that applies resets, and connects anew for each look."""

    def __init__(self, shop, job):
        self.client, self.job, self.offset, self.shown, self.kinds, self.end = shop.client, job, None, {}, [], None

    def look(self):
        for at, kind, value in self.client.stream(self.job, self.offset, follow=False):
            self.offset = at
            self.kinds.append(kind)
            if kind == "value":
                assert self.offset > max(self.shown, default=0)
                self.shown[self.offset] = value
            for offset in value if kind == "reset" else ():
                self.shown.pop(offset, None)
            self.end = value if kind == "end" else None
        return [*self.shown.values()]


def later(shop, job):
    *items, end = shop.client.stream(job, timeout=BOUND)
    assert ({item.kind for item in items} - {"value"}, end.kind) == (set(), "end")
    return [item.value for item in items]


def fails_once(tries):
    tries.append(None)
    if len(tries) == 1:
        raise OSError("down")


@pytest.mark.tier("core")
@on_every_store
def test_a_resume_repeats_no_value_and_a_step_that_runs_again_takes_its_own_back(shop):
    def answers(ctx: Context):
        def speak(*words):
            for word in words:
                ctx.emit(f"{word} {len(tries)}")
            if words == ("b", "c"):
                fails_once(tries)

        ctx.emit({"id": uuid.uuid4().hex, "text": 'Łódź "\\\n\0😀'})
        ctx.step("first", speak, "a")
        ctx.emit("asking")
        try:
            ctx.wait_for("go")
        finally:
            ctx.emit("answered")
        ctx.step("second", speak, "b", "c")
        ctx.emit(None)
        return 7

    tries, screen = [], Screen(shop, job := shop.submit(answers, handler=TWICE))
    assert (screen.look(), shop.run()) == ([], ["sleep"])
    first, *rest = screen.look()
    assert (first["text"], rest) == ('Łódź "\\\n\0😀', ["a 0", "asking"])
    shop.client.signal(job, "go")
    assert (shop.run(), screen.look()) == (["retry"], [first, *rest, "answered", "b 0", "c 0"])
    assert (shop.run(DAY), screen.look()) == (["succeeded"], [first, *rest, "answered", "b 1", "c 1", None])
    assert screen.kinds == [*["value"] * 6, "reset", *["value"] * 3, "end"]
    assert screen.end == {"outcome": "succeeded", "reason": None, "result": 7}
    assert later(shop, job) == screen.look()


@on_every_store
@pytest.mark.parametrize("how", ["checkpoint", "portion"])
@pytest.mark.parametrize("where", ["handler", "step"])
def test_a_retry_keeps_the_values_before_its_checkpoint(shop, how, where):
    def count(ctx):
        for n in range((ctx.last_checkpoint or {"n": 0})["n"], 4):
            if how == "portion":
                with ctx.transaction(checkpoint={"n": n + 1, "at": 1e16}):
                    ctx.emit(n)
                    n == 2 and fails_once(tries)
            else:
                ctx.emit(n)
                n == 2 and fails_once(tries)
                ctx.checkpoint({"n": n + 1, "at": 1e16})

    def counts(ctx: Context):
        if where == "handler":
            return count(ctx)
        ctx.emit("counting")
        return ctx.step("count", count, ctx)

    tries, screen = [], Screen(shop, job := shop.submit(counts, handler=TWICE))
    head = ["counting"] * (where == "step")
    assert (shop.run(), screen.look()) == (["retry"], [*head, 0, 1, 2])
    kept = [*screen.shown][:-1]
    assert (shop.run(DAY), screen.look(), later(shop, job)) == (["succeeded"], *[[*head, 0, 1, 2, 3]] * 2)
    assert [*screen.shown][: len(kept)] == kept


@on_every_store
def test_a_reset_spares_the_values_of_a_step_beside_it(shop):
    async def both(ctx: Context):
        turns = [asyncio.Event() for _ in range(4)]

        @step(retry=Retry(attempts=2, base=0.01))
        async def speak(name, first):
            for n in (first, first + 2):
                n and not tries and await turns[n - 1].wait()
                ctx.emit([name, n, len(tries)])
                turns[n].set()
            if name == "flaky" and not tries:
                await turns[3].wait()
                fails_once(tries)

        await asyncio.gather(ctx.astep("flaky", speak, "flaky", 0), ctx.astep("sound", speak, "sound", 1))

    tries, job = [], shop.submit(both)
    assert "succeeded" in shop.run() + shop.run(DAY)
    assert later(shop, job) == [["sound", 1, 0], ["sound", 3, 0], ["flaky", 0, 1], ["flaky", 2, 1]]


@on_every_store
def test_a_stored_step_has_its_values_and_a_worker_that_has_lost_its_run_adds_none(shop):
    def charge(ctx, n):
        with ctx.transaction() as connection:
            connection.execute(sa.text(INSERT), {"id": n})
            with ThreadPoolExecutor(1) as pool:
                pool.submit(ctx.emit, f"charged {n}").result()

    def charges(ctx: Context):
        ctx.step("one", charge, ctx, 1)
        seen.append(Screen(shop, job).look())
        if len(seen) == 1:
            shop.cluster.lose(shop.scheduler, shop.worker.node)
        ctx.emit(f"attempt {len(seen)}")
        ctx.step("two", charge, ctx, 2)

    seen, job = [], shop.submit(charges)
    shop.run()
    assert Screen(shop, job).look() == ["charged 1"]
    shop.worker.node = shop.cluster.join("worker")
    assert shop.run(DAY) == ["succeeded"]
    assert (seen, later(shop, job)) == ([["charged 1"]] * 2, ["charged 1", "attempt 2", "charged 2"])


@on(POSTGRES)
@pytest.mark.parametrize(
    "first", ["set transaction isolation level repeatable read", "select from rota.run for update"]
)
def test_a_block_commits_with_its_values_whatever_it_sees_or_locks(shop, first):
    def writes(ctx: Context):
        with ctx.transaction() as connection:
            connection.execute(sa.text(first))
            connection.execute(sa.text(INSERT), {"id": 1})
            for n in range(3000):
                ctx.emit(n)

    job = shop.submit(writes)
    assert (shop.run(), later(shop, job), shop.user_store.charges()) == (["succeeded"], [*range(3000)], [1])


@on_every_store
def test_an_answer_that_is_lost_doubles_no_value(shop, monkeypatch):
    def run(txn):
        answer = real(txn)
        if txn.name == "append_entries" and not tries:
            tries.append(None)
            raise Unreachable("no answer")
        return answer

    tries, real = [], shop.pools.run
    monkeypatch.setattr(shop.pools, "run", run)
    job = shop.submit(lambda ctx: [ctx.emit(n) for n in range(3)], handler={"name": "counts"})
    assert (shop.run(), later(shop, job), tries) == (["succeeded"], [0, 1, 2], [None])


@on_every_store
def test_the_last_item_says_how_the_job_has_ended(shop):
    def stops(ctx: Context):
        ctx.emit("begun")
        raise Cancel("not needed")

    def never(): ...

    stopped, cancelled = shop.submit(stops), shop.submit(never, after("1h"))
    expired = shop.submit(never, after("1h"), handler={"name": "late"}, expires="1s")
    waiting = shop.client.stream(cancelled, timeout=0.05)
    with pytest.raises(TimedOut, match="no item for 50ms"):
        next(waiting)
    shop.client.cancel(cancelled)
    shop.run()
    shop.run(DAY)
    assert [(item.kind, item.value["outcome"]) for item in waiting] == [("end", "cancelled")]
    ends = [[*shop.client.stream(job)][-1].value for job in (stopped, expired)]
    assert [end["outcome"] for end in ends] == ["cancelled", "expired"]
    assert "not needed" in ends[0]["reason"]
    assert later(shop, stopped) == ["begun"]


@on_every_store
def test_a_reader_goes_on_after_the_end_of_a_dead_run_once_it_is_redriven(shop):
    def dies(ctx: Context):
        tries.append(None)
        for name in "ab":
            ctx.step(name, ctx.emit, f"{name}{len(tries)}")
        if len(tries) < 3:
            ctx.emit("dying")
            raise NoRetry("no")

    tries, screen = [], Screen(shop, job := shop.submit(dies))
    assert (shop.run(), screen.look(), screen.end["outcome"]) == (["dead"], ["a1", "b1", "dying"], "dead")
    offset = screen.offset
    assert (screen.look(), screen.offset, screen.kinds[-2:]) == (["a1", "b1", "dying"], offset, ["end", "end"])
    shop.client.redrive(job)
    assert (shop.run(), screen.look()) == (["dead"], ["a1", "b1", "dying"])
    shop.client.redrive(job, from_step="b", still_wanted=True)
    assert (shop.run(), screen.look(), later(shop, job)) == (["succeeded"], ["a1", "b3"], ["a1", "b3"])


@on_every_store
def test_each_run_of_a_schedule_has_its_own_stream(shop):
    job = shop.submit(lambda ctx: ctx.emit(ctx.scheduled_for.timestamp()), every("1d"), {"name": "daily"})
    with pytest.raises(UsageError, match="is a schedule"):
        next(shop.client.stream(job))
    with pytest.raises(NotFound):
        next(shop.client.stream("nobody"))
    for _ in range(2):
        shop.client.trigger(job)
        shop.run()
    view = shop.client.get(job)
    streams = [later(shop, f"{job.id}@{run['scheduled_for']}") for run in view.history]
    assert len({value for (value,) in streams}) == len(streams) >= 2
    assert [*shop.client.stream(f"{job.id}@{view.job['scheduled_for']}", follow=False)] == []


@on_every_store
def test_a_stream_leaves_with_its_history_but_not_before(shop):
    ended = shop.submit(lambda ctx: ctx.emit("a"), handler={"name": "short"})
    shop.submit(lambda ctx: ctx.emit("b") or ctx.wait_for("never"), handler={"name": "for_ever"})
    assert sorted(shop.run()) == ["sleep", "succeeded"]
    table, counts = "rota.stream" if shop.user_store.engine.name == "postgresql" else "rota_stream", []
    for days in (2, 30):
        shop.cluster.testbed.pass_time(days * DAY)
        shop.cluster.run_housekeeping()
        counts += shop.user_store.sql(f"select count(distinct job_id) from {table}")
    assert (counts, shop.user_store.sql(f"select value from {table} where kind = 'value'")) == ([2, 1], ['"b"'])
    with pytest.raises(NotFound):
        next(shop.client.stream(ended))


@on_every_store
def test_a_stream_has_limits_which_count_no_failed_try(shop, monkeypatch):
    def floods(ctx: Context):
        for wrong, why in (
            ((1,), "pass list"),
            ({1: 2}, "has the key 1"),
            ("\ud800", "value of ctx.emit"),
            ("x" * 2**20, "the limit is 1048576"),
        ):
            with pytest.raises(NoRetry, match=why):
                ctx.emit(wrong)
        ctx.step("first", ctx.emit, "é" * 9)
        ctx.emit("é" * 9)
        fails_once(tries)
        ctx.emit(1)

    monkeypatch.setattr(stream_module, "STREAM_LIMIT", 40)
    tries, job = [], shop.submit(floods, handler=TWICE)
    assert (shop.run(), shop.run(DAY), later(shop, job)) == (["retry"], ["dead"], ["é" * 9] * 2)
    assert "limit of 40 bytes" in shop.client.get(job).dead[0]["reason"]
    with pytest.raises(UsageError, match="after is '7'"):
        shop.client.stream(job, "7")


@on(POSTGRES)
@pytest.mark.parametrize("where", ["handler", "step", "async"])
def test_a_run_whose_stream_is_full_is_dead_even_if_it_catches_the_error(shop, monkeypatch, where):
    def flood(ctx):
        for _ in range(3):
            with suppress(Exception):
                ctx.emit("x" * 15)

    def catches(ctx: Context):
        ctx.step("flood", flood, ctx) if where == "step" else flood(ctx)

    async def catches_async(ctx: Context):
        flood(ctx)

    monkeypatch.setattr(stream_module, "STREAM_LIMIT", 40)
    job = shop.submit(catches_async if where == "async" else catches, handler=TWICE)
    assert (shop.run(), later(shop, job)) == (["dead"], ["x" * 15] * 2)
    assert "limit of 40 bytes" in shop.client.get(job).dead[0]["reason"]


@pytest.mark.tier("long")
@on(POSTGRES)
def test_a_thousand_readers_share_one_connection_through_an_outage_and_their_own_cancels(shop):
    def speaks(ctx: Context):
        ctx.emit("one")
        assert go.wait(BOUND)
        ctx.emit("two")

    async def read():
        clients = [AsyncClient.open(shop.user_store.store.url) for _ in range(10)]
        streams = [clients[n % 10].stream(job) for n in range(1000)]
        assert {item.value for item in await asyncio.gather(*map(anext, streams))} == {"one"}
        with suppress(TimeoutError):
            await asyncio.wait_for(anext(streams[0]), 0.05)
        rest = asyncio.gather(*map(anext, streams))
        assert shop.user_store.sql(f"select pg_terminate_backend(pid) {ours} ~ 'streams'") == [True]
        assert shop.user_store.sql(f"select count(*) {ours} ~ 'client'") == before
        go.set()
        assert {item.value for item in await rest} == {"two"}
        assert [item.kind async for item in streams[0]] == ["end"]
        for client in clients:
            await client.close()

    ours = "from pg_stat_activity where datname = current_database() and application_name"
    go, job = threading.Event(), shop.submit(speaks)
    before = shop.user_store.sql(f"select count(*) {ours} ~ 'client'")
    with ThreadPoolExecutor(1) as worker, Client.open(shop.user_store.store.url) as client:
        ran = worker.submit(shop.run)
        try:
            assert next(client.stream(job, timeout=BOUND)).value == "one"
            asyncio.run(asyncio.wait_for(read(), BOUND))
        finally:
            go.set()
    assert ran.result() == ["succeeded"]
