"""The clean-ups of a family on each store, and in the console."""

from contextlib import closing

import pytest
from rota import CancelledRun, Context

from tests.store.monitoring.test_screens import page
from tests.store.steps.test_steps import Shop
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite", "mariadb")


@pytest.fixture
def shop(user_store):
    with closing(Shop(user_store)) as shop:
        yield shop


def test_a_parent_is_cleaned_up_after_its_child_and_its_page_leads_to_that_job(shop):
    heard = []

    @shop.app.handler
    def tidy(cancelled: CancelledRun):
        heard.append((cancelled.handler, cancelled.steps))

    @shop.app.handler(on_cancel=tidy)
    def child(ctx: Context):
        ctx.step("hold", lambda: {"z": 1, "a": 2})
        ctx.wait_for("go")

    def parent(ctx: Context):
        ctx.call("child", child.call())

    job = shop.submit(parent, handler={"on_cancel": tidy})
    assert [*shop.run(), *shop.run()] == ["sleep", "sleep"]
    shop.client.cancel(job)
    assert f"/job?id={shop.client.get(job).clean_up}" in page(shop.user_store.url, "/job", f"id={job.id}")
    for seconds in (0, 60):
        shop.run(seconds)
    assert repr(heard) == repr([("child", {"hold": {"z": 1, "a": 2}}), ("parent", {})])
