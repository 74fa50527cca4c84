"""`ctx.call` and `ctx.call_all` on every store."""

import asyncio
import contextvars
from contextlib import suppress
from datetime import date

import pytest
from rota import Call, CallTimedOut, Cancel, ChildFailed, Context, Limit, ResultLost, Retry, Submission, after, every
from rota.cli.commands.changes import _of_members
from rota.cli.commands.redrive import _Report
from rota.cli.render.rows import reason
from rota.sched.base.ids import RunKey
from rota.sched.client.redrive import how_to_redrive, redriving
from rota.sched.model import edits
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.sched.store.transaction import transaction

from tests.store.steps import test_steps
from tests.store.steps.test_steps import DAY
from tests.store.stores import POSTGRES, on, on_every_store

shop = test_steps.shop
on_two = on(POSTGRES, "sqlite")


def settle(shop, seconds=0):
    """Lets time pass, and runs all that becomes due. Returns how the attempts have ended."""
    scheduler, ends = SimulatedScheduler(shop.client), shop.run(seconds)
    for _ in range(30):
        if not scheduler._settle_waiters() + scheduler._pass_signals_on() + len(done := shop.run()):
            return ends
        ends += done
    raise AssertionError(ends)


def child(shop, function, **options):
    return shop.app.handler(retry=Retry(attempts=1), **options)(function)


def children(shop, job, **which):
    return [member.job_id for member in shop.client.members(job, **which)]


def death(shop, job):
    return shop.client.get(job).dead[0]["reason"]


@pytest.fixture
def day(shop):
    def day(n: int) -> date:
        shop.calls.append(n)
        if n in shop.failing:
            raise KeyError(n)
        return date(2026, 1, n)

    shop.failing = set()
    return child(shop, day, queue="mail")


@on_every_store
def test_each_child_runs_once_and_its_result_has_its_type(shop, day):
    seen = []

    def flow(ctx: Context):
        first = ctx.call("first", day.call(1))
        seen.append((first, ctx.call_all("rest", [day.call(n) for n in (4, 2, 3)]), ctx.call_all("none", [])))
        ctx.sleep("rest a while", "30d")

    job = shop.submit(flow)
    settle(shop)
    shop.cluster.testbed.pass_time(20 * DAY)
    shop.cluster.run_housekeeping()
    assert settle(shop, 11 * DAY) == ["succeeded"]
    assert seen == [(date(2026, 1, 1), [date(2026, 1, n) for n in (4, 2, 3)], [])] * 2
    assert (sorted(shop.calls), len(children(shop, job))) == ([1, 2, 3, 4], 4)


@on_every_store
def test_a_child_that_ends_before_its_parent_sleeps_wakes_it(shop, day):
    def flow(ctx: Context):
        return ctx.call("first", day.call(1)).day

    shop.app.inherit_tenant = True
    job = shop.submit(flow, tenant="acme")
    (attempt,) = shop.begin()
    outcome = shop.call(attempt)
    assert settle(shop) == ["succeeded"]
    shop.worker.end(attempt, *outcome)
    assert (settle(shop), shop.client.wait(job, 0)) == (["succeeded"], 1)
    assert shop.client.get(children(shop, job)[0]).history[0]["tenant"] == "acme"


@pytest.mark.tier("long")
@on_every_store
def test_a_redrive_of_the_parent_redrives_its_dead_children_at_all_depths(shop, day):
    def middle(ctx: Context):
        return [each.day for each in ctx.call_all("days", [day.call(1), day.call(2)], timeout="1h")]

    def flow(ctx: Context):
        return ctx.call("middle", inner.call())

    inner, shop.failing = child(shop, middle), {2}
    job = shop.submit(flow)
    assert settle(shop)[-2:] == ["dead", "dead"]
    assert all(word in death(shop, job) for word in ("step 'middle': child ", "of handler day had died", "KeyError: 2"))
    assert shop.client.explain(job)[0].remedy.startswith("rota redrive ")
    remedies = [shop.client.explain(each)[0].remedy for each in children(shop, job, deep=True, state="dead")]
    assert remedies == [shop.client.explain(job)[0].remedy] * 2
    shop.failing.clear()
    settle(shop, DAY)
    shop.client.redrive(job)
    settle(shop)
    assert (shop.client.wait(job, 0), shop.calls) == ([1, 2], [1, 2, 2])


@on_two
@pytest.mark.parametrize("shared", [False, True])
def test_a_failure_that_the_parent_has_acted_on_stays_and_only_a_shared_child_can_be_redriven(shop, day, shared):
    seen = []
    if shared:
        shop.client.submit(day.call(1), key="k")

    def flow(ctx: Context):
        try:
            ctx.call("ship", day.call(1), key="k")
        except ChildFailed as error:
            seen.append((error.job_id, error.outcome, "KeyError" in error.reason))
            ctx.sleep("refund", 60)
            return "refunded"
        return "shipped"

    shop.failing = {1}
    job = shop.submit(flow)
    settle(shop)
    shop.failing.clear()
    own = children(shop, job)
    assert len(shop.client.redrive(everything=True).runs) == shared
    assert shared or "KeyError" in str(shop.client.get(own[0]).history)
    settle(shop)
    settle(shop, 61)
    assert (shop.client.wait(job, 0), seen) == ("refunded", [(own[0], "dead", True)] * 2)


@on_two
def test_a_call_that_is_repeated_after_its_failure_has_a_new_child(shop, day):
    def flow(ctx: Context):
        for n in (1, 2):
            with suppress(ChildFailed):
                return ctx.call("day", day.call(n)).day
        return None

    shop.failing = {1}
    job = shop.submit(flow)
    settle(shop)
    assert (shop.client.wait(job, 0), len(children(shop, job))) == (2, 2)


@on_two
def test_a_caller_can_get_all_outcomes(shop, day):
    def flow(ctx: Context):
        calls = [day.call(1), day.call(2), (day.call(3), after("1d")), large.call()]
        found = ctx.call_all("days", calls, return_exceptions=True)
        ctx.sleep("rest", 1)
        return [[getattr(each, "outcome", None) or each.day for each in found], isinstance(found[-1], ResultLost)]

    large, shop.failing = child(shop, lambda: None, name="large"), {2}
    job = shop.submit(flow)
    assert shop.run() == ["sleep"]
    for attempt in shop.begin():
        if attempt.handler.name == "large":  # a worker of 0.6 drops a large result, and stores why
            shop.cluster.run(
                shop.user_store.store.settle([attempt.end("succeeded", "the result was not stored", error="{}")])
            )
        else:
            shop.worker.end(attempt, *shop.call(attempt))
    settle(shop)
    shop.client.cancel(children(shop, job)[2])
    settle(shop)
    settle(shop, 2)
    assert shop.client.wait(job, 0) == [[1, "dead", "cancelled", "succeeded"], True]
    assert not list(shop.client.dead())


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize(("deep", "end"), [(False, "succeeded"), (False, "cancelled"), (True, "cancelled")])
def test_a_timeout_does_not_refund_an_order_that_a_child_is_still_shipping(shop, day, deep, end):
    def middle(ctx: Context):
        ctx.call("ship", day.call(1), after(30))

    inner = child(shop, middle)

    def flow(ctx: Context):
        try:
            ctx.call_all("ship", [inner.call() if deep else (day.call(1), after(30))], timeout=60)
        except CallTimedOut:
            return "refunded"
        return "shipped"

    job, cluster = shop.submit(flow), shop.cluster
    settle(shop)
    cluster.testbed.pass_time(31)
    (slow,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    assert shop.run(31) == shop.run(5) == ["snooze"]
    assert any(f"job {slow.key.job_id} has not stopped" in each.text for each in shop.client.explain(job))
    assert not cluster.run(cluster.store.settle([End(slow.key, slow.fence, end, result='"2026-01-01"')]))
    settle(shop, 5)
    assert shop.client.wait(job, 0) == ("shipped" if end == "succeeded" else "refunded")


@on_every_store
def test_a_timeout_cancels_the_children_at_all_depths(shop, day):
    def middle(ctx: Context):
        ctx.call("later", day.call(1), after("2d"))

    def flow(ctx: Context):
        try:
            ctx.call_all("ship", [inner.call(), day.call(2)], timeout="1d")
        except CallTimedOut as error:
            ctx.sleep("refund", 1)
            return error.outcome
        return None

    inner = child(shop, middle)
    job = shop.submit(flow)
    settle(shop)
    settle(shop, DAY + 1)
    settle(shop, 2 * DAY)
    assert (shop.client.wait(job, 0), shop.calls) == ("timed_out", [2])
    assert sorted(each.state for each in shop.client.members(job, deep=True)) == ["cancelled", "cancelled", "succeeded"]


@on_two
@pytest.mark.parametrize("when", ["before the timeout", "during its cancel"])
def test_a_child_that_has_succeeded_does_not_time_out(shop, day, when):
    def flow(ctx: Context):
        return ctx.call("ship", day.call(1), timeout=60).day

    job = shop.submit(flow)
    assert shop.run() == ["sleep"]
    (attempt,) = shop.begin()
    if "cancel" in when:
        assert shop.run(61) == ["snooze"]
    shop.worker.end(attempt, *shop.call(attempt))
    assert (shop.run(61), shop.client.wait(job, 0)) == (["succeeded"], 1)


@on_two
def test_explain_offers_no_redrive_that_repeats_a_succeeded_child(shop, day):
    def flow(ctx: Context):
        ctx.call_all("undo", [day.call(1), (day.call(2), after(60))])

    job = shop.submit(flow)
    settle(shop)
    shop.client.cancel(children(shop, job)[1])
    assert settle(shop) == ["dead"]
    assert shop.client.explain(job)[0].remedy.startswith("rota show ")


@on_two
def test_explain_offers_no_redrive_of_a_call_that_may_have_timed_out_halfway(shop, day):
    job = shop.submit(lambda ctx: ctx.call("ship", day.call(1), after(600), timeout=60), handler={"name": "flow"})
    settle(shop)
    assert settle(shop, 61) == ["dead"]
    assert shop.client.explain(job)[0].remedy.startswith("rota show ")


@on_two
def test_explain_offers_no_redrive_that_repeats_a_child_which_has_failed_after_its_commit(shop):
    def book(ctx: Context):
        with ctx.transaction():
            shop.charge(ctx, 1)
        raise OSError

    def flow(ctx: Context):
        with suppress(caught):
            ctx.call("book", inner.call())

    inner, caught = child(shop, book), ()
    job = shop.submit(flow)
    settle(shop)
    shop.client.discard(children(shop, job)[0])
    shop.client.redrive(job)
    settle(shop)
    assert shop.client.explain(job)[0].remedy.startswith("rota show ")
    caught = ChildFailed
    shop.client.redrive(job)
    assert (settle(shop), shop.calls) == (["succeeded"], [1])


@on_two
def test_a_cancelled_child_needs_a_redrive_from_its_step(shop, day):
    def flow(ctx: Context):
        return ctx.call("ship", day.call(1), after(60)).day

    job = shop.submit(flow)
    settle(shop)
    shop.client.cancel(children(shop, job)[0], reason="no truck")
    assert settle(shop) == ["dead"]
    assert "no truck" in death(shop, job)
    assert shop.client.explain(job)[0].remedy.startswith("rota show ")
    shop.client.redrive(job, from_step="ship", still_wanted=True)
    settle(shop)
    settle(shop, 61)
    assert shop.client.wait(job, 0) == 1


@on_every_store
@pytest.mark.parametrize("way", ["cancel", "replace"])
def test_the_children_end_with_their_parent(shop, day, way):
    def middle(ctx: Context):
        ctx.call("later", day.call(1), after(60))

    def flow(ctx: Context):
        ctx.call("middle", inner.call())

    inner = child(shop, middle)
    job = shop.submit(flow, key="k")
    settle(shop)
    if way == "cancel":
        assert len(shop.client.cancel(job, members=True).targets) == 3
    else:
        shop.client.submit(day.call(2), key="k", on_conflict="replace")
    settle(shop, 61)
    assert shop.calls == [2] * (way == "replace")


@on_two
def test_a_child_that_a_running_parent_calls_after_its_pause_is_paused_too(shop):
    def flow(ctx: Context):
        ctx.call("child", inner.call())

    inner, job = child(shop, lambda: shop.calls.append("child"), name="inner"), shop.submit(flow)
    (attempt,) = shop.begin()
    shop.client.pause(job)
    shop.worker.end(attempt, *shop.call(attempt))
    settle(shop)
    assert ([each.state for each in shop.client.members(job)], shop.calls) == (["paused"], [])
    shop.client.resume(job)
    settle(shop)
    assert (shop.client.get(job).state, shop.calls) == ("succeeded", ["child"])


@on_two
@pytest.mark.parametrize("state", ["scheduled", "asleep"])
def test_a_pause_and_a_resume_of_a_parent_reach_its_children_and_say_so(shop, day, state):
    def napping(ctx: Context):
        ctx.sleep("nap", 60)

    def flow(ctx: Context):
        ctx.call("later", *((day.call(1), after(60)) if state == "scheduled" else (inner.call(),)))

    inner, job, client = child(shop, napping), shop.submit(flow), shop.client
    settle(shop)
    assert _of_members(client, client.pause(job), "pause") == "; 1 member paused"
    assert (shop.client.get(next(iter(client.members(job))).job_id).state, settle(shop)) == ("paused", [])
    assert _of_members(client, client.resume(job), "resume") == "; 1 member resumed"
    client.pause(job, members=True)
    assert " member stays paused" in _of_members(client, client.resume(job), "resume")


@on_every_store
def test_a_parent_that_was_cancelled_while_it_ran_starts_no_child(shop, day):
    def flow(ctx: Context):
        ctx.call("first", day.call(1))

    job = shop.submit(flow)
    (attempt,) = shop.begin()
    shop.client.cancel(job, members=True)
    shop.worker.end(attempt, *shop.call(attempt))
    assert (settle(shop), shop.calls, shop.client.get(job).state) == ([], [], "cancelled")


@on_two
@pytest.mark.parametrize("nested", [False, True])
@pytest.mark.parametrize("way", ["order_key", "keep", "replace", "needs"])
def test_a_call_that_would_wait_for_itself_is_refused(shop, day, way, nested):
    options = {"order_key": {"order_key": "o"}, "needs": {"needs": ["k"]}}.get(way, {"key": "k", "on_conflict": way})

    def middle(ctx: Context):
        with suppress(Exception):
            ctx.call("day", day.call(1), **options)

    def flow(ctx: Context):
        ctx.call("middle", inner.call()) if nested else middle(ctx)

    inner = child(shop, middle)
    job = shop.submit(flow, key="k", order_key="o")
    settle(shop)
    assert ("would wait for itself" in death(shop, job), shop.calls) == (True, [])


@on_two
def test_a_parent_frees_the_limit_that_it_shares_with_its_children(shop):
    def flow(ctx: Context):
        return ctx.call_all("all", [one.call(), one.call()])

    one = child(shop, lambda: 1, name="one", limit=(limit := Limit("api", running=1)))
    job = shop.submit(flow, handler={"limit": limit})
    for _ in range(3):
        settle(shop, 1)
    assert shop.client.wait(job, 0) == [1, 1]


@on_two
@pytest.mark.parametrize(
    ("then", "result"), [([3, 1, 2], [3, 1, 2]), ([1, 2, 9], None), ([7, 8, 9], None), ([1, 2], None)]
)
def test_results_follow_their_calls_if_the_list_has_changed_by_the_resume(shop, day, then, result):
    lists = iter([[1, 2, 3], then])

    def flow(ctx: Context):
        return [each.day for each in ctx.call_all("days", map(day.call, next(lists)))]

    job = shop.submit(flow)
    settle(shop)
    assert result or shop.client.explain(job)[0].remedy.startswith("rota show ")  # a redrive would die again
    assert shop.client.wait(job, 0) == result if result else "has other calls in this resume" in death(shop, job)


@on_two
def test_children_that_share_a_key_are_one_job(shop, day):
    def flow(ctx: Context):
        return [each.day for each in ctx.call_all("days", [Submission(day.call(n), key=f"d{n}") for n in (1, 2, 1)])]

    job = shop.submit(flow)
    settle(shop)
    assert (shop.client.wait(job, 0), sorted(shop.calls)) == ([1, 2, 1], [1, 2])


@on_two
@pytest.mark.parametrize(("name", "end"), [("shop.day", "succeeded"), ("other.day", "snooze")])
def test_a_handler_can_be_called_by_its_name(shop, day, name, end):
    def flow(ctx: Context):
        assert ctx.call("day", Call(name, {"n": 1})) == "2026-01-01"

    shop.submit(flow)
    assert settle(shop)[-1] == end


@on_two
def test_async_calls_run_side_by_side_and_race_with_signals(shop, day):
    async def flow(ctx: Context):
        first, rest = await asyncio.gather(ctx.acall("one", day.call(1)), ctx.acall_all("two", [day.call(2)]))
        tasks = [*map(asyncio.create_task, (ctx.acall("slow", day.call(3), after(90)), ctx.await_for("stop")))]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        stopped = tasks[0].cancel()
        await ctx.asleep("rest", 120)
        return [first.day, rest[0].day, stopped]

    job = shop.submit(flow)
    assert settle(shop)[:3] == ["sleep", "succeeded", "succeeded"]
    shop.client.signal(job, "stop")
    for _ in range(3):
        settle(shop, 61)
    assert (shop.client.wait(job, 0), sorted(shop.calls), len(children(shop, job))) == ([1, 2, True], [1, 2], 3)


@on_two
def test_explain_and_the_view_show_the_family(shop, day):
    def middle(ctx: Context):
        ctx.call("later", day.call(1), after("1d"))

    def flow(ctx: Context):
        ctx.call("middle", inner.call())

    inner = child(shop, middle)
    job = shop.submit(flow)
    settle(shop)
    shop.client.pause((own := children(shop, job, deep=True))[1])
    waits, why = (each for each in shop.client.explain(job) if "child" in each.text)
    assert "waits for the child of step 'middle'" in waits.text
    assert (why.code, "(middle)" in why.text, "(day)" in why.text) == ("paused", True, True)
    assert shop.client.get(job).steps[0]["children"]["listed"] == [{"job_id": own[0], "state": "sleeping"}]
    assert [(each["job_id"], each["step_name"]) for each in shop.client.get(own[0]).parents] == [(job.id, "middle")]


@on_two
@pytest.mark.parametrize(("then", "result"), [("yx", ["y", "x"]), ("xz", None), ("uv", None)])
def test_results_follow_calls_that_differ_only_in_their_options(shop, then, result):
    def who(ctx: Context):
        return ctx.tenant

    def flow(ctx: Context):
        return ctx.call_all("all", [Submission(each.call(), tenant=name) for name in next(lists)])

    each, lists = child(shop, who), iter(["xy", then])
    job = shop.submit(flow)
    settle(shop)
    assert shop.client.wait(job, 0) == result if result else "has other calls in this resume" in death(shop, job)


@on_two
def test_a_call_of_a_job_that_waits_behind_the_parent_is_refused(shop, day):
    def flow(ctx: Context):
        ctx.call("day", day.call(1), key="later", on_conflict="keep")

    job = shop.submit(flow, order_key="o")
    shop.client.submit(day.call(1), key="later", order_key="o")
    settle(shop)
    assert "would wait for itself" in death(shop, job)


@on_every_store
def test_a_redrive_from_an_earlier_step_cancels_the_children_that_it_calls_again(shop, day):
    async def flow(ctx: Context):
        await ctx.astep("first", int)
        await asyncio.gather(ctx.acall("slow", day.call(1), after(60)), ctx.acall("bad", day.call(2)))

    shop.failing = {2}
    job = shop.submit(flow)
    settle(shop)
    shop.failing.clear()
    shop.client.redrive(job, from_step="first", still_wanted=True)
    settle(shop)
    settle(shop, 61)
    assert (shop.client.get(job).state, sorted(shop.calls), list(shop.client.dead())) == ("succeeded", [1, 2, 2], [])


@on_two
@pytest.mark.parametrize("caught", [False, True])
def test_other_dead_runs_are_neither_redriven_nor_discarded(shop, day, caught):
    def flow(ctx: Context):
        ctx.call("day", day.call(1), return_exceptions=caught)

    shop.failing = {1, 2}
    other, job = shop.client.submit(day.call(2)), shop.submit(flow)
    settle(shop)
    if not caught:
        shop.client.redrive(job)
    assert [run["job_id"] for run in shop.client.dead()] == [other.id]


@on_two
def test_options_that_change_at_each_resume_do_not_hide_the_order_of_the_calls(shop, day):
    def flow(ctx: Context):
        numbers = next(lists)
        return [each.day for each in ctx.call_all("days", map(day.call, numbers), meta={"first": numbers[0]})]

    lists = iter([[1, 2, 2], [2, 1, 2]])
    job = shop.submit(flow)
    settle(shop)
    assert shop.client.wait(job, 0) == [2, 1, 2]


@on_every_store
@pytest.mark.parametrize("end", ["returns", "cancels", "is discarded"])
def test_no_redrive_runs_the_children_of_a_parent_that_has_ended_without_them(shop, day, end):
    def middle(ctx: Context):
        ctx.call("day", day.call(1))

    def flow(ctx: Context):
        with suppress(() if end == "is discarded" else ChildFailed):
            ctx.call("middle", inner.call())
        if end == "cancels":
            raise Cancel("no trip")

    inner, shop.failing = child(shop, middle), {1}
    job = shop.submit(flow)
    settle(shop)
    if end == "is discarded":
        shop.client.discard(job)
    done = shop.client.redrive(everything=True)
    assert (done.runs, ["has gone on without it" in why for why in done.left.values()]) == ([], [True] * 2)
    assert shop.client.explain(children(shop, job)[0])[0].remedy.startswith("rota discard")
    assert len(shop.client.discard(everything=True).runs) == 2


@on_two
def test_a_redrive_with_new_arguments_does_not_run_a_child_with_the_old_ones(shop, day):
    def flow(ctx: Context, n: int = 1):
        return ctx.call("day", day.call(n)).day

    shop.failing = {1}
    job = shop.submit(flow)
    settle(shop)
    assert "the old ones have led to in 'day'" in str(*shop.client.redrive(job, args={"n": 2}).left.values())
    shop.client.redrive(job, args={"n": 2}, from_step="day", still_wanted=True)
    settle(shop)
    assert (shop.client.wait(job, 0), shop.calls) == (2, [1, 2])


@on_two
def test_new_arguments_are_refused_if_the_redrive_would_make_the_parent_want_an_old_child_again(shop, day):
    async def flow(ctx: Context, n: int = 1):
        try:
            await asyncio.gather(ctx.acall("a", day.call(n)), ctx.acall("b", day.call(n + 10), after("1h")))
        except ChildFailed:
            await ctx.astep("notify", int)
            raise

    shop.failing = {1}
    job = shop.submit(flow)
    settle(shop)
    assert [*shop.client.redrive(job, args={"n": 2}, from_step="a").kinds.values()] == ["risky"]


@on_two
def test_new_arguments_are_refused_if_a_child_beside_the_repeated_step_would_keep_the_old_ones(shop, day):
    async def flow(ctx: Context, n: int = 1):
        await ctx.astep("begin", int)
        await asyncio.gather(ctx.acall("a", day.call(n)), ctx.acall("b", day.call(n + 10)))

    shop.failing = {1, 11}
    job = shop.submit(flow)
    settle(shop)
    for step, other in ("ab", "ba"):
        done = shop.client.redrive(job, args={"n": 2}, from_step=step)
        assert (done.runs, f"led to in 'begin', '{other}'" in str(*done.left.values())) == ([], True)
    shop.client.redrive(job, args={"n": 2}, from_step="begin", still_wanted=True)
    settle(shop)
    assert (shop.client.get(job).state, sorted(shop.calls)) == ("succeeded", [1, 2, 11, 12])


def in_batches(shop, portion, *runs, args=None, rate=None, from_step=None, dry_run=False, **which):
    """Redrives all dead runs, or the named ones, in batches of this size."""
    how = how_to_redrive("ann", None, rate, args, from_step, still_wanted=which.pop("still_wanted", False))
    which = DeadFilter(runs, portion=portion, **which)
    return shop.client._do(redriving(shop.client.store, which, how, dry_run=dry_run))


def dead_runs(shop, **which):
    return [RunKey(run["job_id"], run["scheduled_for"]) for run in shop.client.dead(**which)]


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("portion", [1, 500])
@pytest.mark.parametrize("way", ["max_redrives", "named", "limit", "from_step"])
def test_a_redrive_reports_no_child_as_dead_that_it_has_taken_with_its_parent(shop, day, way, portion):
    def flow(ctx: Context):
        ctx.call("day", day.call(1))

    job = shop.submit(flow)
    shop.failing = {1}
    settle(shop)
    shop.client.redrive(*children(shop, job))
    shop.failing = {1}
    settle(shop)
    assert len([*shop.client.dead()]) == 2
    which = {"max_redrives": {"max_redrives": 1}, "from_step": {"from_step": "day", "still_wanted": True}}
    keys = dead_runs(shop, handler="flow") + dead_runs(shop, handler="day") if way == "named" else []
    done = in_batches(shop, portion, *keys, **which.get(way, {"limit": 1}))
    assert ([key.job_id for key in done.runs], done.left, done.more, [*shop.client.dead()]) == ([job.id], {}, False, [])


@on_two
def test_a_run_does_not_count_as_redriven_if_its_parent_repeats_its_call_in_the_same_command(shop, day):
    def middle(ctx: Context):
        ctx.call("kids", day.call(1))

    def flow(ctx: Context):
        ctx.call("kids", inner.call())

    inner, shop.failing = child(shop, middle), {1}
    job = shop.submit(flow)
    settle(shop)
    done = shop.client.redrive(everything=True, from_step="kids", still_wanted=True, limit=1)
    assert ([key.job_id for key in done.runs], done.left, done.more) == ([job.id], {}, False)


@on_two
def test_dead_children_are_due_with_their_parent_and_its_timeout_counts_from_then(shop, day, capsys):
    def flow(ctx: Context, n: int = 1):
        return [each.day for each in ctx.call_all("days", [day.call(n), day.call(n + 1)], timeout="1m")]

    shop.failing = {1, 2, 3, 4}
    jobs = [shop.submit(flow)]
    settle(shop)
    jobs.append(shop.client.submit(shop.app.handlers["flow"].call(3)))
    settle(shop)
    shop.failing, shop.calls[:] = set(), []
    done = shop.client.redrive(handler="flow", per_second=0.001)
    settle(shop)
    settle(shop, 900)
    assert (len(done.children), sorted(shop.calls)) == (4, [1, 2])
    assert [reason(run).startswith("redriven, due at 2") for run in shop.client.runs()] == [True] * 3
    settle(shop, 101)
    assert [shop.client.wait(job, 0) for job in jobs] == [[1, 2], [3, 4]]
    _Report("redriven", named=True, dry_run=False, rate=0.001).end(done)
    assert "4 more dead children go with these runs: each is due with its parent" in capsys.readouterr().err


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("other", ["earlier", "later", "needed", "sibling"])
def test_a_rate_lets_no_call_time_out_behind_another_run_of_the_redrive(shop, day, other):
    def middle(ctx: Context):
        more = {"needs": [day.call(3)]} if other == "needed" else in_line
        return ctx.call("day", ordered.call(1), timeout="1m", **more)

    def flow(ctx: Context):
        return ctx.call("middle", inner.call(), timeout="1m")

    def first():
        day(4)

    def line(n: int):
        return day(n).day

    inner, ordered, shop.failing = child(shop, middle), child(shop, line), {1, 2, 3, 4}
    in_line = {"order_key": "k", "release_on_dead": True}
    shop.submit(first)
    settle(shop)
    if other == "earlier":
        shop.client.submit(ordered.call(2), **in_line)
        settle(shop)
    job = shop.client.submit(child(shop, flow).call())
    settle(shop)
    if other == "later":
        shop.client.submit(ordered.call(2), **in_line)
    if other == "sibling":  # it dies again, after its parent
        shop.client.redrive(handler="line")
    settle(shop)
    shop.failing = set()
    done = shop.client.redrive(everything=True, per_second=0.001)
    for seconds in (0, *[100, 901] * 5):
        settle(shop, seconds)
    assert (done.left, shop.client.wait(job, 0), dead_runs(shop)) == ({}, 1, [])


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize(
    ("portion", "named", "needs"), [(500, None, False), (1, None, True), (1, "up", False), (1, "down", False)]
)
def test_with_new_arguments_all_that_is_selected_below_a_parent_shares_its_fate(shop, day, portion, named, needs):
    def middle(ctx: Context, n: int):
        ctx.call_all(
            "days", [day.call(n), Submission(day.call(9), needs=[day.call(n + 1)]) if needs else day.call(n + 1)]
        )

    def flow(ctx: Context, n: int = 1):
        ctx.call("middle", inner.call(n))

    inner, shop.failing = child(shop, middle), {1, 2}
    job = shop.submit(flow)
    settle(shop)
    keys = dead_runs(shop, handler="day") + dead_runs(shop, handler="flow") if named else []
    keys = keys[::-1] if named == "down" else keys
    done = in_batches(shop, portion, *keys, args={"n": 5})
    assert (done.runs, sorted(done.kinds.values())) == ([], ["risky", *["with_parent"] * (2 if named else 3)])
    for dry_run in (True, False):
        done = in_batches(shop, portion, *keys, args={"n": 5}, from_step="middle", dry_run=dry_run, still_wanted=True)
        assert ([key.job_id for key in done.runs], len(done.discarded), done.left) == ([job.id], 3, {})
    settle(shop)
    assert (shop.client.get(job).state, sorted(shop.calls)) == ("succeeded", [1, 2, 5, 6, *[9] * needs])


@on_two
@pytest.mark.parametrize("portion", [1, 500])
def test_a_plain_redrive_takes_each_selected_run_of_a_family_once(shop, day, portion):
    def flow(ctx: Context):
        return [each.day for each in ctx.call_all("days", [day.call(1), day.call(2)])]

    shop.failing = {1, 2}
    job = shop.submit(flow)
    settle(shop)
    shop.failing = set()
    for dry_run in (True, False):
        done = in_batches(shop, portion, dry_run=dry_run)
        assert (len(done), done.children, done.left) == (3, [], {})
    settle(shop)
    assert shop.client.wait(job, 0) == [1, 2]


@on_two
def test_the_children_of_a_parent_beyond_the_limit_are_not_refused(shop, day):
    def flow(ctx: Context, n: int = 1):
        ctx.call("day", day.call(n))

    shop.failing = {1, 2}
    shop.submit(flow)
    shop.client.submit(shop.app.handlers["flow"].call(2))
    settle(shop)
    for more in (True, False):
        done = shop.client.redrive(everything=True, limit=1, from_step="day", still_wanted=True)
        assert (len(done), len(done.discarded), done.left, done.more) == (1, 1, {}, more)


@on_two
@pytest.mark.parametrize("way", ["rate", "from_step"])
def test_a_parent_and_a_job_that_its_child_needs_are_selected_together(shop, day, way):
    def first(ctx: Context):
        ctx.step("c", int)
        assert not shop.failing

    def flow(ctx: Context):
        return ctx.call("c", day.call(2), needs=[needed.call()], timeout="1m").day

    needed, shop.failing = child(shop, first), {1}
    job = shop.submit(flow)
    settle(shop)
    shop.failing = set()
    done = shop.client.redrive(everything=True, **({"per_second": 0.01} if way == "rate" else {"from_step": "c"}))
    if way == "from_step":  # the needed job does not repeat its step of the same name by itself
        assert (done.runs, sorted(done.kinds.values())) == ([], ["risky", "with_parent"])
        done = shop.client.redrive(everything=True)
    assert (len(done), done.left) == (2, {})
    settle(shop)
    settle(shop, 101)
    assert shop.client.wait(job, 0) == 2


@on_two
def test_a_redrive_renews_the_timeouts_of_all_calls_of_a_gather(shop, day):
    def slow(ctx: Context, n: int):
        ctx.step("day", lambda: day(n).day)
        ctx.sleep("work", "1m")
        return n

    async def flow(ctx: Context):
        calls = (ctx.acall(f"day {n}", inner.call(n), after(f"{n}s"), timeout="1h") for n in (1, 20))
        return await asyncio.gather(*calls)

    inner, shop.failing = child(shop, slow), {1, 20}
    job = shop.submit(flow)
    for seconds in (0, 2, 30, DAY):
        settle(shop, seconds)
    shop.failing = set()
    assert len(shop.client.redrive(job).children) == 2
    settle(shop)
    settle(shop, 61)
    assert shop.client.wait(job, 0) == [1, 20]


@on_every_store
def test_a_call_does_not_time_out_while_the_rate_of_an_earlier_redrive_delays_its_children(shop, day):
    def middle(ctx: Context):
        return [each.day for each in ctx.call_all("days", [day.call(1), day.call(2)], timeout="1m")]

    def flow(ctx: Context):
        return ctx.call("middle", inner.call(), timeout="1m")

    inner, shop.failing = child(shop, middle), {1, 2}
    job = shop.submit(flow)
    settle(shop)
    shop.failing = set()
    shop.client.redrive(handler="day", per_second=0.001)
    shop.client.redrive(job)
    for seconds in (0, 100, 901):
        settle(shop, seconds)
    assert shop.client.wait(job, 0) == [1, 2]


@on_two
def test_a_dry_run_with_a_rate_counts_a_child_that_died_after_its_parent_as_the_redrive_does(shop, day):
    def flow(ctx: Context):
        ctx.call("day", day.call(1))

    shop.failing = {1}
    job = shop.submit(flow)
    settle(shop)
    shop.client.redrive(handler="day")
    settle(shop)
    keys = dead_runs(shop)
    named = shop.client.redrive(*keys, per_second=1, dry_run=True)
    assert (sorted(named.runs), named.children, named.left) == (sorted(keys), [], {})
    for dry_run in (True, False):
        done = shop.client.redrive(everything=True, per_second=1, dry_run=dry_run)
        assert ([key.job_id for key in done.runs], len(done.children), done.left) == ([job.id], 1, {})


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("way", ["caught", "returned", "outside"])
def test_a_redrive_from_a_step_does_not_drop_the_undoing_that_a_child_owes(shop, day, way):
    def saga(ctx: Context):
        try:
            (failed,) = ctx.call_all("ship", [day.call(1)], return_exceptions=way == "returned")
        except ChildFailed as error:
            failed = error
        if isinstance(failed, ChildFailed):
            ctx.step("unbook", int)
            assert not (way == "outside" and shop.failing)
            ctx.call("refund", day.call(2))
            raise failed

    def flow(ctx: Context):
        ctx.call("order", inner.call())

    inner, shop.failing = child(shop, saga), {1, 2}
    job = shop.submit(flow)
    settle(shop)
    shop.failing = set()
    done = shop.client.redrive(job, from_step="order")
    assert (done.runs, done.discarded, [*done.kinds.values()]) == ([], [], ["risky"])
    shop.calls.clear()
    shop.client.redrive(job)
    settle(shop)
    shop.client.discard(handler="saga")
    shop.client.redrive(job, from_step="order", still_wanted=True)
    settle(shop)
    assert (shop.client.get(job).state, shop.calls) == ("succeeded", [2, 1])


@on_every_store
def test_a_redrive_of_the_parent_reports_a_dead_grandchild_below_a_live_child(shop, day):
    def middle(ctx: Context):
        ctx.call_all("days", [day.call(2), (day.call(3), after("1h"))])

    async def flow(ctx: Context):
        await asyncio.gather(ctx.acall("middle", inner.call()), ctx.acall("day", day.call(1)))

    inner, shop.failing = child(shop, middle), {1, 2}
    job = shop.submit(flow)
    settle(shop)
    shop.failing = set()
    done = in_batches(shop, 1, *dead_runs(shop, handler="flow"), *dead_runs(shop, arg={"n": 2}), dry_run=True)
    assert (len(done), done.left) == (2, {})
    done = shop.client.redrive(job)
    assert (len(done.children), [*done.kinds.values()]) == (1, ["not_included"])
    shop.client.redrive(*done.left)
    for seconds in (0, 3601):
        settle(shop, seconds)
    assert shop.client.get(job).state == "succeeded"


@on_two
def test_a_selected_job_that_died_after_the_parent_above_it_is_due_with_that_parent(shop, day):
    async def flow(ctx: Context):
        needs = [Submission(day.call(2), after("10s"), key="k")]
        await asyncio.gather(ctx.acall("a", day.call(1)), ctx.acall("b", day.call(3), needs=needs, timeout="1m"))

    shop.failing = {1, 2}
    job = shop.submit(flow)
    for seconds in (0, 11):
        settle(shop, seconds)
    shop.failing = set()
    done = shop.client.redrive(everything=True, per_second=0.001)
    for seconds in (0, 1001, 100, 901):
        settle(shop, seconds)
    assert (len(done), len(done.children), done.left, shop.client.get(job).state) == (2, 1, {}, "succeeded")


@on_two
def test_a_shared_job_that_is_redriven_while_a_parent_acts_on_its_death_starts_no_child(shop, day):
    def flow(ctx: Context):
        try:
            ctx.call("day", day.call(3), needs=[Submission(day.call(2), key="k")])
        except ChildFailed:
            contextvars.Context().run(shop.client.redrive, handler="day")  # as an operator, outside the run
            states.append(shop.client.get(children(shop, job)[0]).state)

    shop.failing, states = {2}, []
    job = shop.submit(flow)
    settle(shop)
    assert states == ["cancelled"]


@on_every_store
def test_a_child_is_not_redriven_while_its_live_parent_acts_on_its_error(shop, day):
    refused = []

    def flow(ctx: Context):
        try:
            ctx.call("day", day.call(1))
        except ChildFailed:
            contextvars.Context().run(operator)
            ctx.step("undo", int)

    def operator():
        refused.extend(shop.client.redrive(handler="day").kinds.values())
        refused.append(shop.client.explain(dead_runs(shop)[0].job_id)[0].remedy.split()[1])

    shop.failing = {1}
    shop.submit(flow)
    settle(shop)
    assert (refused, shop.calls) == (["being_handled", "show"], [1])


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("rate", [None, 1])
def test_a_redrive_reports_the_children_that_have_to_stay_dead(shop, day, rate):
    def flow(ctx: Context):
        ctx.call("day", day.call(1), key="k", on_conflict="keep")

    shop.failing = {1}
    shop.submit(flow)
    for _ in range(2):
        settle(shop)
        shop.client.submit(shop.app.handlers["flow"].call())
    settle(shop)
    for dry_run in (True, False):
        done = shop.client.redrive(handler="flow", per_second=rate, dry_run=dry_run)
        assert (len(done), len(done.children), [*done.kinds.values()]) == (3, 1, ["key_taken"] * 2)


@on_two
def test_a_call_does_not_time_out_while_a_rate_delays_a_shared_job_that_its_child_needs(shop, day):
    def flow(ctx: Context):
        return ctx.call("day", day.call(3), needs=[Submission(day.call(2), key="k")], timeout="1m").day

    shop.failing = {1, 2}
    job = shop.submit(flow)
    shop.client.submit(day.call(1))
    settle(shop)
    shop.failing = set()
    first, needed = sorted(shop.client.dead(handler="day"), key=lambda run: run["args"]["n"])
    assert first["died_at"] < needed["died_at"]
    shop.client.redrive(handler="day", per_second=0.001)
    shop.client.redrive(job)
    for seconds in (0, 100, 901):
        settle(shop, seconds)
    assert shop.client.wait(job, 0) == 3


@on_every_store
def test_a_refused_run_does_not_use_up_the_limit_of_a_redrive(shop, day):
    def flow(ctx: Context):
        with suppress(ChildFailed):
            ctx.call("day", day.call(1))

    shop.failing = {1, 2, 3}
    shop.submit(flow)
    settle(shop)
    later = []
    for n in (2, 3):
        later.append(shop.client.submit(day.call(n)).id)
        settle(shop)
    for job, more in zip(later, (True, False), strict=True):
        done = shop.client.redrive(handler="day", limit=1)
        assert ([key.job_id for key in done.runs], [*done.kinds.values()], done.more) == ([job], ["given_up"], more)


@on_two
def test_a_child_can_be_redriven_while_its_parent_waits_for_a_retry(shop, day):
    def flow(ctx: Context):
        try:
            ctx.call("day", day.call(1))
        except ChildFailed as error:
            raise RuntimeError from error

    shop.failing = {1}
    job = shop.submit(flow)
    settle(shop)
    assert len(shop.client.redrive(*children(shop, job)).runs) == 1


@on("sqlite")
@pytest.mark.parametrize("option", [{"signal": "go"}, {"max_delay": 5}])
def test_a_call_refuses_options_with_which_another_job_may_do_the_work(shop, day, option):
    def flow(ctx: Context):
        ctx.call("day", day.call(1), key="k", on_conflict="replace", **option)

    job = shop.submit(flow)
    settle(shop)
    assert "submit it with ctx.follow" in death(shop, job)


@on("sqlite")
@pytest.mark.parametrize("single", [False, True])
def test_only_the_arguments_of_a_single_call_may_change(shop, day, single):
    def flow(ctx: Context):
        call = day.call(next(numbers))
        ctx.call("day", call) if single else ctx.call_all("days", [call])

    numbers = iter([1, 2])
    job = shop.submit(flow)
    settle(shop)
    assert shop.client.get(job).state == ("succeeded" if single else "dead")


@on("sqlite")
@pytest.mark.parametrize("first", ["child", "sleep"])
def test_the_earlier_of_a_child_and_a_sleep_wins_however_late_the_parent_resumes(shop, day, first):
    async def flow(ctx: Context):
        waits = ctx.asleep("sleep", 120), ctx.acall("child", day.call(1), after(60 if first == "child" else 180))
        tasks = [*map(asyncio.create_task, waits[:: 1 if first == "child" else -1])]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return [task.done() for task in tasks]

    job = shop.submit(flow)
    settle(shop)
    shop.client.pause(job)
    shop.client.resume(next(iter(shop.client.members(job))).job_id)
    for _ in range(3):
        settle(shop, 70)
    shop.client.resume(job)
    settle(shop)
    assert shop.client.wait(job, 0) == [False, True]


@on_two
def test_a_run_without_stored_turns_leaves_its_path_only_if_it_is_still_wanted(shop):
    def flow(ctx: Context):
        if shop.calls:
            ctx.step("card", shop.calls.append, "card")
        else:
            ctx.step("invoice", shop.calls.append, "invoice")
        ctx.sleep("rest", 60)

    job = shop.submit(flow)
    settle(shop)
    table = "rota.step" if shop.user_store.url.startswith("postgres") else "rota_step"
    shop.user_store.sql(f"update {table} set outcome_number = null, after_outcome = null, number = number + 1")
    assert (settle(shop, 61), shop.calls) == (["dead"], ["invoice"])
    assert "has called step 'invoice' before" in death(shop, job)
    shop.client.redrive(job, still_wanted=True)
    assert (settle(shop, 61), shop.calls) == (["succeeded"], ["invoice", "card"])


@on_two
@pytest.mark.parametrize(("hint", "value"), [(dict, {7: 5}), (object, (1, date(2026, 1, 2))), (dict[int, int], {7: 5})])
def test_a_result_reaches_the_parent_unchanged_or_not_at_all(shop, hint, value):
    def stock():
        return value

    def flow(ctx: Context):
        shop.calls.append(ctx.call("stock", called.call()))

    stock.__annotations__["return"] = hint
    called, job = child(shop, stock), shop.submit(flow)
    settle(shop)
    assert shop.calls == [value] * (fits := hint == dict[int, int])
    assert fits or "annotate its type" in death(shop, job)


@on_two
def test_a_job_behind_a_given_up_child_is_offered_the_discard_that_frees_it(shop, day):
    def flow(ctx: Context):
        with suppress(ChildFailed):
            ctx.call("day", day.call(2), needs=[day.call(1)], order_key="k")

    shop.failing = {1}
    shop.submit(flow)
    settle(shop)
    behind = shop.client.submit(day.call(3), order_key="k")
    _, action, target = shop.client.explain(behind)[0].remedy.split()
    assert action == "discard"
    shop.client.discard(target)
    settle(shop)
    assert shop.calls == [1, 3]


@on_every_store
@pytest.mark.parametrize("how", ["job", "run", "filter", "overlap"])
def test_a_cancel_takes_the_own_children_along_at_all_depths(shop, day, how):
    def middle(ctx: Context):
        ctx.call("day", day.call(1), after("2h"))

    def flow(ctx: Context):
        ctx.call_all("both", [inner.call(), Submission(day.call(2), after("2h"), key="shared", on_conflict="keep")])

    inner, shared = child(shop, middle), shop.client.submit(day.call(2), after("2h"), key="shared")
    when = every("1h", overlap="cancel_other", max_runs=2) if how == "overlap" else after("1h")
    job = shop.submit(flow, when)
    settle(shop, 3600)
    own, (run,) = {*children(shop, job, deep=True)} - {shared.id}, shop.client.get(job).runs
    if how == "overlap":
        shop.cluster.testbed.pass_time(3600)
        SimulatedScheduler(shop.client).claim()
    else:
        which = {
            "job": {"target": job},
            "run": {"target": f"{job.id}@{run['scheduled_for']}"},
            "filter": {"handler": "flow"},
        }
        assert [{*shop.client.cancel(dry_run=dry, **which[how]).children} for dry in (True, False)] == [own, own]
    assert [shop.client.get(each).state for each in own] == ["cancelled"] * 2
    assert shop.client.get(shared).state != "cancelled"


@on_every_store
def test_a_handler_that_raises_cancel_takes_its_children_along(shop, day):
    async def flow(ctx: Context):
        shipping = asyncio.ensure_future(ctx.acall("ship", day.call(1), after("1h")))
        await asyncio.wait([shipping, asyncio.ensure_future(ctx.await_for("withdrawn"))], return_when="FIRST_COMPLETED")
        raise Cancel("withdrawn")

    job = shop.submit(flow)
    settle(shop)
    shop.client.signal(job, "withdrawn")
    (own,) = children(shop, job)
    assert settle(shop) == ["cancelled"]
    assert (settle(shop, DAY), shop.client.get(own).state) == ([], "cancelled")


@on_every_store
def test_the_children_of_a_parent_whose_cancel_has_missed_them_end_when_it_sleeps(shop, day):
    def flow(ctx: Context):
        ctx.call("day", day.call(1))

    job = shop.submit(flow)
    (attempt,) = shop.begin()
    outcome = shop.call(attempt)
    shop.cluster.run(transaction()(shop.cluster.store.cancel)(job.id, None, edits.Cancel("ann")))
    shop.worker.end(attempt, *outcome)
    assert (settle(shop), shop.calls, len(children(shop, job, state="cancelled"))) == ([], [], 1)


@on_every_store
def test_a_parent_does_not_expire_while_it_has_children(shop, day):
    def flow(ctx: Context):
        ctx.call("day", day.call(1))

    job = shop.submit(flow, expires="1m")
    shop.call(*shop.begin())
    assert shop.client.get(job).runs[0]["expires_at"] is None
