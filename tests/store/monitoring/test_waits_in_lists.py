"""The filters, the lists and `explain` agree about what a job waits for."""

from datetime import datetime

import pytest
from rota import Context, NoRetry, UsageError, after

from tests.store.monitoring.test_filters_in_interfaces import COMMANDS
from tests.store.monitoring.test_screens import page, text
from tests.store.steps.test_steps_interfaces import said, shop
from tests.store.stores import POSTGRES, on

pytestmark = [pytest.mark.tier("core"), on(POSTGRES, "sqlite")]

__all__ = ["said", "shop"]


@pytest.mark.parametrize("timeout", [None, "30d"])
@pytest.mark.parametrize("recent", [False, True])
def test_a_period_selects_a_sleeping_run_by_its_latest_begin(shop, timeout, recent):
    def approval(ctx: Context):
        ctx.wait_for("go", timeout=timeout)

    shop.submit(approval)
    assert shop.run() == ["sleep"]
    shop.house.bed.pass_time(60)
    now = datetime.fromisoformat(shop.client.status().now)
    assert [len([*shop.client.runs(recent=recent, **{side: now})]) for side in ("since", "until")] == [0, 1]
    assert (shop.client.cancel(since=now).runs, shop.client.cancel(until=now).runs) == (0, 1)


def test_a_cancel_of_the_waiting_jobs_of_a_key_does_not_hit_only_the_first(shop):
    first = shop.submit(lambda: None, handler={"name": "apply"}, order_key="k")
    shop.house.bed.wake()
    shop.house.claim(shop.scheduler)
    second = shop.submit(lambda: None, handler={"name": "next"}, order_key="k")
    with pytest.raises(UsageError, match="leave the state out"):
        shop.client.cancel(order_key="k", state="waiting")
    assert shop.client.cancel(order_key="k", state="scheduled").targets == (second.id,)
    assert shop.client.cancel(order_key="k", state="waiting").targets[0].startswith(first.id)


def test_a_redriven_run_shows_that_it_waits_for_its_turn_and_names_its_pauses(shop, said, capsys):
    def fails():
        raise NoRetry("no")

    job = shop.submit(fails, order_key="k", release_on_dead=True)
    assert shop.run() == ["dead"]
    shop.submit(lambda: None, after("1h"), handler={"name": "later"}, order_key="k")
    shop.client.redrive(job)
    assert "waits for its turn" in said("runs")
    assert "waits for its turn" in text(page(shop.place.url, "/runs"))
    COMMANDS.main(["jobs", "--order-key", "k"], standalone_mode=False)
    assert "rota runs --order-key=k" in capsys.readouterr().err
    shop.client.pause(job)
    said("pause", "--queue", "shop")
    reasons = shop.client.explain(job)
    assert sorted(each.code for each in reasons) == ["order", "paused", "paused"]


def test_a_job_in_a_line_names_its_own_time(shop):
    shop.submit(lambda: None, after("1h"), handler={"name": "first"}, order_key="k")
    soon, late = (shop.submit(lambda: None, after(n), handler={"name": f"in{n}"}, order_key="k") for n in (0, 9999))
    assert [[each.code for each in shop.client.explain(job)] for job in (soon, late)] == [
        ["order"],
        ["order", "not_due"],
    ]


def test_the_remedy_for_a_member_behind_a_paused_stranger_resumes_the_stranger(shop):
    stranger = shop.submit(lambda: None, handler={"name": "stranger"}, order_key="k")
    members = [shop.submit(lambda: None, handler={"name": f"m{n}"}, order_key=None if n else "k") for n in range(3)]
    waiter = shop.submit(lambda: None, handler={"name": "waiter"}, needs=members)
    for job in (stranger, *members[1:]):
        shop.client.pause(job)
    remedies = {each.code: each.remedy for each in shop.client.explain(waiter)}
    assert remedies["order"] == shop.client.explain(stranger)[0].remedy
    assert remedies["paused"].endswith("--members")
