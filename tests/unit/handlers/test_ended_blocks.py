"""A block commits when its handler returns, and a rollback or a checkpoint treats the calls of `ctx` as it treats SQL."""

import asyncio
from contextlib import suppress

import pytest
import sqlalchemy as sa
from rota import App, Cancel, Context, Retry, Snooze, after
from rota.testing import Sandbox
from sqlalchemy.orm import Session

INSERT = "insert into item values (:n)"


class Shop:
    def __init__(self):
        self.app, self.tries = App("shop"), 0
        self.later = self.app.handler(name="later")(lambda n: None)

    def run(self, function, **options):
        """Runs a handler to its end. Returns the outcomes of its attempts."""
        handler = self.app.handler(retry=Retry(attempts=3, base=1), **options)(function)
        with Sandbox(self.app) as self.box:
            with self.box.transaction() as connection:
                connection.execute(sa.text("create table item (n integer)"))
            self.box.client.submit(handler.call())
            self.runs = self.box.advance("1m")
            self.jobs = sorted(job["args"]["n"] for job in self.box.client.jobs())
            self.reasons = [run["reason"] for run in self.box.client.dead()]
            with self.box.transaction() as connection:
                self.rows = connection.scalars(sa.text("select n from item order by n")).all()
        return [run.outcome for run in self.runs]

    def fail_once(self):
        self.tries += 1
        if self.tries == 1:
            raise ConnectionError

    def follow(self, ctx, n):
        ctx.follow(self.later.call(n), after("1d"))


@pytest.fixture
def shop():
    return Shop()


def insert(connection, n=1):
    return connection.execute(sa.text(INSERT), {"n": n})


def test_an_error_after_the_block_rolls_it_back_and_the_retry_commits_it_with_the_result(shop):
    def place(ctx: Context) -> int:
        with ctx.transaction() as connection:
            insert(connection)
        shop.follow(ctx, 2)
        shop.fail_once()
        return 7

    assert shop.run(place) == ["retry", "succeeded"]
    assert (shop.rows, shop.jobs, shop.runs[-1].result) == ([1], [2], 7)


@pytest.mark.parametrize("opened", ["async with", "in a thread", "under a sync decorator"])
def test_an_async_handler_commits_its_block_when_it_returns(shop, opened):
    def in_thread(ctx):
        with ctx.transaction() as connection:
            insert(connection)

    async def place(ctx: Context) -> int:
        if opened == "in a thread":
            await asyncio.to_thread(in_thread, ctx)
        else:
            async with ctx.transaction() as connection:
                await insert(connection)
        await ctx.asubmit(shop.later.call(2), after("1d"))
        shop.fail_once()
        return 7

    def decorated(ctx: Context):
        return place(ctx)

    assert shop.run(decorated if opened == "under a sync decorator" else place) == ["retry", "succeeded"]
    assert (shop.rows, shop.jobs, shop.runs[-1].result) == ([1], [2], 7)


def test_a_hook_that_fails_after_the_handler_rolls_its_block_back(shop):
    @shop.app.around_run
    def audit(ctx):
        yield
        shop.fail_once()

    def place(ctx: Context) -> None:
        with ctx.transaction() as connection:
            insert(connection)

    assert (shop.run(place), shop.rows) == (["retry", "succeeded"], [1])


@pytest.mark.tier("rest")
@pytest.mark.parametrize("request_", [Cancel("withdrawn"), Snooze(5)])
@pytest.mark.parametrize("inner", [Session, sa.Connection.begin_nested])
@pytest.mark.parametrize("call", ["write", "follow"])
def test_a_savepoint_does_not_hide_the_calls_that_a_snooze_or_cancel_discards(shop, call, inner, request_):
    def handler(ctx: Context):
        with ctx.transaction() as connection, inner(connection) as opened:
            (opened if inner is Session else connection).execute(sa.text("select 1"))
            ctx.write(INSERT, {"n": 1}) if call == "write" else shop.follow(ctx, 1)
            raise request_

    assert (shop.run(handler), shop.rows, shop.jobs) == (["dead"], [], [])
    assert "would discard 1 " in shop.reasons[0]


def test_a_block_commits_with_cancel(shop):
    def place(ctx: Context) -> None:
        with ctx.transaction() as connection:
            insert(connection)
            shop.follow(ctx, 2)
        raise Cancel("out of stock")

    assert (shop.run(place), shop.rows, shop.jobs) == (["cancelled"], [1], [2])


def test_a_snooze_after_a_block_is_refused(shop):
    def poll(ctx: Context) -> None:
        with ctx.transaction() as connection:
            insert(connection)
        raise Snooze(1)

    assert (shop.run(poll), shop.rows) == (["dead"], [])
    assert "Snooze would discard a transaction block" in shop.reasons[0]


def in_place(ctx, place, body):
    if place == "step":
        ctx.step("work", body)
    elif place == "handler":
        body()
    else:
        if place == "later block":
            with ctx.transaction() as connection:
                insert(connection)
        with ctx.transaction(**{"checkpoint": 1} if place == "chunk" else {}):
            body()


PLACES = pytest.mark.parametrize("place", ["handler", "step", "block", "later block", "chunk"])


@PLACES
@pytest.mark.parametrize("request_", [Snooze, Cancel])
def test_a_snooze_or_cancel_that_would_discard_a_call_is_refused(shop, place, request_):
    def ship(ctx: Context) -> None:
        def body():
            ctx.write(INSERT, {"n": 1})
            shop.follow(ctx, 2)
            raise request_("5s")

        in_place(ctx, place, body)

    assert (shop.run(ship), shop.rows, shop.jobs) == (["dead"], [], [])
    lost = "1 statement of ctx.write and 1 follow-up job (later)"
    assert f"{request_.__name__} would discard {lost}" in shop.reasons[0]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("place", ["handler", "step", "block"])
@pytest.mark.parametrize("error", [Cancel, asyncio.CancelledError])
def test_a_requested_cancel_discards_the_calls_and_says_so(shop, place, error):
    def ship(ctx: Context) -> None:
        def body():
            shop.follow(ctx, 2)
            ctx._whole.cancelled = True
            raise error

        in_place(ctx, place, body)

    app = shop.app
    with Sandbox(app) as box:
        job = box.client.submit(app.handler(ship).call())
        assert [run.outcome for run in box.run_due()] == ["cancelled"]
        (entry,) = box.client.get(job).history[0]["errors"]
        assert (entry["message"], [*box.client.jobs()]) == ("the cancel has discarded 1 follow-up job (later)", [])


def test_a_block_that_has_only_read_may_come_before_a_snooze_a_step_and_a_chunk(shop):
    def read(ctx):
        with ctx.transaction() as connection:
            connection.execute(sa.text("select * from item"))

    def poll(ctx: Context) -> None:
        read(ctx)
        ctx.step("first", lambda: read(ctx))
        read(ctx)
        ctx.step("second", ctx.write, INSERT, {"n": 1})
        if (tries := shop.tries) < 2:
            shop.tries += 1
            raise Snooze(1)
        with ctx.transaction(checkpoint=1) as connection:
            insert(connection, tries)

    assert (shop.run(poll), shop.rows) == (["snooze", "snooze", "succeeded"], [1, 2])


def test_a_sync_handler_cannot_leave_a_block_to_an_event_loop_that_has_closed(shop):
    def place(ctx: Context) -> None:
        async def write():
            async with ctx.transaction() as connection:
                await insert(connection)

        asyncio.run(write())

    assert (shop.run(place)[-1], shop.rows) == ("dead", [])
    assert "make the handler `async def`" in shop.reasons[0]


@pytest.mark.parametrize("way", ["block", "write"])
@pytest.mark.parametrize(
    ("value", "why"), [("x" * 2**20, "the limit is 1048576"), ((1, 2), "annotate")], ids=["large", "tuple"]
)
def test_a_result_that_cannot_be_stored_commits_nothing(shop, way, value, why):
    def place(ctx: Context):
        ctx.write(INSERT, {"n": 1})
        if way == "block":
            with ctx.transaction():
                pass
        return value

    assert (shop.run(place), shop.rows) == (["dead"], [])
    assert why in shop.reasons[0]
    assert why in str(shop.runs[0].error)


def chunks(shop, ctx, before=lambda n: None, inside=lambda n: None):
    for n in range(ctx.last_checkpoint or 0, 4):
        if n == 2:
            shop.fail_once()
        before(n)
        with ctx.transaction(checkpoint=n + 1):
            inside(n)


def test_the_calls_of_a_chunk_commit_with_it_and_a_job_from_above_the_loop_commits_once(shop):
    def load(ctx: Context) -> None:
        shop.follow(ctx, 9)
        chunks(shop, ctx, inside=lambda n: (shop.follow(ctx, n), ctx.write(INSERT, {"n": n})))

    assert (shop.run(load), shop.rows, shop.jobs) == (["retry", "succeeded"], [0, 1, 2, 3], [0, 1, 2, 3, 9])


@pytest.mark.parametrize("call", ["write above the loop", "follow between chunks"])
def test_a_call_that_a_retry_would_repeat_or_skip_is_refused_for_good(shop, call):
    def load(ctx: Context) -> None:
        if call == "write above the loop":
            ctx.write(INSERT, {"n": 1})
        chunks(shop, ctx, before=lambda n: call == "follow between chunks" and shop.follow(ctx, n))

    assert (shop.run(load), shop.rows, shop.jobs) == (["dead"], [], [])
    assert "stores a checkpoint while" in shop.reasons[0]


def by_sql(connection, body):
    connection.execute(sa.text("SAVEPOINT mine"))
    body()
    connection.execute(sa.text("ROLLBACK TO SAVEPOINT mine"))


def by_connection(connection, body):
    with suppress(KeyError), connection.begin_nested():
        body()
        raise KeyError


def by_session(connection, body):
    with Session(connection) as session:
        session.begin()
        body()
        session.rollback()


def by_nested_session(connection, body):
    with Session(connection) as session:
        session.execute(sa.text("select 1"))
        with suppress(KeyError), session.begin_nested():
            body()
            raise KeyError


@pytest.mark.parametrize("rolled_back", [by_sql, by_connection, by_session, by_nested_session])
def test_no_call_survives_the_rollback_of_its_savepoint(shop, rolled_back):
    def place(ctx: Context) -> None:
        def calls(n):
            ctx.write(INSERT, {"n": n})
            shop.follow(ctx, n)
            ctx.submit(shop.later.call(10 + n), after("1d"))

        with ctx.transaction() as connection:
            calls(1)
            rolled_back(connection, lambda: calls(2))
            with connection.begin_nested():
                calls(3)

    assert (shop.run(place), shop.rows, shop.jobs) == (["succeeded"], [1, 3], [1, 3, 11, 13])


@pytest.mark.parametrize("value", [(1, 2), {1: "a"}])
def test_a_checkpoint_that_json_would_change_is_refused(shop, value):
    def load(ctx: Context) -> None:
        ctx.checkpoint(value)

    assert shop.run(load)[-1] == "dead"
    assert "would come back as" in shop.reasons[0]
