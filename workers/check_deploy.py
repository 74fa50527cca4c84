"""Finds the stored jobs and runs that the code of an app could not take over (`rota check`)."""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import batched, chain
from typing import Any

from rota.sched.apps.several_apps import picker, queues_of
from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import RunKey
from rota.sched.base.masks import mask_text
from rota.sched.handlers.exceptions import NoRetry, UnknownArgument
from rota.sched.model.dead import cause_of
from rota.sched.model.declared_schedules import owner
from rota.sched.store.common.steps import stored_steps
from rota.sched.store.transaction import transaction
from rota.workers.concurrency.left_work import watch_pools
from rota.workers.execution.trial_resume import ReadingPools, why_it_stops
from rota.workers.steps.journal import Journal
lazy from rota.sched.apps.app import App
lazy from rota.sched.client.client import Client

type Row = Mapping[str, Any]

AT_ONCE, EXAMPLES = 50, 5
"""The resumes that run together, and the jobs that a cause names."""


@dataclass
class Misfit:
    """The stored jobs and runs of one handler that new code would stop for the same cause.

    reason: that of the first.
    examples: the ids of the first five. That of a run has the form JOB@TIME.
    """

    handler: str
    reason: str
    count: int = 0
    examples: list[str] = field(default_factory=list)


class DeployCheck:
    """Checks an app against the store of a client.

    queues: further queues that its workers serve.
    jobs, resumed: how many jobs and runs of the app it has read, and how many of them it has resumed.
    """

    def __init__(self, client: Client, app: App, queues: Collection[str] = ()) -> None:
        self._client, self._app, self._pick = client, app, picker(app)
        self._names, self._served = {each.name for each in app.apps}, {*queues_of(app), *queues}
        self._announced = client.run(client.store.handlers())
        own = (row for row in self._announced.values() if row.app in self._names)
        self._queues = self._served.union(*(row.queues for row in own))
        self._now = rfc3339(client.run(transaction(reads=True)(client.store.clock)()))
        self._found: dict[tuple[str, str], Misfit] = {}
        self.jobs = self.resumed = 0

    async def run(self, progress: Callable[[int], object] = int) -> list[Misfit]:
        """Returns the misfits, the most frequent first. `progress` gets the number of rows that it has just read."""
        watch_pools()
        pools, slots = ReadingPools(self._client.store, AT_ONCE), asyncio.Semaphore(AT_ONCE)
        batches = batched(chain(self._client.jobs(), self._client.runs()), 200, strict=False)
        try:
            async with asyncio.TaskGroup() as group:
                while batch := await asyncio.to_thread(next, batches, None):
                    for row in await asyncio.to_thread(list, self._to_resume(batch)):
                        await slots.acquire()
                        group.create_task(self._resume(pools, row)).add_done_callback(lambda _: slots.release())
                    progress(len(batch))
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        finally:
            await pools.close()
        return sorted(self._found.values(), key=lambda each: (-each.count, each.handler, each.reason))

    def _to_resume(self, rows: Collection[Row]) -> Iterator[Row]:
        for row in filter(self._is_of_app, rows):
            self.jobs += 1
            if why := self._misfit(row):
                self._note(row, why)
            elif self._owes_calls(row):
                yield row

    def _is_of_app(self, row: Row) -> bool:
        """A worker replaces the schedules that its app declares, so these do not count."""
        announced = self._announced.get(row["handler"])
        of_other = announced and announced.app not in self._names and row["handler"] not in self._app.handlers
        return row["queue"] in self._queues and not (of_other or (row.get("schedule") and owner(row["policy"])))

    def _misfit(self, row: Row) -> str | None:
        name, queue = row["handler"], row["queue"]
        if name not in self._app.handlers:
            return f"the app has no handler {name}: keep it until these jobs have ended, or cancel them"
        if queue not in self._served and any(each.queue == queue for each in self._announced.values()):
            return f"the app no longer declares queue {queue}: serve it with --queue until these jobs have ended"
        try:
            self._pick(self._app.handlers[name], queue).check_arguments(row["args"])
        except (NoRetry, UnknownArgument) as error:
            return str(error)
        return None

    def _owes_calls(self, row: Row) -> bool:
        """A redrive and a pause can turn a run back into a job, which is then past its tick."""
        if "job_id" not in row and (row["schedule"] or row["scheduled_for"] > self._now):
            return False
        rows = self._client.run(stored_steps(self._client.store, _key(row)))
        return bool(Journal(rows, has_checkpoint=row.get("checkpoint") is not None).owed)

    async def _resume(self, pools: ReadingPools, row: Row) -> None:
        handler = self._pick(self._app.handlers[row["handler"]], row["queue"])
        self.resumed += 1
        if why := await why_it_stops(pools, handler, _key(row), row):
            self._note(row, why)

    def _note(self, row: Row, why: str) -> None:
        why = mask_text(why)
        misfit = self._found.setdefault((row["handler"], cause_of(why)), Misfit(row["handler"], why))
        misfit.count += 1
        if len(misfit.examples) < EXAMPLES:
            misfit.examples.append(str(_key(row)) if "job_id" in row else row["id"])


def _key(row: Row) -> RunKey:
    return RunKey(row.get("job_id") or row["id"], row["scheduled_for"])
