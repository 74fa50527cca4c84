"""What becomes of the jobs below a failed child, and which redrive `rota explain` offers for its parent."""

import asyncio
from contextlib import suppress

import pytest
from rota import CallTimedOut, ChildFailed, Context, NoRetry, Retry, Submission, after
from rota.sched.base.ids import short
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive

from tests.store.steps import test_children
from tests.store.steps.test_children import DAY, child, children, on_two, settle
from tests.store.stores import on_every_store

shop, day = test_children.shop, test_children.day


@pytest.fixture
def middle(shop, day):
    """A child that ships (1) after ten minutes. It dies before that if 2 is failing."""

    async def middle(ctx: Context):
        await asyncio.gather(ctx.acall("ship", day.call(1), after(600)), ctx.acall("label", day.call(2)))

    return child(shop, middle)


def saga(shop, call, **options):
    def flow(ctx: Context):
        with suppress(ChildFailed):
            ctx.call("order", call, **options)
        ctx.step("refund", shop.calls.append, "refund")

    job = shop.submit(flow, expires="2m")
    settle(shop)
    return job


def finish(shop):
    for seconds in (61, 600, 61):
        settle(shop, seconds)
    return shop.calls


def remedy(shop, job):
    return next(each.remedy for each in shop.client.explain(job) if each.code == "dead")


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("way", ["cancelled", "discarded", "returned", "timed out", "dead"])
def test_nothing_below_a_failed_child_ships_after_the_refund(shop, middle, way):
    shop.failing = set() if way == "cancelled" else {2}
    job = saga(shop, middle.call(), return_exceptions=way == "returned", timeout=30 if way == "timed out" else None)
    if end := {"cancelled": shop.client.cancel, "discarded": shop.client.discard}.get(way):
        end(children(shop, job)[0])
    assert finish(shop) == ([2, 1, "refund"] if way == "dead" else [2, "refund"])
    half_done = 2 * (way == "dead")  # the child that has shipped, and its dead child
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["left_half_done"] * half_done
    assert len(list(shop.client.dead())) == half_done


@on_two
def test_the_refund_waits_for_the_running_child_of_a_cancelled_child(shop, middle):
    job, cluster = saga(shop, middle.call()), shop.cluster
    cluster.testbed.pass_time(601)
    (slow,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    shop.client.cancel(children(shop, job)[0])
    assert settle(shop) == ["snooze"]
    cluster.run(cluster.store.settle([End(slow.key, slow.fence, "cancelled")]))
    assert settle(shop, 5) == ["succeeded"]


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("early", [False, True])
def test_a_plain_redrive_finishes_a_child_that_has_died_before_its_own_child(shop, middle, early):
    shop.failing = {2}
    job = shop.submit(lambda ctx: ctx.call("order", middle.call()), handler={"name": "flow"})
    settle(shop) if early else finish(shop)
    shop.failing.clear()
    assert shop.client.redrive(children(shop, job)[0] if early else job).runs
    assert (sorted(finish(shop)), shop.client.get(job).state) == ([1, 2, 2], "succeeded")


@on_two
@pytest.mark.parametrize("older", [False, True])
def test_the_children_of_a_shared_child_run_on(shop, day, middle, older):
    if older:
        shop.client.submit(middle.call(), key="k")
    saga(shop, middle.call(), key="k", timeout=30)
    if not older:
        shop.client.submit(day.call(3), needs=["k"])
    assert finish(shop)[:3] == [2, "refund", 1]


@on_two
def test_a_child_that_needs_a_dead_job_does_not_ship_after_the_refund(shop, day):
    shop.failing = {2}
    needed = shop.client.submit(day.call(2))
    saga(shop, day.call(1), needs=[needed])
    shop.failing.clear()
    shop.client.redrive(needed)
    assert finish(shop) == [2, "refund", 2]


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("way", ["timed_out", "cancelled"])
@pytest.mark.parametrize("failing", [(), (1,)])
def test_a_redrive_keeps_the_class_of_the_error(shop, day, way, failing):
    def flow(ctx: Context):
        try:
            ctx.call_all("ship", [day.call(1), (day.call(2), after(600))], timeout=60)
        except caught as error:
            return [isinstance(error, CallTimedOut), error.outcome]

    job, caught, shop.failing = shop.submit(flow), (), failing
    settle(shop)
    if way == "cancelled":
        shop.client.cancel(children(shop, job)[1])
    assert settle(shop) + settle(shop, 61) + settle(shop, DAY) == ["dead"]
    caught, shop.failing = ChildFailed, ()
    shop.client.redrive(job)
    settle(shop)
    assert shop.client.wait(job, 0) == [way == "timed_out", way]


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("way", ["plain", "wrapped", "group", "nested", "returned"])
@pytest.mark.parametrize("end", ["unstarted", "keyed", "halfway", "discarded", "committed", "dead"])
def test_explain_offers_only_a_redrive_that_is_safe_and_works(shop, way, end):  # noqa: C901 - one for each way
    def ship(ctx: Context):
        ctx.step("pack", shop.calls.append, "pack")
        ctx.sleep("dry", 30)
        assert mended

    async def call(ctx: Context):
        key = "k" if end == "keyed" else None
        if error := await ctx.acall("ship", inner.call(), after(30), key=key, return_exceptions=way == "returned"):
            raise error

    async def flow(ctx: Context):
        if way == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(call(ctx))
            return
        try:
            await (ctx.acall("outer", outer.call()) if way == "nested" else call(ctx))
        except wrapped as error:
            raise NoRetry("no order") from error

    inner, outer, mended = child(shop, ship), child(shop, call), False
    wrapped = ChildFailed if way in {"wrapped", "returned"} else ()
    job = shop.submit(flow, handler={"retry": Retry(attempts=1)})
    for _ in range(rounds := {"unstarted": 1, "keyed": 1, "halfway": 2}.get(end, 3)):
        settle(shop, 31)
    last = children(shop, job, deep=True)[-1]
    if rounds < 3:
        shop.client.cancel(last)
    elif end == "discarded" and way != "returned":
        shop.client.discard(last)
    elif end == "committed":  # as a worker of 0.6 stores it
        table = "rota.dead" if shop.user_store.store.dialect == "postgresql" else "rota_run"
        shop.user_store.sql(f"""update {table} set errors = '[{{"after_commit": true}}]' where handler = 'ship'""")
    settle(shop)
    _, verb, _ = remedy(shop, job).split()
    helps = end == "dead" and way != "returned"
    assert verb == ("redrive" if helps else "show")
    if mended := helps:
        shop.client.redrive(job)
        assert (finish(shop), shop.client.get(job).state) == (["pack"], "succeeded")


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("undone", [False, True])
def test_explain_follows_a_shared_child_to_both_dead_parents(shop, day, undone):
    def flow(ctx: Context):
        try:
            ctx.call("ship", day.call(1), key="k")
        except ChildFailed:
            if undone:
                ctx.step("refund", int)
            raise

    shop.failing = {1}
    jobs = [shop.submit(flow, handler={"name": name}) for name in "ab"]
    settle(shop)
    (shared,) = children(shop, jobs[0])
    if undone:
        assert remedy(shop, shared).startswith("rota show ")
        return
    assert all(short(job.id) in shop.client.explain(shared)[0].text for job in jobs)
    shop.failing.clear()
    shop.client.redrive(*remedy(shop, shared).split()[2:])
    assert (settle(shop).count("succeeded"), shop.calls) == (3, [1, 1])


@on_two
def test_explain_offers_a_plain_redrive_if_an_older_job_has_outlived_the_timeout(shop, day):
    shop.client.submit(day.call(1), after(600), key="k")
    options = {"key": "k", "on_conflict": "keep", "timeout": 30}
    job = shop.submit(lambda ctx: ctx.call("ship", day.call(1), **options).day, handler={"name": "flow"})
    settle(shop)
    finish(shop)
    _, verb, run = remedy(shop, job).split()
    shop.client.redrive(run)
    assert (verb, settle(shop)) == ("redrive", ["succeeded"])


@on_two
@pytest.mark.parametrize("way", ["pause", "redrive"])
def test_explain_knows_that_a_child_had_begun_before_it_was_put_back(shop, day, middle, way):
    shop.failing = {1}
    call = middle.call() if way == "pause" else day.call(1)
    job = shop.submit(lambda ctx: ctx.call("order", call), handler={"name": "flow"})
    settle(shop)
    getattr(shop.client, way)(own := children(shop, job)[0])
    shop.client.pause(own)
    shop.client.cancel(own)
    settle(shop)
    assert remedy(shop, job).startswith("rota show ")


@on_two
def test_explain_names_what_holds_back_the_failure_of_a_dead_child(shop, middle):
    shop.failing = {2}
    job = saga(shop, middle.call())
    (ship,) = (each["id"] for each in shop.client.jobs())
    shop.client.pause(ship)
    remedies = [each.remedy for each in shop.client.explain(job)]
    assert remedies[-1] == f"rota resume {ship}"
    assert not any(each.startswith("rota retry") for each in remedies)


@on_two
def test_a_repeated_redrive_does_not_run_a_child_again_through_its_parent(shop, day):
    shop.failing = {2}
    shop.submit(lambda ctx: ctx.call("order", day.call(2)), handler={"name": "flow"})
    for copy, handler in (("a", "day"), ("b", "flow")):
        settle(shop)
        which = DeadFilter(handler=handler, limit=1)
        assert shop.client.run(shop.client.store.redrive(which, Redrive("ann", id="m", delivery=copy)))
    assert finish(shop) == [2, 2]


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("way", ["direct", "through a waiter", "through a parent", "through a part", "own", "diamond"])
def test_a_blocked_child_does_not_ship_after_its_parent_has_returned(shop, day, way):
    shop.failing = {2}
    needed = Submission(day.call(2)) if way in {"own", "diamond"} else shop.client.submit(day.call(2))
    needed = shop.client.submit(day.call(3), needs=[needed]) if way == "through a waiter" else needed
    needed = Submission(day.call(3), needs=[needed]) if way == "through a part" else needed
    needs = [needed, Submission(day.call(3), needs=[needed])] if way == "diamond" else [needed]

    def order(ctx: Context):
        ctx.call("ship", day.call(1), needs=needs)

    def flow(ctx: Context):
        with suppress(ChildFailed):
            ctx.call("order", middle.call()) if way == "through a parent" else order(ctx)

    middle, job = child(shop, order), shop.submit(flow)
    finish(shop)
    assert shop.client.get(job).state == "succeeded"
    shop.failing.clear()
    assert len(shop.client.redrive(everything=True).runs) == (way not in {"own", "diamond"})
    assert finish(shop) == {"own": [2], "diamond": [2], "through a waiter": [2, 2, 3]}.get(way, [2, 2])


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("locked", [False, True])
def test_a_parent_waits_again_for_a_child_whose_needed_job_was_redriven(shop, day, monkeypatch, locked):
    shop.failing = {2}
    needed = shop.client.submit(day.call(2))

    def flow(ctx: Context):
        ctx.call("ship", day.call(1), needs=[needed])

    job = shop.submit(flow)
    finish(shop)
    shop.failing.clear()
    if locked:  # a redrive skips the edges of a locked parent
        monkeypatch.setattr("rota.sched.store.common.redrive.after_death", lambda *_: ())
    shop.client.redrive(needed)
    shop.client.pause(needed)
    shop.client.redrive(job)
    assert "dead" not in settle(shop)
    shop.client.resume(needed)
    assert (finish(shop), shop.client.get(job).state) == ([2, 2, 1], "succeeded")


@on_two
def test_a_child_that_its_sibling_needs_does_not_run_twice(shop, day):
    def flow(ctx: Context):
        ctx.call_all("both", [first := Submission(day.call(1)), Submission(day.call(2), needs=[first])])

    job = shop.submit(flow)
    assert finish(shop) == []
    assert "would run twice" in shop.client.get(job).dead[0]["reason"]


@on_two
@pytest.mark.parametrize("stored", [True, False])
def test_the_needs_of_a_call_hold_each_child_and_do_not_run_for_each(shop, day, stored):
    needed = shop.client.submit(day.call(3), after(600)) if stored else day.call(3)

    def flow(ctx: Context):
        ctx.call_all("both", [day.call(1), day.call(1)], needs=iter([needed]))

    job = shop.submit(flow)
    settle(shop)
    assert (finish(shop), shop.client.get(job).state) == (([3, 1, 1], "succeeded") if stored else ([], "dead"))


@on_two
def test_a_failed_call_spares_a_member_with_a_key_because_others_may_rely_on_it(shop, day):
    saga(shop, day.call(1), needs=[Submission(day.call(3), after(600), key="m")], timeout=30)
    assert finish(shop) == ["refund", 3]


@pytest.mark.tier("long")
@on_two
@pytest.mark.parametrize("way", ["repeated key", "regardless"])
def test_a_redrive_starts_no_part_of_a_call_that_its_parent_has_given_up(shop, day, way):
    shop.failing = {1, 2}
    member = Submission(day.call(3), needs=[shop.client.submit(day.call(2))])
    twins = [Submission(day.call(1), key="k") for _ in range(2)]

    def flow(ctx: Context):
        with suppress(ChildFailed):
            ctx.call_all(
                "all", twins if way == "repeated key" else [Submission(day.call(1), needs=[member], regardless=True)]
            )

    shop.submit(flow)
    assert sorted(finish(shop)) == [1, 2]
    shop.failing.clear()
    shop.client.redrive(everything=True)
    assert finish(shop)[2:] == [2]
