"""The sandbox lets limits and order keys advance behind a backlog, as workers do."""

import pytest
from rota import App, Limit, Submission
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")


@pytest.mark.parametrize("weights", [False, True])
@pytest.mark.parametrize("way", ["limit", "order key"])
def test_runs_that_wait_for_their_turn_keep_their_place_and_take_every_other_start(way, weights):
    app, order = App("shop"), []
    if weights:
        app.weights = {"shop": 2}

    @app.handler(limit=Limit("one", running=1) if way == "limit" else None)
    def waits() -> None:
        order.append("w")

    @app.handler
    def plain() -> None:
        order.append("p")

    with Sandbox(app) as box:
        for _ in range(2):
            box.client.submit_many(
                Submission(waits.call(), order_key="a" if way == "order key" else None) for _ in range(3)
            )
            box.client.submit_many(plain.call() for _ in range(70))
        box.run_due()
    places = [n for n, each in enumerate(order) if each == "w"]
    assert (len(order), "ww" in "".join(order)) == (146, False)
    assert places[2] <= 5
    assert 70 <= places[3] < places[5] <= 79
