"""A limit or an order key advances behind a backlog of plain jobs, and not only once for each pass through it."""

import importlib.util

import pytest
from rota import Client, Submission

from tests.integration.conftest import fleet_on
from tests.waiting import BOUND

APP = """
import time
from rota import App, Limit
app = App("shop")
@app.handler
def plain() -> None: time.sleep(0.2)
@app.handler
def keyed() -> None: ...
@app.handler(limit=Limit("one", running=1))
def limited() -> None: ...
"""
PLAIN = 1000


@pytest.mark.parametrize("broker", ["rabbitmq", "store"])
def test_a_key_and_a_limit_finish_before_the_backlog_that_came_after_them(store_url, broker_url, tmp_path, broker):
    (tmp_path / "shop.py").write_text(APP)
    spec = importlib.util.spec_from_file_location("shop", tmp_path / "shop.py")
    spec.loader.exec_module(shop := importlib.util.module_from_spec(spec))
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(fleet.store) as client:
        fleet.env |= {"ROTA_APP": "shop:app", "PYTHONPATH": str(tmp_path), "ROTA_BUNDLE": "1", "ROTA_CONCURRENCY": "4"}
        fleet.env |= {"ROTA_BROKER": "store"} if broker == "store" else {}
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        client.wait(client.submit(shop.limited.call()), BOUND)
        waiting = [Submission(shop.keyed.call(), order_key="a") for _ in range(8)] + [
            shop.limited.call() for _ in range(8)
        ]
        client.submit_many([*waiting, *(shop.plain.call() for _ in range(PLAIN))])
        done = "select count(*) from rota.history where outcome = 'succeeded' and (handler = 'plain') = {}"
        fleet.until("the key and the limit", lambda: fleet.value(done.format("false")) == 17)
        assert fleet.value(done.format("true")) < PLAIN / 2
