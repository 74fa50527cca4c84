"""A retry repeats no submit and no signal of its handler, and all spellings of a submit answer a rollback alike."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from rota import App, Client, Conflict, Context, NoRetry, NotFound, Retry, Snooze, Submission, after, at
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")

LATER = after("300d")


class Shop:
    def __init__(self):
        self.app, self.tries = App("shop"), 0
        self.pay = self.app.handler(name="pay")(lambda n: None)

    def start(self, function, **options):
        self.handler = self.app.handler(retry=Retry(attempts=5, base=1, cap=1))(function)
        self.box = Sandbox(self.app)
        self.job = self.box.client.submit(self.handler.call(), **options)

    def run(self, function, **options):
        self.start(function, **options)
        self.box.advance("5m")
        assert self.box.client.get(self.job).state == "succeeded"

    @property
    def jobs(self):
        return sorted(job["args"]["n"] for job in self.box.client.jobs(handler="pay"))

    def fail(self, *tries, error=ConnectionError):
        self.tries += 1
        if self.tries in tries:
            raise error


@pytest.fixture
def shop():
    yield (made := Shop())
    made.box.close()


def own_client(shop, call):
    with Client.open(shop.box.url) as client:
        return client.submit(call, LATER)


SPELLINGS = pytest.mark.parametrize(
    "submit",
    [
        pytest.param(lambda shop, ctx, call: ctx.submit(call, LATER), id="ctx"),
        pytest.param(lambda shop, ctx, call: ctx.submit_many([(call, LATER)])[0], id="many"),
        pytest.param(lambda shop, ctx, call: call.submit(LATER), id="call"),
        pytest.param(lambda shop, ctx, call: shop.app.client.submit(call, LATER), id="app.client"),
        pytest.param(lambda shop, ctx, call: own_client(shop, call), id="own client"),
    ],
)


@SPELLINGS
def test_each_attempt_gets_the_same_jobs_and_two_equal_submits_make_two(shop, submit):
    seen = []

    def bill(ctx: Context):
        seen.append([submit(shop, ctx, shop.pay.call(n)).id for n in (1, 1, 2)])
        shop.fail(1, 2)

    shop.run(bill)
    assert (shop.jobs, seen) == ([1, 1, 2], [seen[0]] * 3)


@SPELLINGS
def test_each_spelling_rolls_back_with_the_block(shop, submit):
    def bill(ctx: Context):
        with suppress(KeyError), ctx.transaction():
            submit(shop, ctx, shop.pay.call(1))
            raise KeyError
        with ctx.transaction():
            submit(shop, ctx, shop.pay.call(2))

    shop.run(bill)
    assert shop.jobs == [2]


def test_an_async_handler_repeats_no_submit(shop):
    async def bill(ctx: Context):
        await shop.pay.call(1).asubmit(LATER)
        await shop.app.async_client.submit(shop.pay.call(2), LATER)
        shop.fail(1)

    shop.run(bill)
    assert shop.jobs == [1, 2]


def test_a_time_from_the_clock_and_new_members_make_no_second_job(shop):
    def bill(ctx: Context):
        ctx.submit(shop.pay.call(1), at(datetime.now(UTC) + timedelta(days=1)))
        ctx.submit(shop.pay.call(2), needs=[Submission(shop.pay.call(3), LATER)])
        shop.fail(1)

    shop.run(bill)
    assert shop.jobs == [1, 2, 3]


@pytest.mark.parametrize(
    ("options", "runs"),
    [({"on_conflict": "keep"}, 3), ({"on_conflict": "replace"}, 3), ({"on_conflict": "keep", "signal": "go"}, 1)],
)
def test_a_key_that_is_free_again_starts_a_job_as_asked_but_no_signal_is_sent_twice(shop, options, runs):
    shop.app.handler(name="listen")(lambda ctx: options.get("signal") and ctx.wait_for("go"))

    def bill(ctx: Context):
        ctx.submit(shop.app.handlers["listen"].call(), key="one", **options)
        shop.fail(1, 2)

    shop.run(bill)
    assert [run.outcome for run in shop.box.runs if run.handler == "listen"] == ["succeeded"] * runs


def test_a_key_and_a_time_from_the_clock_make_one_job(shop):
    def bill(ctx: Context):
        ctx.submit(shop.pay.call(1), at(datetime.now(UTC) + timedelta(days=300 + ctx.attempt)), key="one")
        shop.fail(1, 2)

    shop.run(bill)
    assert shop.jobs == [1]


@pytest.mark.parametrize("cancels", ["first", "on an error"])
def test_a_job_that_was_cancelled_is_submitted_again_once(shop, cancels):
    def bill(ctx: Context):
        if cancels == "first":
            shop.app.client.cancel(handler="pay")
        job = ctx.submit(shop.pay.call(1), LATER)
        if cancels == "on an error" and ctx.attempt == 1:
            shop.app.client.cancel(job)
        shop.fail(1, 2)

    shop.run(bill)
    assert shop.jobs == [1]


@SPELLINGS
@pytest.mark.parametrize("in_step", [False, True])
def test_a_submit_in_a_thread_pool_is_one_of_the_handler(shop, submit, in_step):
    def bill(ctx: Context):
        def fan_out():
            with ThreadPoolExecutor(2) as pool:
                list(pool.map(lambda n: submit(shop, ctx, shop.pay.call(n)), [1, 2, 2]))
            shop.fail(1, 2)

        ctx.step("fan out", fan_out) if in_step else fan_out()

    shop.run(bill, tenant="acme")
    assert shop.jobs == [1, 2, 2]
    assert {job["tenant"] for job in shop.box.client.jobs(handler="pay")} == {"acme"}


def test_a_wait_for_a_job_of_the_open_block_names_the_cause(shop):
    def bill(ctx: Context):
        with ctx.transaction():
            job = ctx.submit(shop.pay.call(1), LATER)
        with pytest.raises(NotFound, match="only once the handler has returned"):
            shop.app.client.wait(job)

    shop.run(bill)


def test_a_later_chunk_gets_its_own_job_and_a_submit_above_the_loop_does_not(shop):
    def bill(ctx: Context):
        ctx.submit(shop.pay.call(0), LATER)
        for page in range(ctx.last_checkpoint or 0, 3):
            ctx.submit(shop.pay.call(1), LATER)
            shop.fail(2)
            ctx.checkpoint(page + 1)

    shop.run(bill)
    assert shop.jobs == [0, 1, 1, 1]


def test_each_step_has_its_own_jobs_and_its_retry_repeats_none(shop):
    def charge():
        shop.pay.call(1).submit(LATER)
        shop.fail(1, 3)

    def bill(ctx: Context):
        ctx.step("first", charge)
        ctx.step("second", charge)

    shop.run(bill)
    assert shop.jobs == [1, 1]


def test_a_snooze_starts_afresh_but_a_retry_after_it_does_not(shop):
    def poll(ctx: Context):
        ctx.submit(shop.pay.call(1), LATER)
        shop.fail(2, 3)
        if shop.tries in {1, 4}:
            raise Snooze(1)

    shop.run(poll)
    assert (shop.tries, shop.jobs) == (5, [1, 1, 1])


def test_a_redrive_after_a_month_repeats_no_submit(shop):
    def bill(ctx: Context):
        ctx.submit(shop.pay.call(1))
        shop.fail(1, error=NoRetry)

    shop.start(bill)
    for _ in range(10):
        shop.box.advance("3d")
    shop.box.client.redrive(shop.job)
    shop.box.run_due()
    assert [(run.handler, run.outcome) for run in shop.box.runs] == [
        ("bill", "dead"),
        ("pay", "succeeded"),
        ("bill", "succeeded"),
    ]


def test_a_retry_repeats_no_signal_even_if_its_receiver_has_ended(shop):
    @shop.app.handler
    def gather(ctx: Context) -> list:
        return [ctx.wait_for("item", name=str(n), timeout="0.5s", default=None) for n in range(3)]

    def send():
        receiver = gather.call().submit()
        for _ in range(2):
            shop.app.client.signal(receiver, "item", "pear")
        shop.fail(1, 2, 3)

    shop.run(send)
    assert [run.result for run in shop.box.runs if run.result] == [["pear", "pear", None]]


def test_a_signal_commits_with_the_block(shop):
    def send(ctx: Context):
        receiver = ctx.submit(shop.pay.call(1), LATER, key="receiver")
        with ctx.transaction():
            ctx.follow(shop.pay.call(2), LATER)
        shop.app.client.signal(receiver, "paid", ctx.attempt)
        shop.fail(1)

    shop.run(send)
    assert [signal["value"] for signal in shop.box.client.get("receiver").signals] == [2]


def test_the_jobs_of_a_tenants_job_have_its_tenant(shop):
    def bill(ctx: Context):
        ctx.submit(shop.pay.call(1), LATER)
        ctx.follow(shop.pay.call(2), LATER)
        ctx.follow(shop.pay.call(3), LATER, tenant=None)

    shop.run(bill, tenant="acme")
    assert {job["args"]["n"]: job["tenant"] for job in shop.box.client.jobs()} == {1: "acme", 2: "acme", 3: None}


def test_a_retry_gets_the_cancelled_job_of_its_key_but_a_new_submit_raises_in_each_attempt(shop):
    seen = []

    def bill(ctx: Context):
        seen.append(job := ctx.submit(shop.pay.call(1), LATER, key="pay-1"))
        shop.app.client.cancel(job)
        with pytest.raises(Conflict, match="which will not run"):
            ctx.submit(shop.pay.call(1), LATER, key="pay-1")
        shop.fail(1)

    shop.run(bill)
    assert [(job.id, bool(job.cancelled)) for job in seen] == [(seen[0].id, False), (seen[0].id, True)]
