"""The cost of a worker's queues grows with their number, and no faster."""

from collections import Counter
from types import SimpleNamespace

from rota.sched.broker import open_broker
from rota.sched.broker.postgres import statements
from rota.sched.member.settings import Settings
from rota.workers.prefetch import Prefetch

from tests.waiting import BOUND


async def test_a_worker_announces_its_queues_together_when_it_starts_and_when_it_is_full(store_url, monkeypatch):
    sent, run = Counter(), statements.run

    def counted(name, *args, **params):
        sent[name] += 1
        return run(name, *args, **params)

    monkeypatch.setattr(statements, "run", counted)
    consumer = open_broker("store", store=store_url, lease=10 * BOUND).consumer("rota test")
    messages = SimpleNamespace(unpack=lambda _: None, return_waiting=lambda *_, **__: None)
    pipeline = SimpleNamespace(weighted=None, receive=None, waiting=0, begun=Counter(), bundle_size={})
    pipeline.messages, pipeline.return_unstarted = messages, lambda: None
    prefetch = Prefetch(consumer, pipeline, None, [f"q{n}" for n in range(100)], Settings())
    await consumer.start()
    try:
        await prefetch._start()
        assert len(consumer._announced[1]) == 100
        await prefetch._adapt(full=True)
        assert list(consumer._announced[1].values()) == [-1] * 100
    finally:
        await consumer.close()
    assert sent["announce"] < 20
