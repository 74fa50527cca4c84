"""Queue depths: the broker's last answer plus the messages published since."""

from types import SimpleNamespace

from rota.sched.scheduler.queue_depths import Depths


class Broker:
    def __init__(self, **ready):
        self.ready = ready
        self.queried = []

    async def depths(self, queues):
        self.queried.append(sorted(queue.rpartition(".")[2] for queue in queues))
        names = [queue.rpartition(".")[2] for queue in queues]
        return [SimpleNamespace(messages=self.ready.get(name, 0), consumers=1) for name in names]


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


async def test_an_invalid_queue_name_is_logged_once(caplog):
    depths = Depths(pause=0)
    for _ in range(2):
        depths.know({"mail": 9, "bad queue": 9})
        await depths.refresh(Broker())
    assert caplog.text.count("skipping queue 'bad queue'") == 1
    assert "bad queue" not in depths
