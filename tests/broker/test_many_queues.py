"""The cost of a worker's queues grows with their number, and no faster."""

from collections import Counter
from contextlib import closing
from types import SimpleNamespace

import psycopg
from rota.sched.broker import open_broker
from rota.sched.broker.postgres import statements
from rota.sched.model.names import HandlerRow
from rota.sched.node.settings import Settings
from rota.sched.store import open_store
from rota.sched.store.postgres.connections.connection import driving
from rota.sched.store.postgres.handlers import ANNOUNCED
from rota.sched.store.transaction import run_now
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


def test_the_queues_of_an_app_are_read_once_and_not_for_each_handler(store_url):
    store = open_store(store_url)
    with closing(store.connection("test")) as connection, psycopg.connect(store_url) as db:
        for app in "ab":
            queues = [f"{app}{n}" for n in range(10)]
            connection.run(store.announce([HandlerRow(queue, app, queue, {}) for queue in queues], queues))
        rows = db.execute(ANNOUNCED, {"names": None, "age": None}).fetchall()
        assert (len(rows), sum(len(row[6] or ()) for row in rows)) == (20, 20)
        found = run_now(driving(db, store.announced(None)))
    assert [row.queues for row in found] == [[f"{row.app}{n}" for n in range(10)] for row in found]
