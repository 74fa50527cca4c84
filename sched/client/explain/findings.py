"""Defines `Finding`, a reason that is not yet formatted, and the findings that apply to both jobs and runs. Pure."""

from collections.abc import Iterator
from typing import Any, NamedTuple

from rota.sched.base.stalls import STALLS
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Row

TROUBLE = ("foreign_vhost", *STALLS, "broker", "lease", "stalled")
"""The conditions in `StatusView.degraded` that can delay any job that is due."""


class Fact(NamedTuple):
    """One statement or one remedy: its kind, which is a key of `FACTS` or `REMEDIES` in `reasons.py`, and its data."""

    kind: str
    data: dict[str, Any]


Facts = tuple[Fact, ...]


class Finding(NamedTuple):
    """A reason why a job has not run. `code` is one of `reasons.CODES`."""

    code: str
    facts: Facts
    remedy: Fact | None = None

    @property
    def action(self) -> str | None:
        return self.remedy.kind if self.remedy else None

    @property
    def offers_redrive(self) -> bool:
        return self.action in {"redrive", "redrive_from", "redrive_members"}

    def plus(self, facts: Facts) -> Finding:
        return self._replace(facts=self.facts + facts)

    def after(self, facts: Facts) -> Finding:
        return self._replace(facts=facts + self.facts)


def say(kind: str, **data: Any) -> Facts:
    """One fact, to which `+` adds others."""
    return (Fact(kind, data),)


def do(kind: str, **data: Any) -> Fact:
    """A remedy."""
    return Fact(kind, data)


def queue_paused(queue: Row) -> Finding:
    return Finding("paused", say("queue_paused", row=queue), do("resume_queue", queue=queue["name"]))


def no_scheduler(due: Facts) -> Finding:
    return Finding("no_scheduler", due + say("no_scheduler"), do("scheduler"))


def missing_nodes(due: Facts, queue: str, status: StatusView) -> Iterator[Finding]:
    """Reports a missing scheduler or worker that a due job or run needs. `due` says since when it is due."""
    if "no_scheduler" in status.degraded:
        yield no_scheduler(due)
    if unserved(queue, status):
        yield Finding("no_worker", say("no_worker", queue=queue), do("worker", queue=queue))


def unserved(queue: str, status: StatusView) -> bool:
    """Whether a queue has no worker."""
    return "no_worker" in status.degraded or queue_of(queue, status).get("consumers") == 0


def trouble(status: StatusView) -> Iterator[Finding]:
    for code in TROUBLE:
        if code in status.degraded:
            meaning, advice = status.problem(code)
            yield Finding(code, say("trouble", meaning=meaning, advice=advice), do("doctor"))


def is_sleep(entry: object) -> bool:
    """Whether an entry in a run's `errors` only records that `ctx.sleep` or `ctx.wait_for` has suspended the run."""
    return isinstance(entry, dict) and entry.get("type") == "Sleep" and bool(entry.get("interruption"))


def run_id(run: Row) -> str:
    return f"{run['job_id']}@{run['scheduled_for']}"


def job_name(job: Row) -> str:
    """Returns a job's name for a command, or its id if it has no name, the name looks like an option, or tenants may share it."""
    return str(job["name"]) if job["name"] and not (job["name"].startswith("-") or job.get("tenant")) else job["id"]


def queue_of(name: str, status: StatusView) -> Row:
    return next((each for each in status.queues if each["name"] == name), {"name": name, "paused_by": None})
