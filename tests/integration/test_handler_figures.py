"""A real worker counts the attempts of each handler."""

from rota import Call, Client
from rota.sched.model.trends import queue_delays


def test_a_worker_counts_attempts_failures_and_delays(fleet):
    with Client.open(fleet.store) as client:
        for _ in range(5):
            client.submit(Call("noop", {}, "demo"))
        client.submit(Call("fail", {"times": 9}, "demo"), retry={"attempts": 1})

        def counted():
            days = {row["handler"]: row["day"] for row in client.handler_figures()}
            return {name: (day["attempts"], day["failed"], day["dead"]) for name, day in days.items() if day["p95_s"]}

        fleet.until("the figures", lambda: counted() == {"noop": (5, 0, 0), "fail": (1, 1, 1)})
        _, reports = client.run(client.store.trends("delays", 3600))
        assert list(queue_delays(reports, 0)) == ["demo"]
