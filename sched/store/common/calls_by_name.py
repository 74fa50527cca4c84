"""Completes jobs that were submitted as `Call(NAME, ARGS)` from what workers have announced.

They get the options that their handlers give to jobs, and their secrets are encrypted.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

lazy from rota.sched.handlers.secret_places import sealed
lazy from rota.sched.model.hosted_tasks import ENVELOPES
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.names import HandlerRow
lazy from rota.sched.model.request import args_text, graph, request_of
lazy from rota.sched.model.retry_and_policy import OWN, Policy
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

_TEXT = re.compile(r'"[,\]}]')
"""Matches the end of a text that is a value in JSON, and not a key."""
_OF_DJANGO = {"args", "kwargs", "task"}
"""The arguments of each task of `django.tasks`."""


class Placed(Protocol):
    """A new or stored job."""

    @property
    def handler(self) -> str: ...

    @property
    def queue(self) -> str: ...


def unchecked(jobs: Sequence[NewJob]) -> list[NewJob]:
    """The jobs and members that may lack their handler's options, or have a secret as plain text.

    `handler.call` has made a job that has a result type, and the gateway has completed a job with a submitter. Hosted
    tasks bring their own options, and have no secret arguments.
    """
    everyone = (each for job in jobs for each in (job.family if job.needs else (job,)))
    by_name = (job for job in everyone if job.returns is None and job.submitter is None)
    return [job for job in by_name if not (_TEXT.search(job.args) and _is_task(job))]


def _is_task(job: NewJob) -> bool:
    names = json.loads(job.args).keys()
    return bool(names == _OF_DJANGO or names & ENVELOPES.keys())


def completed(store: Store, jobs: Sequence[NewJob], by_name: Sequence[NewJob]) -> Queries[Sequence[NewJob]]:
    """Returns `jobs`, in which those `by_name` are complete. Raises SealError if a secret needs a key."""
    known = yield from announced(store, (job.handler for job in by_name))
    args, policies = {}, {}
    for job in by_name:
        row = handler_of(job, known)
        if (own := job.policy.with_defaults(row.options if row else {})) is not job.policy:
            policies[job.id] = own
        if row and _TEXT.search(job.args):
            given = json.loads(job.args)
            if (new := sealed(row.schema, given)) != given:
                args[job.id] = args_text(new)
    return _changed(jobs, args, policies) if args or policies else jobs


def announced(store: Store, handlers: Iterable[str]) -> Queries[dict[str, HandlerRow]]:
    """Reads the announcements of handlers for `handler_of`."""
    names = sorted({*handlers})
    known = dict((yield from store.handlers(names).queries()) if names else {})
    if rivals := [f"{app}.{row.name}" for row in known.values() for app in row.rivals]:
        known |= yield from store.handlers(rivals).queries()
    return known


def handler_of(job: Placed, known: Mapping[str, HandlerRow]) -> HandlerRow | None:
    """If several apps have the handler's name, the job's queue decides."""
    if (first := known.get(job.handler)) is None:
        return None
    rows = [first, *filter(None, (known.get(f"{app}.{first.name}") for app in first.rivals))]
    return max(rows, key=lambda row: (row.queue == job.queue, job.queue in row.queues))


def _changed(jobs: Sequence[NewJob], args: Mapping[str, str], policies: Mapping[str, Policy]) -> list[NewJob]:
    """Replaces arguments and policies by the ids of their jobs.

    With new arguments it renews the request hashes, which would let a reader test guesses.
    """
    done, hashes, resealed = dict[str, NewJob](), graph({}), {*args}

    def renewed(job: NewJob) -> NewJob:
        if job.id not in done:
            needs = tuple(each if isinstance(each, str) else renewed(each) for each in job.needs)
            new = job._replace(args=args.get(job.id, job.args), policy=policies.get(job.id, job.policy), needs=needs)
            if any(not isinstance(each, str) and each.id in resealed for each in needs):
                resealed.add(job.id)
            if new.request and job.id in resealed:
                own = Policy(**{name: getattr(job.policy, name) for name in (*OWN, "implied", "app")})
                new = new._replace(request=hashes.with_members(request_of(new, own), new))
            done[job.id] = new
        return done[job.id]

    return [*map(renewed, jobs)]
