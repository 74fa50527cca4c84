"""Tells AMQP senders how their jobs have ended: in the answer to `job.get`, and in the notice that `notify` asks for.

A submit with `notify` stores a `Recipient` with its job. The transaction that ends the run makes that recipient due. A
scheduler then reads the run and publishes the notice. It deletes the recipient only after the broker's confirm, and
keeps that of a dead run for the end that follows a redrive or a discard.

The scheduler also checks each recipient after growing pauses. That repeats a notice which its queue has refused. It
also finds an end whose transaction could not see the recipient, because a repeated submit added it at the same time.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.broker.messages import Publish
from rota.sched.client.show import showing
from rota.sched.gateway import answers
from rota.sched.model.job import JobRef, NewJob
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.sched.store.views import Filter, Row
lazy from rota.sched.broker.protocol import Publisher
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.sched.store.values import Recipient

type Submit = Transaction[list[JobRef | Refused]]

BATCH = 100
"""The most notices that a scheduler publishes at a time. Their results can be large."""
GROWTH, LONGEST = 1.25, 3600.0
"""The factor by which the pause between two checks of a recipient grows, and the longest pause in seconds."""


def getting(store: Store, job_id: str, tick: str | None) -> Plan[dict[str, Any]]:
    """Returns the answer to `job.get`."""
    view = yield from showing(store, job_id, tick, steps=False)
    runs, job = [*view.runs, *view.dead, *view.history], view.job
    answer = {"ok": True, "job_id": job_id, "state": "paused" if job and job["paused"] else "scheduled"}
    if job and tick is None:
        answer |= {"version": job["version"], "next": job["scheduled_for"]}
    if tick is None and ((job and job["schedule"]) or len({run["scheduled_for"] for run in runs}) > 1):
        listed = [{name: each[name] for name in ("run", "state")} for each in map(answers.run_fields, runs[:BATCH])]
        return answer | {"runs": listed} | ({} if job else {"state": "ended"})
    answer |= answers.run_fields(runs[0]) if runs else {}
    if answer["state"] == "dead":  # for the `from_step` of a redrive
        steps = yield transaction(reads=True)(store.steps_of)(RunKey(job_id, runs[0]["scheduled_for"]))
        answer["steps"] = [step.step_name for step in steps][: answers.LISTED]
    return answer


def with_recipients(store: Store, submit: Submit, jobs: Sequence[tuple[NewJob, Recipient | None]]) -> Submit:
    """Returns a submit that also stores the recipients of its jobs."""

    def queries() -> Queries[list[JobRef | Refused]]:
        refs, kept = (yield from submit.queries()), []
        for (job, recipient), ref in zip(jobs, refs, strict=True):
            if recipient and isinstance(ref, JobRef):
                is_new = not ref.duplicate and job.on_conflict == "refuse"  # any other job may have ended already
                kept.append(recipient._replace(id=new_job_id(), job_id=ref.id, pause_s=LONGEST if is_new else 0.0))
        yield from store.keep_recipients(kept).queries()
        return refs

    return replace(submit, queries=queries, single=False) if any(recipient for _, recipient in jobs) else submit


async def publish_notices(store: Store, connection: AsyncStoreConnection, publisher: Publisher, node: int) -> None:
    """Publishes the notices that are due, if the store has chosen the scheduler with the id `node` to do so."""
    while publisher.up and (due := await connection.run(store.due_recipients(node, BATCH))):
        ends = await connection.run(_ends(store, sorted({each.job_id for each in due})))
        later = await asyncio.gather(*(_notify(publisher, each, ends) for each in due))
        kept = {each.id: each._replace(pause_s=min(1 + GROWTH * each.pause_s, LONGEST)) for each in later if each}
        await connection.run(store.keep_recipients([*kept.values()], [each.id for each in due if each.id not in kept]))


@transaction(use_indexes=True, reads=True)
def _ends(store: Store, ids: Sequence[str]) -> Queries[dict[str, Row | None]]:
    """The dead or ended run of each job that has one, or None if the store has forgotten the job."""
    found: dict[str, Row | None] = {}
    for rows in (store.rows("dead", Filter(jobs=ids, limit=1)), store.rows("history", Filter(jobs=ids, limit=1))):
        found |= {row["job_id"]: row for row in (yield from rows)}
    for job_id in ids:
        if job_id not in found and not (yield from store.is_there(job_id)):
            found[job_id] = next(iter((yield from store.rows("history", Filter(jobs=[job_id], limit=1)))), None)
    return found


async def _notify(publisher: Publisher, recipient: Recipient, ends: Mapping[str, Row | None]) -> Recipient | None:
    """Publishes a recipient's notice, if there is a new one. Returns the recipient if it has to be checked again."""
    if recipient.job_id not in ends:
        return recipient
    if (run := ends[recipient.job_id]) is None:
        body = answers.refused(NotFound(f"job {recipient.job_id} has ended, but its history is no longer kept"))
    elif (body := {"ok": True, **answers.run_fields(run)}).get("ended_at") in {None, recipient.notified}:
        return recipient
    body |= {"job_id": recipient.job_id, "key": recipient.sender_key}
    outcome = await publisher.send(answers.message("notice", recipient.reply_to, recipient.correlation_id, body))
    if outcome is Publish.CONFIRMED:
        return recipient._replace(notified=body["ended_at"]) if body.get("outcome") == "dead" else None
    gone = outcome is Publish.RETURNED and recipient.reply_to.startswith(
        answers.SERVER_NAMED
    )  # nobody can declare it again
    return None if gone or run is None else recipient
