"""Random programs of asyncio and anyio keep their path through kills, sleeps and retries (random_programs.py)."""

import asyncio
import os
import random
from collections import defaultdict
from contextlib import closing
from contextvars import copy_context

import pytest
import sqlalchemy as sa
import uvloop
from rota import App, Client, Context, Refused, after
from rota.sched.model.attempts import Standing
from rota.workers.commits.connection_pools import Pools
from rota.workers.concurrency import event_loop
from rota.workers.concurrency.run_queue import with_routing
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease, SimulatedWorker
from rota.workers.steps import step_parking

from tests.store.steps import random_programs as programs
from tests.store.stores import on_every_store
from tests.waiting import BOUND

FIRST, COUNT = map(int, os.environ.get("PROGRAMS", "0,16").split(","))
"""`PROGRAMS=5000,300 pytest ...` tries 300 other programs in each test."""
LOOPS = {"asyncio": event_loop.new_loop, "uvloop": with_routing(uvloop.Loop)}
TOGETHER, KILLS, ROUNDS = 8, 3, 100
"""The runs that share the loop, the most kills of each, and the rounds in which they have to end."""


class Rounds:
    """Runs programs in rounds. Each round has a new worker, which runs all due attempts at once, and is then lost."""

    def __init__(self, user_store):
        self.user_store, self.cluster, self.app = user_store, user_store.cluster, App("programs")
        self.client, self.pools = Client(user_store.store), Pools(user_store.store, 4 * TOGETHER)
        self.scheduler = self.cluster.join()
        self.attempts, self.kills = defaultdict(list), defaultdict(int)
        self.jobs, self.unsent, self._running, self._killed = {}, {}, {}, set()
        self._errors = []

        @self.app.handler(retry=programs.RETRY)
        async def play(ctx: Context, seed: int):
            await programs.Player(ctx, seed, self._recorder(seed, self._running[ctx.job_id])).run()

        self._handler = play

    def _recorder(self, seed, attempt):
        """Most attempts are killed at one of their new events: the store then rejects all their later requests."""
        earlier = max(map(len, self.attempts[seed]), default=0)
        last = random.randint(earlier // 2, earlier + 25) if self.kills[seed] < KILLS else None
        self.attempts[seed].append(events := [])

        def record(event):
            if attempt.run.key not in self._killed:
                events.append(event)
                if len(events) == last:
                    self._killed.add(attempt.run.key)
                    self.kills[seed] += 1
                    attempt.run = attempt.run._replace(fence=0)

        return record

    async def run(self, seeds):
        """Returns a report for each program with a fault."""
        asyncio.get_running_loop().set_exception_handler(self._note_error)
        try:
            for first in range(0, len(seeds), TOGETHER):
                await asyncio.to_thread(self._submit, seeds[first : first + TOGETHER])
                for _ in range(ROUNDS):
                    if not await self._round():
                        break
        finally:
            await self.pools.close()
        return [*filter(None, map(self._report, seeds)), *self._errors]

    def _note_error(self, _, context):
        """The programs leave errors of their tasks unread. An error of a callback is a fault."""
        if "never retrieved" not in context["message"]:
            self._errors.append(f"the loop has reported {context}")

    def _submit(self, seeds):
        for seed in seeds:
            self.jobs[seed] = self.client.submit(self._handler.call(seed=seed), after(0))
            self.unsent[seed] = programs.signals_of(seed)

    async def _round(self):
        """Returns whether runs are left."""
        worker = await asyncio.to_thread(self._begin)
        calls = {asyncio.create_task(self._call(each), context=copy_context()): each for each in self._running.values()}
        _, hanging = await asyncio.wait([*calls, asyncio.create_task(asyncio.to_thread(self._signal))], timeout=BOUND)
        seeds = {job.id: seed for seed, job in self.jobs.items()}
        for seed in (seeds[calls[task].run.key.job_id] for task in hanging):
            pytest.fail(programs.report(seed, ["the attempt hangs"], self.attempts[seed]), pytrace=False)
        return await asyncio.to_thread(self._end, worker, [(each, *task.result()) for task, each in calls.items()])

    def _begin(self):
        worker = SimulatedWorker(self.client, self.app, pools=self.pools)
        attempts = [worker.begin(each) for each in self.cluster.claim(self.scheduler)]
        self._running = {each.run.key.job_id: each for each in attempts if not isinstance(each, Standing)}
        self._killed.clear()
        return worker

    async def _call(self, attempt):
        try:
            return await RunContext(attempt, self.pools, EndlessLease()).invoke(), None
        except BaseException as error:  # noqa: BLE001
            return None, error

    def _signal(self):
        for seed, signals in self.unsent.items():
            if signals and random.random() < 0.5:
                try:
                    self.client.signal(self.jobs[seed], *signals.pop())
                except Refused:  # the run has ended
                    signals.clear()

    def _end(self, worker, ends):
        for attempt, value, error in ends:
            if attempt.run.key not in self._killed:
                worker.end(attempt, value, error)
        worker.leave()
        self.cluster.recover(self.scheduler)
        self.cluster.testbed.pass_time(random.choice((0.1, programs.LONG, 60)))
        self.unsent = {
            seed: signals
            for seed, signals in self.unsent.items()
            if self.client.get(self.jobs[seed]).state not in {"succeeded", "dead"}
        }
        return bool(self.unsent)

    def _report(self, seed):
        with self.user_store.engine.connect() as connection:
            effects = connection.execute(sa.text("select step, token from effect where seed = :seed"), {"seed": seed})
            found = programs.faults(seed, self.attempts[seed], effects.all(), self.client.get(self.jobs[seed]))
        return found and programs.report(seed, found, self.attempts[seed])

    def close(self):
        self.client.close()


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("loop", LOOPS)
def test_no_random_program_takes_another_path(user_store, loop, monkeypatch):
    monkeypatch.setattr(step_parking, "STAY_SECONDS", 0.05)
    user_store.sql("drop table if exists effect")
    user_store.sql(programs.TABLE)
    first = FIRST + COUNT * [*LOOPS].index(loop)
    with closing(Rounds(user_store)) as rounds, asyncio.Runner(loop_factory=LOOPS[loop]) as runner:
        reports = runner.run(rounds.run(range(first, first + COUNT)))
    if reports:
        pytest.fail("\n\n".join(reports), pytrace=False)
    assert sum(rounds.kills.values())
