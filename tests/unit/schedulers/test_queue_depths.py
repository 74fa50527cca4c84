"""Queue depths: the broker's last answer plus the messages published since."""

from rota.sched.broker.messages import Depth, Publish
from rota.sched.scheduler import queue_depths
from rota.sched.scheduler.queue_depths import Depths


class Broker:
    def __init__(self, **ready):
        self.ready = ready
        self.queried = []

    async def depths(self, queues):
        self.queried.append(sorted(queue.rpartition(".")[2] for queue in queues))
        names = [queue.rpartition(".")[2] for queue in queues]
        return [Depth(self.ready.get(name, 0), 1) for name in names]


async def test_only_queues_in_use_are_queried_between_two_full_rounds():
    depths, broker = Depths(pause=1000), Broker(slow=3, parked=1)
    depths.know({"mail": 9, "slow": 9})
    await depths.refresh(broker)
    assert (depths.parked, depths.empty) == (1, ["mail"])
    broker.ready.clear()
    for _ in range(2):
        await depths.refresh(broker)
    depths.published("mail")
    assert depths.empty == ["slow"]
    await depths.refresh(broker)
    assert broker.queried == [["mail", "parked", "slow"], ["slow"], ["mail"]]


async def test_messages_published_during_a_query_count_until_the_next_answer():
    depths = Depths(pause=0)
    depths.know({"mail": 2})

    class Slow(Broker):
        async def depths(self, queues):
            depths.published("mail")
            return await super().depths(queues)

    depths.published("mail")
    await depths.refresh(Slow(mail=1))
    assert depths.closed == {"mail"}
    assert depths.empty == []


async def test_a_queue_without_a_leader_is_unknown_until_it_confirms_a_probe(monkeypatch):
    class Failing:
        depth, probes = Depth(5, 0), ()

        async def depths(self, queues):
            return [self.depth for _ in queues]

        def probe(self, _queue, done):
            self.probes += (done,)

    depths, broker = Depths(pause=0), Failing()
    depths.know({"mail": 5})
    await depths.refresh(broker)
    broker.depth = Depth(0, 0)
    for _ in range(3):
        await depths.refresh(broker)
    assert (depths.empty, depths.closed, len(broker.probes)) == ([], {"mail"}, 1)
    monkeypatch.setattr(queue_depths, "SILENT_SECONDS", 0.0)
    assert depths.figures()["mail"] == {"ready": None, "consumers": None, "capped": True}
    broker.probes[0](Publish.CONFIRMED)
    for _ in range(3):
        await depths.refresh(broker)
    assert (depths.empty, depths.closed, len(broker.probes)) == (["mail"], set(), 1)


async def test_no_probe_follows_messages_that_are_still_on_their_way(monkeypatch):
    probes = []

    class Empty:
        async def depths(self, queues):
            return [Depth(0, 0) for _ in queues]

        def probe(self, queue, _done):
            probes.append(queue)

    depths = Depths(pause=0)
    depths.know({"mail": 5})
    depths.published("mail")
    for seconds, expected in ((3600.0, []), (0.0, ["rota.q.mail"])):
        monkeypatch.setattr(queue_depths, "SILENT_SECONDS", seconds)
        await depths.refresh(Empty())
        assert probes == expected


async def test_an_invalid_queue_name_is_logged_once(caplog):
    depths = Depths(pause=0)
    for _ in range(2):
        depths.know({"mail": 9, "bad queue": 9})
        await depths.refresh(Broker())
    assert caplog.text.count("skipping queue 'bad queue'") == 1
    assert "bad queue" not in depths
