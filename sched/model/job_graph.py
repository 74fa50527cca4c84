"""Validates the `needs` of a submit before any I/O, and builds the waiter and its members (`needs.py`). Pure."""

import hashlib
import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from operator import is_
from typing import Any

from rota.sched.base.arguments import check_flags
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_target
from rota.sched.model.job import Call, JobRef, NewJob, Options
from rota.sched.model.needs import check_size, listed
from rota.sched.model.secret_requests import stamped, unstamped
from rota.sched.model.submission import Submission
from rota.sched.timing.schedule import Once, Schedule, When

_NOW = Once()

Known = dict[Submission, tuple[tuple[object, ...], "NewJob"]]
"""The job that was built for each submission, with the submission's call, time and options at that moment."""


@dataclass
class JobGraph:
    """Builds a job with its members.

    A `Submission` becomes one job, however many jobs need it. A plain call becomes a new job each time.

    new_job: builds a job without members.
    request_of: returns the hash of a job's request, without its members.
    known: the submissions that were already built for this graph. The builder adds to it. A submission that has changed
        since it was built becomes a new job.
    """

    new_job: Callable[..., NewJob]
    request_of: Callable[[NewJob], str]
    known: Known = field(default_factory=dict)
    made: dict[Submission, None] = field(default_factory=dict)
    hashes: dict[str, str] = field(default_factory=dict)
    size: int = 0

    def waiter(self, call: Call, when: When, options: Options, depth: int = 0) -> NewJob:
        own: Any = dict(options)
        needs, regardless = own.pop("needs", None), own.pop("regardless", None)
        check_flags(regardless=False if regardless is None else regardless)
        job = self.new_job(call, when, **own)
        if needs is None:
            if regardless:
                raise UsageError("regardless=True is for jobs that wait for others: give needs, or leave it out")
            return job
        if not isinstance(when, Once):
            raise UsageError(
                "needs is for jobs that run once: let the schedule's handler submit the job with its needs"
            )
        if job.signal or job.max_delay:
            raise UsageError("a job with needs can have neither a signal nor a max_delay: leave one of them out")
        items = listed(needs)
        self.size += len(items)
        check_size(self.size, depth)
        members = tuple(self._members(items, depth, {"tenant": job.tenant} if "tenant" in own else {}))
        if not members:
            return job
        job = job._replace(needs=members, policy=replace(job.policy, needs="end" if regardless else "success"))
        return job._replace(request=self.with_members(job.request, job)) if job.request else job

    def with_members(self, request: str, job: NewJob) -> str:
        """Returns the whole request hash of a job, from its hash without members."""
        if not job.needs:
            return request
        digest = _digest([unstamped(request), job.policy.needs, *map(self._hash, job.needs)])
        return stamped(digest, (each.args for each in job.family))

    def _members(self, items: Sequence[object], depth: int, defaults: Options) -> Iterator[NewJob | str]:
        for n, item in enumerate(items):
            try:
                yield self._member(item, depth, defaults)
            except UsageError as error:
                raise UsageError(str(error) if depth > 2 else f"needs, item {n}: {error}") from None

    def _member(self, item: Any, depth: int, defaults: Options) -> NewJob | str:
        if isinstance(item, JobRef | str):
            check_target(text := item if isinstance(item, str) else item.id)
            return text
        if isinstance(item, Submission):
            job = self.job_of(item, depth + 1, defaults)
        else:
            call, when = item if isinstance(item, tuple) and len(item) == 2 else (item, _NOW)
            job = self.new_job(call, when, **defaults)
        check_once(job)
        if job.signal:
            raise UsageError(
                "a scheduler or worker cannot have a signal: submit it first, and give its reference in needs"
            )
        return job

    def job_of(self, item: Submission, depth: int = 0, defaults: Options | None = None) -> NewJob:
        """Returns the job of a submission, and builds it on first use. Its own options override `defaults`."""
        parts = (item.call, item.when, item.options)
        if item in self.known and all(map(is_, parts, self.known[item][0], strict=False)):
            return self.known[item][1]
        if item in self.made:
            raise UsageError(f"the submission of {item.call.handler} needs itself, so it could never start")
        self.made[item] = None
        self.known[item] = parts, self.waiter(item.call, item.when, {**(defaults or {}), **item.options}, depth)
        return self.known[item][1]

    def _hash(self, member: NewJob | str) -> str:
        """Returns the text that represents a member in the request hash of its waiter."""
        if isinstance(member, str):
            return member
        if member.id not in self.hashes:
            own = unstamped(self.request_of(member))
            self.hashes[member.id] = _digest([own, member.key, *map(self._hash, member.needs)])
        return self.hashes[member.id]


def check_once(member: NewJob) -> None:
    """Raises UsageError for a member that is a schedule."""
    if isinstance(member.when, Schedule):
        raise UsageError(f"{member.handler} has a schedule, but a job can wait only for jobs that run once")


def _digest(parts: list[str | None]) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()
