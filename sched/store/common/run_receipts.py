"""Keeps a retry from repeating the submits and signals of a handler.

Each submit or signal leaves a receipt with the id of its job among the job keys. The receipt lasts while the
handler's run is live or dead. The receipt of a cancelled job is void, because a handler may cancel a job and submit it
again. That does not apply to a job with a key, which a cancelled job keeps.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from rota.sched.base import sealing
from rota.sched.base.errors import Refused
from rota.sched.model.job import JobRef, NewJob
from rota.sched.model.steps import Signalled
from rota.sched.store.common.submit import all_or_none, submit_jobs
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.sched.store.views import Filter
from rota.sched.timing.schedule import Once
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.protocol import Store

SNOOZE = "snooze"
"""The key of the receipt that has the fence of a run's latest snooze. It is part of the keys of the run's other receipts."""
_REFUSED = ""
"""A receipt has this instead of an id if the store has refused its submit."""


class Receipts(NamedTuple):
    """The receipts of one request of a handler.

    texts: for the id of each job that it submits or signals, a text that is the same in each attempt.
    first: the run has had no earlier attempt.
    """

    run: RunKey
    texts: Mapping[str, str]
    first: bool

    def keys(self, store: Store, ids: Sequence[str]) -> Queries[dict[str, str]]:
        snooze = "" if self.first else (yield from store.read_receipt(self.run, SNOOZE)) or ""
        keys = {}
        for each in ids:
            keys[each] = _digest(text := f"{snooze} {self.texts[each]}")
            # An earlier attempt may have encrypted the job's secrets with another key.
            for key_id in sealing.keys() if sealing.SEAL in text and not self.first else ():
                if (yield from store.read_receipt(self.run, key := _digest(sealing.resealed(text, key_id)))):
                    keys[each] = key
        return keys


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def submit_once(
    store: Store, jobs: Sequence[NewJob], receipts: Receipts | None, **how: bool
) -> Transaction[list[JobRef]]:
    """Stores all jobs or none, except those that an earlier attempt has stored."""
    submit = all_or_none(submit_jobs(store, jobs, **how))
    if receipts is None or not (ids := [job.id for job in jobs if job.id in receipts.texts]):
        return submit

    def queries() -> Queries[list[JobRef]]:
        keys = yield from receipts.keys(store, ids)
        kept = yield from store.keep_receipts(receipts.run, {key: each for each, key in keys.items()}, replace=False)
        earlier = {each: kept[key] for each, key in keys.items() if kept[key] not in {each, _REFUSED}}
        ended = (yield from store.rows("history", Filter(jobs=[*earlier.values()], limit=None))) if earlier else ()
        why = {row["job_id"]: f"{row['reason']} ({row['ended_at']})" for row in ended if row["outcome"] == "cancelled"}
        keyed = {job.id for job in jobs if job.key and job.on_conflict == "refuse" and isinstance(job.when, Once)}
        refs = {
            each: JobRef(job, duplicate=True, cancelled=why.get(job))
            for each, job in earlier.items()
            if job not in why or each in keyed
        }
        if new := [job for job in jobs if job.id not in refs]:
            try:
                stored = yield from (all_or_none(submit_jobs(store, new, **how)) if refs else submit).queries()
            except Refused:  # the handler may catch this, and commit its own transaction
                unused = {keys[job.id]: _REFUSED for job in new if job.id in keys}
                yield from store.keep_receipts(receipts.run, unused, replace=True) if unused else ()
                raise
            answers = {job.id: ref for job, ref in zip(new, stored, strict=True)}
            if others := {
                keys[each]: ref.id for each, ref in answers.items() if each in keys and ref.id != kept[keys[each]]
            }:
                yield from store.keep_receipts(receipts.run, others, replace=True)
            refs |= answers
        return [refs[job.id] for job in jobs]

    return replace(submit, queries=queries, single=False)


def signal_once(store: Store, send: Transaction[Signalled], receipts: Receipts | None) -> Transaction[Signalled]:
    """Sends a signal, unless an earlier attempt has."""
    if receipts is None:
        return send

    def queries() -> Queries[Signalled]:
        ((own, key),) = (yield from receipts.keys(store, [*receipts.texts])).items()
        if (job := (yield from store.keep_receipts(receipts.run, {key: own}, replace=False))[key]) != own:
            return Signalled(job, duplicate=True)
        sent = yield from send.queries()
        yield from store.keep_receipts(receipts.run, {key: sent.job_id}, replace=True)
        return sent

    return replace(send, queries=queries, single=False)


@transaction(use_indexes=True)
def start_afresh(store: Store, run: RunKey, fence: int) -> Queries[None]:
    """Makes the receipts of a run so far void."""
    yield from store.keep_receipts(run, {SNOOZE: str(fence)}, replace=True)
