"""`rota check` names what new code would stop, and causes no effect."""

import asyncio
import json
import random

import pytest
import sqlalchemy as sa
from pydantic import SecretStr
from rota import App, Context, Snooze, after, every
from rota.cli.main import app as command_line
from rota.testing import Sandbox
from rota.workers.check_deploy import DeployCheck
from rota.workers.concurrency import event_loop
from typer.testing import CliRunner

from tests.store.steps.test_steps import INSERT, shop
from tests.store.stores import on_every_store

__all__ = ["shop"]


def app_of(function, name="flow", **options):
    app = App("shop")
    app.handler(name=name, **options)(function)
    app.handler(name="child")(lambda n: None)
    return app


def refund(names, effects, *, awaited=False):
    """Names that begin with `w` are sleeps, and a tuple is a `gather`."""

    def flow(ctx: Context):
        for name in (name for part in names for name in (part if isinstance(part, tuple) else [part])):
            ctx.sleep(name, 60) if name[0] == "w" else ctx.step(name, effects.append, (ctx.job_id, name))

    async def aflow(ctx: Context):
        def call(name):
            return ctx.asleep(name, 60) if name[0] == "w" else ctx.astep(name, effects.append, (ctx.job_id, name))

        for part in names:
            await (asyncio.gather(*map(call, part)) if isinstance(part, tuple) else call(part))

    return app_of(aflow if awaited else flow)


@pytest.mark.tier("long")
@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("seed", range(12))
def test_after_a_random_deploy_each_run_keeps_its_path_or_stops_as_the_check_has_said(seed, awaited):
    dice, effects = random.Random(seed), []
    names = [tuple(f"{dice.choice('ssw')}{n}{m}" for m in range(dice.randint(1, 2))) for n in range(5)]
    names = [*names[:2], ("wait",), *names[2:], ("wend",)]
    app = refund(names, effects, awaited=awaited)
    with Sandbox(app) as box:
        jobs = []
        for _ in range(4):
            jobs.append(box.client.submit(app.handlers["flow"].call()).id)
            box.advance(61)
        assert box.check() == []
        place = dice.choice([n for n, part in enumerate(names) if part[0][0] == "s"] or [0])
        old, *rest = names[place]
        names[place] = [(old, *rest, "sadded"), tuple(rest), (f"{old} renamed", *rest)][seed % 3]
        before = [*effects]
        named = {run.partition("@")[0] for each in box.check() for run in each.examples}
        assert effects == before
        box.advance("1h")
        assert {job for job in jobs if box.client.get(job).state != "succeeded"} == named
        assert [each for each in effects[len(before) :] if each[0] in named] == []
        assert len({(job, name.removesuffix(" renamed")) for job, name in effects}) == len(effects)


@pytest.mark.parametrize("awaited", [False, True])
def test_it_groups_the_runs_by_cause(awaited):
    app = refund(["pay", "wait"], [], awaited=awaited)
    with Sandbox(app) as box:
        box.client.submit_many([app.handlers["flow"].call()] * 7)
        box.run_due()
        (found,) = box.check(refund(["pay back", "wait"], [], awaited=awaited))
        assert (found.handler, found.count, len(found.examples)) == ("flow", 7, 5)
        assert "has called step 'pay' before, but this resume comes to step 'pay back'" in found.reason
        assert "comes to its end" in box.check(refund(["pay"], [], awaited=awaited))[0].reason
        assert box.check(refund(["pay", "wait", "ask"], [], awaited=awaited)) == []


def test_it_ends_before_the_last_stored_call_returns_and_runs_no_hook():
    seen = []

    def flow(ctx: Context):
        ctx.patched("new" * len(seen) or "first")
        ctx.emit("hello")
        ctx.checkpoint(len(seen))
        ctx.step("pay", int)
        seen.append("after")
        raise KeyError

    app = app_of(flow)

    @app.around_run
    def hook(_ctx):
        seen.append("hook")
        yield

    with Sandbox(app) as box:
        job = box.client.submit(app.handlers["flow"].call())
        box.client.submit(app.handlers["flow"].call(), after("1d"))
        box.run_due()
        view, stream = box.client.get(job), [*box.client.stream(job, follow=False)]
        assert (box.check(), seen) == ([], ["hook", "after"])
        assert (box.client.get(job), [*box.client.stream(job, follow=False)]) == (view, stream)


def typed(ctx: Context):
    def text() -> str:
        return ""

    ctx.step("count", text)


def fails(_ctx: Context):
    raise KeyError("gone")


def submits(ctx: Context):
    ctx.submit(ctx.app.handlers["child"].call(0))


def pauses(ctx: Context):
    ctx.app.client.pause(ctx.job_id)


def snoozes(ctx: Context):
    list(ctx.members())
    raise Snooze(5)


def calls(ctx: Context, count=2):
    ctx.step("count", int)
    ctx.call_all("children", [(ctx.app.handlers["child"].call(n), after("1d")) for n in range(count)])


@pytest.mark.parametrize(
    ("new", "reason"),
    [
        (typed, "does not fit the return annotation"),
        (fails, "raises KeyError: 'gone' before"),
        (snoozes, "raises Snooze"),
        (submits, "outside the steps"),
        (pauses, "outside the steps"),
        (lambda ctx: calls(ctx, 3), "has other calls in this resume"),
    ],
)
def test_it_finds_other_faults_of_a_resume(new, reason):
    app = app_of(lambda ctx: calls(ctx))  # noqa: PLW0108 - without the argument
    with Sandbox(app) as box:
        job = box.client.submit(app.handlers["flow"].call())
        box.run_due()
        assert box.check() == []
        before = [*box.client.jobs()], box.client.get(job)
        (found,) = box.check(app_of(new))
        assert reason in found.reason
        assert ([*box.client.jobs()], box.client.get(job)) == before


def test_it_finds_jobs_whose_handler_queue_arguments_or_key_the_code_lacks(monkeypatch):
    def send(to: str, token: SecretStr): ...
    def more(to: str, token: SecretStr, language: str): ...
    def fewer(token: SecretStr): ...

    monkeypatch.setenv("ROTA_SECRET_KEYS", "k" * 32)
    app = app_of(send, queue="mail")
    app.schedule("daily", app.handlers["flow"].call("ann", SecretStr("a")), every("1d"))
    with Sandbox(app) as box:
        box.client.apply(app)
        job = box.client.submit(app.handlers["flow"].call("ann", SecretStr("sk-1234")), after("1d"))

        def reason(new):
            (found,) = box.check(new)
            assert (found.examples, "sk-1234" in found.reason) == ([job.id], False)
            return found.reason

        assert box.check() == []
        assert "no handler flow" in reason(app_of(send, "renamed", queue="mail"))
        assert "no longer declares queue mail" in reason(app_of(send))
        assert "needs the argument 'language'" in reason(app_of(more, queue="mail"))
        assert "no argument 'to'" in reason(app_of(fewer, queue="mail"))
        monkeypatch.setenv("ROTA_SECRET_KEYS", "x" * 32)
        assert "ROTA_SECRET_KEYS" in reason(app)


@on_every_store
@pytest.mark.parametrize("awaited", [False, True])
def test_a_block_can_read_but_not_write(shop, awaited):
    statements = [sa.text("select count(*) from charge")]

    def flow(ctx: Context):
        with ctx.transaction() as connection:
            connection.execute(statements[-1], {"id": 1})
        ctx.wait_for("go")

    async def aflow(ctx: Context):
        async with ctx.transaction() as connection:
            await connection.execute(statements[-1], {"id": 1})
        await ctx.await_for("go")

    shop.submit(aflow if awaited else flow)
    assert shop.run() == ["sleep"]
    assert event_loop.run_in(shop.loop, DeployCheck(shop.client, shop.app).run()) == []
    statements.append(sa.text(INSERT))
    (found,) = event_loop.run_in(shop.loop, DeployCheck(shop.client, shop.app).run())
    assert ("readonly" in found.reason.lower().replace("-", "").replace(" ", ""), shop.user_store.charges()) == (
        True,
        [],
    )


renamed, same = refund(["pay back", "wait"], []), refund(["pay", "wait"], [])


def test_the_command_exits_with_1_if_a_run_would_stop(monkeypatch):
    monkeypatch.setattr("rota.sched.client.default._process.store", None)

    def check(name, *words):
        return CliRunner().invoke(command_line, ["check", f"{__name__}:{name}", "--store", box.url, *words])

    with Sandbox(same) as box:
        job = box.client.submit(same.handlers["flow"].call())
        box.run_due()
        safe, unsafe = check("same"), check("renamed", "--json")
    assert (safe.exit_code, safe.stdout) == (0, "checked 1 job, 1 of them with stored calls: the deploy is safe\n")
    assert (unsafe.exit_code, json.loads(unsafe.stdout)["examples"][0].startswith(job.id)) == (1, True)
