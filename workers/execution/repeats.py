"""Recognizes the submits and signals that an earlier attempt of a run has made (`sched/store/common/run_receipts.py`)."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Any

from rota.sched.model.job import NewJob
from rota.sched.model.request import canonical
from rota.sched.store.common.run_receipts import Receipts, start_afresh
from rota.sched.timing.schedule import Once
from rota.workers.commits.transaction import ATTEMPT_LOCK
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools


def needs_receipt(job: NewJob, *, hosted: bool) -> bool:
    """With `on_conflict`, a job's own key says what a repetition does, except for its signal.

    Without it, the key refuses another time, as from the clock, and a job that was cancelled since.

    hosted: a task of another framework submits the job. The framework gives each message a key, and handles a cancelled one itself.
    """
    if job.signal:
        return not job.signal.key
    timed = isinstance(job.when, Once) and job.when.at is not None
    return not job.name and (job.key is None or (job.on_conflict == "refuse" and (timed or not hosted)))


def call_of(job: NewJob) -> list[Any]:
    """The values that make two submits equal. The time of a one-off job is not among them, because it often comes from the clock."""
    schedule = None if isinstance(job.when, Once) else job.when.to_json()
    members = [call_of(each) if isinstance(each, NewJob) else str(each) for each in job.needs]
    signal = job.signal and [job.signal.name, json.loads(job.signal.value)]
    return [job.handler, json.loads(job.args), job.queue, job.tenant, job.key, job.order_key, schedule, members, signal]


class Repeats:
    """Counts the equal calls of one attempt, because the second of them is not a repetition of the first."""

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()
        self._stores: dict[str, Store] = {}

    @contextmanager
    def numbered(self, attempt: Attempt, store: Store, calls: Mapping[str, object]) -> Iterator[Receipts]:
        """Names the receipts of calls, which come by their ids. If the request fails, its repetition gets the same names."""
        # Code that comes before the first use of the checkpoint runs in each attempt.
        writes = attempt.writes
        checkpoint = None if writes.early_jobs is None else writes.checkpoint and json.loads(writes.checkpoint)
        place = canonical([attempt.step, checkpoint])
        texts = {each: place + canonical(call) for each, call in calls.items()}
        with ATTEMPT_LOCK:
            self._stores[store.masked_url] = store
            for each, text in texts.items():
                self._counts[hash(text)] += 1
                texts[each] = f"{self._counts[hash(text)]} {text}"
        try:
            yield Receipts(attempt.run.key, texts, first=not (attempt.run.returned or attempt.run.redrives))
        except BaseException:
            with ATTEMPT_LOCK:
                self._counts.subtract(hash(text.partition(" ")[2]) for text in texts.values())
            raise

    def start_afresh(self, attempt: Attempt, pools: Pools) -> None:
        """Lets the attempt after a snooze make the same calls again."""
        stores = {**self._stores, pools.store.masked_url: pools.store} if attempt.run.returned else self._stores
        for url, store in stores.items():
            request = start_afresh(store, attempt.run.key, attempt.run.fence)
            if url == pools.store.masked_url:
                pools.run(request)
            else:
                with closing(store.connection("client")) as connection:
                    connection.run(request)
