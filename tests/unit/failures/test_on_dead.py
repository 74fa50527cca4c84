"""Handlers that hear of deaths, in the sandbox. `conformance/on_dead.py` has the rules of the stores."""

import pytest
from rota import App, Context, DeadRun, NoRetry, Retry, UsageError, after, every
from rota.testing import Sandbox


def test_the_handler_gets_the_run_its_arguments_and_its_error_once_for_each_death():
    app, heard = App("shop"), []

    @app.handler
    def refund(ctx: Context, failed: DeadRun, loudly: bool = False):  # noqa: FBT001, FBT002
        heard.append((failed, ctx.tenant, ctx.meta))

    @app.handler(on_dead=refund, retry=Retry(attempts=2))
    def charge(order: int, share: float, big: int, text: str):
        raise ConnectionError("no bank")

    args = {"order": 7, "share": 1.0, "big": 10**30, "text": "x" * 65_000}
    with Sandbox(app) as sandbox:
        job = charge.call(**args).submit(tenant="acme", meta={"request": "r"})
        sandbox.deliver_twice()
        sandbox.advance("1h")
        ((dead, tenant, meta),) = heard
        assert (dead.job_id, dead.handler, dead.attempts, dead.redrives) == (job.id, "charge", 2, 0)
        assert (repr(sorted(dead.args.items())), tenant, meta) == (repr(sorted(args.items())), "acme", {"request": "r"})
        assert (dead.error_type, dead.error_message) == ("ConnectionError", "no bank")
        assert "in charge" in dead.traceback
        assert "follow the on_dead handler refund" in str(*sandbox.client.redrive(dead.run).left.values())
        sandbox.client.redrive(dead.run, still_wanted=True)
        sandbox.advance("1h")
        sandbox.client.discard(dead.run)
        sandbox.advance("1h")
    assert [each.redrives for each, *_ in heard] == [0, 1]


@pytest.mark.tier("rest")
def test_neither_the_job_for_a_death_nor_its_children_cause_another():
    app, numbers = App("shop"), iter([1, 2])  # a redrive would not repeat an equal submit

    @app.handler
    def mail(again: bool, number: int = 0):  # noqa: FBT001
        if again:
            app.client.submit(mail.call(again=False))
        raise NoRetry

    @app.on_dead
    def alert(dead: DeadRun):
        mail.call(again=True, number=next(numbers)).submit()
        raise NoRetry

    with Sandbox(app) as sandbox:
        mail.call(again=False).submit()
        assert [run.handler for run in sandbox.advance("1d")] == ["mail", "alert", "mail", "mail"]
        sandbox.client.redrive(handler="alert")
        assert [run.handler for run in sandbox.advance("1d")] == ["alert", "mail", "mail"]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("way", ["submit", "follow"])
def test_a_restarted_loop_is_reported_again_when_it_dies_after_a_success(way):
    app, works = App("shop"), iter([False, True, True, False, False])

    @app.handler
    def poll(ctx: Context):
        if not next(works):
            raise NoRetry
        getattr(ctx, way)(poll.call(), after("1m"))

    @app.on_dead
    def restart(ctx: Context, dead: DeadRun):
        ctx.submit(poll.call())

    with Sandbox(app) as sandbox:
        poll.call().submit()
        assert [run.handler for run in sandbox.advance("1d")] == ["poll", "restart", *["poll"] * 3, "restart", "poll"]


@pytest.mark.tier("rest")
def test_each_dead_tick_of_a_schedule_is_reported():
    app, ticks = App("shop"), set()

    @app.on_dead
    @app.handler(queue="alerts")
    async def alert(dead: DeadRun):
        ticks.add(dead.scheduled_for)

    @app.handler
    def nightly():
        raise NoRetry

    with Sandbox(app) as sandbox:
        nightly.call().submit(every("1d"))
        runs = sandbox.advance("3d")
    assert ticks == {run.scheduled_for for run in runs if run.handler == "nightly"}
    assert len(ticks) >= 3


def none(): ...
def untyped(dead): ...
def as_dict(dead: dict): ...
def two(dead: DeadRun, more: int): ...
def right(dead: DeadRun): ...


@pytest.mark.parametrize("function", [none, untyped, as_dict, two])
def test_a_handler_that_cannot_take_the_run_is_refused_at_once(function):
    app = App("shop")
    with pytest.raises(UsageError, match=r"dead: rota\.DeadRun"):
        app.handler(on_dead=app.handler(function))(right)


def test_on_dead_is_one_handler_of_the_same_app():
    app = App("shop")
    for wrong in (right, "right", App("other").handler(right)):
        with pytest.raises(UsageError, match="give a handler of app shop"):
            app.handler(on_dead=wrong)(none)
    app.on_dead(right)
    with pytest.raises(UsageError, match="already has an on_dead, right"):
        app.on_dead(right)


@pytest.mark.parametrize("others", [[], [App("other")]])
def test_an_open_sandbox_learns_of_a_new_on_dead(others):
    app = App("shop")

    @app.handler
    def charge():
        raise NoRetry

    with Sandbox([app, *others]) as sandbox:

        @app.on_dead
        def alert(dead: DeadRun): ...

        charge.call().submit()
        assert [run.handler for run in sandbox.run_due()] == ["charge", "alert"]
