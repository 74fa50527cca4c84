"""Clean-ups after a cancel, in the sandbox. `conformance/on_cancel.py` has the rules of the stores."""

import pytest
from pydantic import SecretStr
from rota import (
    App,
    Call,
    CallTimedOut,
    Cancel,
    CancelledRun,
    Context,
    DeadRun,
    NoRetry,
    Submission,
    UsageError,
    after,
    every,
)
from rota.sched.store.sql import tables
from rota.testing import Sandbox


@pytest.fixture
def app():
    return App("shop")


@pytest.fixture
def heard():
    return []


@pytest.fixture
def tidy(app, heard):
    @app.handler
    def tidy(cancelled: CancelledRun):
        heard.append(cancelled)

    return tidy


@pytest.fixture
def book(app, tidy):
    @app.handler(on_cancel=tidy)
    def book(ctx: Context, what: str) -> str:
        if what == "full":
            raise NoRetry("no room")
        if what == "slow":
            ctx.wait_for("go")
        return f"{what} 17"

    return book


def test_the_clean_up_reads_the_finished_steps_in_their_order(app, heard):
    @app.handler
    async def tidy(ctx: Context, run: CancelledRun):
        heard.append((run, ctx.tenant, ctx.meta))

    @app.handler(on_cancel=tidy)
    def order(ctx: Context, number: int):
        ctx.step("reserve", lambda: {"z": 1, "a": [2.5]})
        ctx.wait_for("paid")
        ctx.wait_for("coupon", timeout="1m", default=None)
        try:
            ctx.step("wrap", int, "x")
        except ValueError:
            ctx.step("box", lambda: None)
        ctx.sleep("cool off", "1d")

    with Sandbox(app) as sandbox:
        job = order.call(7).submit(tenant="acme", meta={"request": "r"})
        sandbox.client.signal(job, "paid", 30)
        sandbox.advance("1h")
        sandbox.client.cancel(job, reason="withdrawn")
        sandbox.deliver_twice()
        (ran,) = sandbox.run_due()
        assert sandbox.client.get(job).clean_up == ran.job_id
        assert sandbox.client.explain(job)[-1].remedy == f"rota show {ran.job_id}"
    ((run, tenant, meta),) = heard
    assert (run.job_id, run.handler, run.args, tenant, meta) == (
        job.id,
        "order",
        {"number": 7},
        "acme",
        {"request": "r"},
    )
    assert (run.began, run.expired, run.replaced, run.reason) == (True, False, False, "cancelled by test: withdrawn")
    assert repr(run.steps) == repr({"reserve": {"z": 1, "a": [2.5]}, "paid": 30, "box": None})


@pytest.mark.tier("rest")
def test_the_clean_up_reads_more_steps_than_arguments_or_a_view_can_hold(app, tidy, heard):
    @app.handler(on_cancel=tidy)
    def upload(ctx: Context):
        for n in range(120):
            ctx.step(f"part {n}", lambda: "x" * 20_000)
        raise Cancel("not needed")

    with Sandbox(app) as sandbox:
        upload.call().submit()
        sandbox.run_due()
    assert [run.steps for run in heard] == [{f"part {n}": "x" * 20_000 for n in range(120)}]


def test_a_job_that_has_not_begun_or_was_replaced_says_so(app, book, heard):
    with Sandbox(app) as sandbox:
        for what in ("old", "new"):
            job = book.call(what).submit(after("1h"), key="k", on_conflict="replace")
        sandbox.run_due()
        sandbox.client.cancel(job)
        sandbox.run_due()
    assert [(run.args["what"], run.began, run.replaced) for run in heard] == [
        ("old", False, True),
        ("new", False, False),
    ]


def test_a_family_is_cleaned_up_from_the_bottom_and_the_parent_sees_its_children(app, tidy, book, heard):
    @app.handler
    def leg(ctx: Context):
        ctx.call("seat", book.call("slow"))

    @app.handler(on_cancel=tidy)
    def trip(ctx: Context):
        ctx.call("flight", book.call("flight"))
        ctx.call_all("cars", [book.call("car")])
        ctx.call_all("rest", [book.call("hotel"), book.call("full"), leg.call()])

    with Sandbox(app) as sandbox:
        job = trip.call().submit()
        sandbox.run_due()
        sandbox.client.cancel(job)
        sandbox.run_due()
    seat, whole = heard
    assert (seat.args, whole.handler) == ({"what": "slow"}, "trip")
    assert whole.steps == {"flight": "flight 17", "cars": ["car 17"]}
    rest = [(child.state, child.result) for child in whole.children["rest"]]
    assert rest == [("succeeded", "hotel 17"), ("dead", None), ("cancelled", None)]


def test_a_call_counts_as_finished_even_if_the_parent_has_not_got_its_result(app, tidy, book, heard):
    @app.handler(on_cancel=tidy)
    def trip(ctx: Context):
        ctx.call("hotel", book.call("slow"))

    with Sandbox(app) as sandbox:
        job = trip.call().submit()
        _, child = sandbox.run_due()
        sandbox.client.pause(job)
        sandbox.client.resume(child.job_id)
        sandbox.client.signal(child.job_id, "go")
        sandbox.run_due()
        sandbox.client.cancel(job)
        sandbox.run_due()
    assert [run.steps for run in heard] == [{"hotel": "slow 17"}]


def test_a_shared_child_holds_up_no_clean_up(app, tidy, book, heard):
    @app.handler(on_cancel=tidy)
    def trip(ctx: Context):
        ctx.call("hotel", Submission(book.call("slow"), key="shared"))

    with Sandbox(app) as sandbox:
        book.call("slow").submit(key="shared")
        job = trip.call().submit()
        sandbox.run_due()
        sandbox.client.cancel(job)
        sandbox.run_due()
    assert [child.state for run in heard for child in run.children["hotel"]] == ["sleeping"]


@pytest.mark.tier("rest")
def test_a_clean_up_says_for_which_one_it_waits_and_goes_on_if_that_dies(app, tidy, heard):
    @app.handler
    def refund(_cancelled: CancelledRun):
        raise ConnectionError

    @app.handler(on_cancel=refund)
    def pay(ctx: Context):
        ctx.wait_for("go")

    @app.handler(on_cancel=tidy)
    def trip(ctx: Context):
        ctx.call("pay", pay.call())

    with Sandbox(app) as sandbox:
        job = trip.call().submit()
        _, child = sandbox.run_due()
        sandbox.client.cancel(job)
        sandbox.run_due()
        own, childs = (sandbox.client.get(each).clean_up for each in (job, child.job_id))
        assert f"clean-up {childs} has not ended yet" in sandbox.client.explain(own)[0].text
        assert heard == []
        sandbox.advance("1h")
        assert (sandbox.client.get(childs).state, len(heard)) == ("dead", 1)


def test_a_child_that_times_out_is_cleaned_up(app, book, heard):
    @app.handler
    def trip(ctx: Context):
        with pytest.raises(CallTimedOut):
            ctx.call("hotel", book.call("slow"), timeout="1m")

    with Sandbox(app) as sandbox:
        trip.call().submit()
        sandbox.advance("1h")
    assert [run.handler for run in heard] == ["book"]


def test_a_cancel_by_filter_leaves_clean_ups_unless_it_names_their_handler(app, book):
    with Sandbox(app) as sandbox:
        sandbox.client.submit_many([book.call(str(n)) for n in range(3)])
        counts = [len(sandbox.client.cancel(everything=True).targets) for _ in range(2)]
        assert (counts, len(sandbox.client.cancel(handler="tidy").targets)) == ([3, 0], 3)


def test_a_backfill_does_not_go_on_after_steps_that_a_clean_up_has_undone(app, tidy):
    wanted = iter([True, False])

    @app.handler(on_cancel=tidy)
    def report(ctx: Context):
        if next(wanted):
            ctx.step("export", lambda: "file 1")
        raise Cancel

    with Sandbox(app) as sandbox:
        start = sandbox.now
        sandbox.client.submit(report.call(), every("1h"), name="hourly")
        _, second = (run for run in sandbox.advance("150m") if run.handler == "report")
        done = sandbox.client.backfill("hourly", start, sandbox.now, still_wanted=True)
    assert (done.left, [run.scheduled_for[:19] for run in done.runs]) == (
        {"cleaned_up": 1},
        [second.scheduled_for.isoformat()[:19]],
    )


def test_a_secret_argument_stays_sealed_and_the_clean_up_can_pass_it_on(app, heard):
    @app.handler
    def revoke(token: SecretStr):
        heard.append(token.get_secret_value())

    @app.handler
    def tidy(ctx: Context, cancelled: CancelledRun):
        heard.append("hunter2" in repr(cancelled))
        ctx.call("revoke", Call("revoke", {"token": cancelled.args["token"]}))

    @app.handler(on_cancel=tidy)
    def sync(token: SecretStr):
        raise Cancel

    with Sandbox(app) as sandbox:
        job = sync.call(SecretStr("hunter2")).submit()
        sandbox.run_due()
        assert "hunter2" not in repr(sandbox.client.get(sandbox.client.get(job).clean_up))
    assert heard == [False, "hunter2", False]


def test_on_cancel_and_on_dead_cause_no_endless_loop(app):
    @app.handler
    def mail():
        raise Cancel("no address")

    @app.on_cancel
    def note(_cancelled: CancelledRun):
        mail.call().submit()
        raise NoRetry

    @app.on_dead
    def alert(_dead: DeadRun):
        raise Cancel

    with Sandbox(app) as sandbox:
        mail.call().submit()
        ran = sorted(run.handler for run in sandbox.run_due())
    assert ran == ["alert", "mail", "mail", "mail", "note", "note"]


def test_a_clean_up_dies_if_the_steps_are_gone_with_their_history(app, book, heard):
    with Sandbox(app) as sandbox:
        job = book.call("slow").submit()
        sandbox.run_due()
        sandbox.client.cancel(job)
        with sandbox.transaction() as db:
            db.execute(tables.run.delete())
        (ran,) = sandbox.run_due()
    assert (ran.outcome, heard) == ("dead", [])
    assert "clean up by hand" in str(ran.error)


def test_on_cancel_is_one_handler_of_the_same_app_that_takes_a_cancelled_run(app, tidy):
    def mourn(_dead: DeadRun): ...

    with pytest.raises(UsageError, match=r"as on_cancel: .*`def mourn\(cancelled: rota.CancelledRun\)`"):
        app.on_cancel(mourn)
    with pytest.raises(UsageError, match=r"on_cancel is .*: give a handler of app other"):
        App("other").handler(on_cancel=tidy)(mourn)
    app.on_cancel(tidy)
    with pytest.raises(UsageError, match="already has an on_cancel, tidy"):
        app.on_cancel(tidy)
