"""The filter `awaits` selects a run if that signal would end one of its waits."""

import asyncio
import random

import pytest
from rota import Client, Context
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.store.conformance.steps import _Flow

from tests.store.steps import test_steps
from tests.store.stores import on_every_store

pytestmark = on_every_store
shop = test_steps.shop


def asleep(user_store, *waits, seconds=None):
    flow = _Flow(user_store.cluster)
    for n, signals in enumerate(waits):
        flow.wait(f"wait {n}", *signals, seconds=seconds, number=n)
    flow.sleep(*(f"wait {n}" for n in range(len(waits))))
    return flow


def test_a_wait_that_has_timed_out_is_neither_listed_nor_cancelled(user_store):
    flow = asleep(user_store, ["go"], seconds=3600)
    with Client(user_store.store) as client:
        client.pause(flow.id)
        assert client.cancel(awaits="go", dry_run=True).targets
        assert list(client.runs(awaits="go", recent=True))
        flow.begins(after=3601)
        assert not list(client.runs(awaits="go"))
        assert not client.cancel(awaits="go").targets


@pytest.mark.parametrize(
    ("waits", "sent", "awaited"),
    [
        ("a a", "a", "a"),
        ("a a", "aa", ""),
        ("a b", "b", "a"),
        ("ab ab", "ab", ""),
        ("ab a", "b", "a"),
        ("a ab", "b", "a"),
        ("ab a", "ba", ""),
        ("ab a", "ab", "a"),
        ("a a ab", "ab", "a"),
    ],
)
def test_each_signal_ends_one_wait(user_store, waits, sent, awaited):
    flow = asleep(user_store, *waits.split())
    for name in sent:
        flow.signal(name)
    assert "".join(name for name in "ab" if user_store.cluster.find("run", awaits=name)) == awaited


def test_a_wait_that_has_timed_out_leaves_a_later_signal_to_another(user_store):
    flow = _Flow(user_store.cluster)
    flow.wait("short", "go", seconds=60)
    flow.wait("long", "go", number=2)
    user_store.cluster.testbed.pass_time(61)
    flow.signal("go")
    assert not user_store.cluster.find("run", awaits="go")


@pytest.mark.parametrize("name", ['say "no', "a\\b", "a\r\n\tb", "Łódź 🙂"])
def test_a_name_that_json_escapes_ends_its_wait(user_store, name):
    flow = asleep(user_store, ["yes", name])
    flow.signal("no")
    flow.signal("YES")
    assert user_store.cluster.find("run", awaits=name)
    flow.signal(name)
    assert not user_store.cluster.find("run", awaits="yes")


@pytest.mark.parametrize(("end", "kind"), [("dead", "dead"), ("succeeded", "history")])
def test_an_ended_run_is_judged_at_its_end(user_store, end, kind):
    cluster, flow = user_store.cluster, _Flow(user_store.cluster)
    flow.wait("short", "late", seconds=60)
    flow.wait("long", "go", seconds=600, number=2)
    cluster.testbed.pass_time(61)
    assert flow.end(end, "over")
    cluster.testbed.pass_time(601)
    assert [len(cluster.find(kind, awaits=name)) for name in ("late", "go")] == [0, 1]
    if kind == "dead":
        flow.signal("go")
        cluster.run(cluster.store.redrive(DeadFilter(awaits="go"), Redrive("ann")))
        assert not cluster.find("dead")


def test_two_waits_with_the_same_number_need_two_signals(user_store):
    flow = _Flow(user_store.cluster)
    flow.wait("before a deploy", "go")
    flow.wait("after it", "go")
    flow.signal("go")
    assert user_store.cluster.find("run", awaits="go")


def test_the_filter_agrees_with_the_waits_that_stay_open(user_store):
    chance = random.Random(88)
    for _ in range(25):
        flow = _Flow(user_store.cluster)
        waits = list(enumerate(chance.sample("abc", chance.randint(1, 2)) for _ in range(chance.randint(2, 4))))
        for n, names in waits:
            flow.wait(f"wait {n}", *names, number=n)
        for name in (sent := chance.choices("abc", k=len(waits))):
            flow.signal(name)
        listed = {name for name in "abc" if user_store.cluster.find("run", awaits=name, job=flow.id)}
        left = [names for n, names in waits if flow.wait(f"wait {n}", *names, number=n) == "open"]
        assert listed == set().union(*left), (waits, sent)


def test_a_limit_counts_only_the_runs_that_still_wait(user_store):
    first, waiting, last = (asleep(user_store, ["go"]) for _ in range(3))
    first.signal("go")
    last.signal("go")
    assert [run["job_id"] for run in user_store.cluster.find("run", awaits="go", limit=1)] == [waiting.id]


@pytest.mark.parametrize("together", [True, False], ids=["together", "one by one"])
@pytest.mark.parametrize(("waits", "sent", "awaited"), [("a b ab", "aba", ""), ("a bc ab", "abc", "ab")])
def test_a_resume_deals_the_signals_out_as_the_filter_has_foreseen(shop, waits, sent, awaited, together):
    async def flow(ctx: Context):
        await asyncio.gather(*(ctx.await_for(list(names), name=names) for names in waits.split()))

    def listed():
        return "".join(name for name in "abc" if list(shop.client.runs(awaits=name)))

    job = shop.submit(flow)
    shop.run()
    for name in sent:
        if not together:
            shop.run()
        shop.client.signal(job, name)
    foreseen = listed()
    shop.run()
    assert foreseen == listed() == awaited
    assert bool(shop.client.get(job).history) == (not awaited)
