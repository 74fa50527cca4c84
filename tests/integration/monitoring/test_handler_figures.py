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


def test_a_snooze_is_neither_a_failure_nor_a_delay_and_the_command_ends_it(fleet):
    with Client.open(fleet.store) as client:
        job = client.submit(Call("snoozing_effect", {"key": "a", "seconds": 7200}, "demo")).id
        fleet.until("the snooze", lambda: client.get(job).state == "retrying")
        fleet.db.execute(
            "update rota.run set due_at = due_at - interval '1 h', claimed_at = claimed_at - interval '1 h'"
        )
        client.pause_queue("demo")
        assert "1 run is due now, but queue demo is paused" in fleet.rota("retry", job)
        assert client.get(job).state == "retrying"
        client.resume_queue("demo")
        client.wait(job)
        (day,) = fleet.until(
            "the figures", lambda: [row["day"] for row in client.handler_figures() if row["day"]["attempts"] == 2]
        )
        assert day["failed"] == 0
        _, reports = client.run(client.store.trends("delays", 3600))
        assert max(each or 0 for each in queue_delays(reports, 0)["demo"]) < 3600
        assert "it has ended" in fleet.rota("retry", job, code=1)
