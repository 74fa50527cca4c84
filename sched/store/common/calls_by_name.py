"""Encrypts the secrets of jobs that were submitted as `Call(NAME, ARGS)`, by the schemas that workers have announced."""

import json
import re
from collections.abc import Mapping, Sequence

lazy from rota.sched.handlers.secret_places import sealed
lazy from rota.sched.model.hosted_tasks import ENVELOPES
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.names import HandlerRow
lazy from rota.sched.model.policy import OWN, Policy
lazy from rota.sched.model.request import args_text, graph, request_of
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Steps

_TEXT = re.compile(r'"[,\]}]')
"""Matches the end of a text that is a value in JSON, and not a key."""
_OF_DJANGO = {"args", "kwargs", "task"}
"""The arguments of each task of `django.tasks`."""


def unchecked(jobs: Sequence[NewJob]) -> list[NewJob]:
    """The jobs and members that may have a secret as plain text.

    `handler.call` has encrypted the secrets of a job that has a result type, and the gateway has checked a job with a
    submitter. Hosted tasks have no secret arguments.
    """
    everyone = (each for job in jobs for each in (job.family if job.needs else (job,)))
    by_name = (job for job in everyone if job.returns is None and job.submitter is None)
    return [job for job in by_name if _TEXT.search(job.args) and not _is_task(job)]


def _is_task(job: NewJob) -> bool:
    names = json.loads(job.args).keys()
    return bool(names == _OF_DJANGO or names & ENVELOPES.keys())


def with_seals(store: Store, jobs: Sequence[NewJob], by_name: Sequence[NewJob]) -> Steps[Sequence[NewJob]]:
    """Returns `jobs`, in which those `by_name` have their secrets encrypted. Raises SealError if that needs a key."""
    names = sorted({job.handler for job in by_name})
    known = dict((yield from store.handlers(names).steps()) if names else {})
    if rivals := [f"{app}.{row.name}" for row in known.values() for app in row.rivals]:
        known |= yield from store.handlers(rivals).steps()
    args = {}
    for job in by_name:
        if row := _handler_of(job, known):
            given = json.loads(job.args)
            if (new := sealed(row.schema, given)) != given:
                args[job.id] = args_text(new)
    return _with_args(jobs, args) if args else jobs


def _handler_of(job: NewJob, known: Mapping[str, HandlerRow]) -> HandlerRow | None:
    """If several apps have the handler's name, the job's queue decides."""
    if (first := known.get(job.handler)) is None:
        return None
    rows = [first, *filter(None, (known.get(f"{app}.{first.name}") for app in first.rivals))]
    return max(rows, key=lambda row: (row.queue == job.queue, job.queue in row.queues))


def _with_args(jobs: Sequence[NewJob], args: Mapping[str, str]) -> list[NewJob]:
    """Replaces arguments by the ids of their jobs. It renews the request hashes, which would let a reader test guesses."""
    done, hashes = dict[str, NewJob](), graph({})

    def renewed(job: NewJob) -> NewJob:
        if job.id not in done:
            needs = tuple(each if isinstance(each, str) else renewed(each) for each in job.needs)
            new = job._replace(args=args.get(job.id, job.args), needs=needs)
            if new.request and new != job:
                own = Policy(**{name: getattr(job.policy, name) for name in (*OWN, "implied", "app")})
                new = new._replace(request=hashes.with_members(request_of(new, own), new))
            done[job.id] = new
        return done[job.id]

    return [*map(renewed, jobs)]
