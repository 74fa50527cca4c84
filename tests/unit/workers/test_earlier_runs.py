"""A worker with a backlog begins runs that have waited for a limit or an order key ahead of their messages."""

from types import SimpleNamespace

import pytest
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.broker.work import WorkItem
from rota.sched.model.attempts import Begins, Dispatch, Standing
from rota.workers.attempts.attempt import DeliveredRun
from rota.workers.inbox import earlier_runs
from rota.workers.inbox.messages import FairQueue

from tests.unit.conftest import TICK, AnyStore, ScriptedConnection, a_begun_run


class Worker:
    """Has an endless backlog of plain runs. The store has `supply` earlier runs."""

    def __init__(self, supply):
        self.now, self.inbox = 1000.0, FairQueue()
        self.connection = ScriptedConnection(
            earlier_runs=lambda *args: [self._earlier() for _ in range(min(supply, args[-1]))]
        )
        self.earlier = earlier_runs.EarlierRuns(AnyStore(), self.connection, self.inbox, ["work"])
        self.plain = [RunKey(new_job_id(), TICK) for _ in range(1000)]
        self.inbox.extend(
            "mail", [DeliveredRun(object(), WorkItem(*key, 1), key, "mail", 2000.0) for key in self.plain]
        )

    def _earlier(self):
        return Dispatch(2, new_job_id(), TICK, "mail", "work", None)

    async def batch(self, size):
        self.now += 0.01
        batch = {each.key: each for each in self.inbox.take(size)}
        await self.earlier.swap_in(batch)
        return batch

    async def begin(self, size, waited=5.0):
        batch = await self.batch(size)
        begun = [
            a_begun_run(key, limited=run.delivery is None)._replace(queue_lag=waited) for key, run in batch.items()
        ]
        self.earlier.note(batch, Begins(begun, {}))
        return list(batch)


@pytest.fixture
def make(monkeypatch):
    def make(supply):
        worker = Worker(supply)
        monkeypatch.setattr(earlier_runs, "time", SimpleNamespace(monotonic=lambda: worker.now))
        return worker

    return make


@pytest.mark.parametrize("size", [1, 8])
async def test_earlier_runs_get_half_of_the_starts_and_the_plain_runs_keep_their_order(make, size):
    worker = make(supply=1000)
    begun = [key for _ in range(10) for key in await worker.begin(size)]
    assert (len(begun), [key for key in begun if key in worker.plain]) == (10 * size, worker.plain[: 5 * size])


@pytest.mark.parametrize(("waited", "queries"), [(0.01, 0), (5.0, 2)])
async def test_a_worker_asks_only_under_a_backlog_and_rarely_if_it_finds_nothing(make, waited, queries):
    worker = make(supply=0)
    for _ in range(90):
        await worker.begin(1, waited)
    assert len(worker.connection.sent) == queries


async def test_an_earlier_run_that_another_worker_has_begun_has_no_message_to_settle(make):
    worker = make(supply=1)
    await worker.begin(2)
    batch = await worker.batch(2)
    refused = worker.earlier.note(batch, Begins([], dict.fromkeys(batch, Standing("running")))).refused
    assert (len(batch), list(refused)) == (2, [worker.plain[2]])


async def test_behind_long_runs_an_urgent_run_gets_the_next_slot_but_not_two_in_a_row(make):
    worker = make(supply=1000)
    worker.now += 2000
    begun = [key for _ in range(4) for key in await worker.begin(1)]
    assert [key in worker.plain for key in begun] == [False, True, False, True]


async def test_behind_urgent_runs_with_limits_a_worker_asks_only_for_more_urgent_ones(make):
    worker, asked = make(supply=0), []
    worker.earlier.store = SimpleNamespace(
        earlier_runs=lambda *args, above: asked.append((args[1], above)) or ("earlier_runs", args)
    )
    batch = await worker.batch(2)
    begun = [a_begun_run(key, limited=True, policy='{"priority": 5}')._replace(queue_lag=5.0) for key in batch]
    worker.earlier.note(batch, Begins(begun, {}))
    await worker.batch(2)
    assert asked == [(None, 5)]


async def test_the_queries_for_a_thousand_queues_take_a_fifth_of_the_time_and_reach_new_queues_in_turn(make):
    worker, asked = make(supply=0), []

    def slowly(queue, *_):
        asked.append(queue)
        worker.now += 0.002
        return []

    worker.earlier.connection, began = ScriptedConnection(earlier_runs=slowly), worker.now
    batch = {key: DeliveredRun(object(), WorkItem(*key, 1), key, f"q{n}", 0.0) for n, key in enumerate(worker.plain)}
    for _ in range(100):
        worker.now += 0.01
        await worker.earlier.swap_in(batch)
    assert 100 < len(set(asked)) == len(asked)
    assert len(asked) * 0.002 <= (worker.now - began + earlier_runs.SAVED_SECONDS) / 5 + 0.002
