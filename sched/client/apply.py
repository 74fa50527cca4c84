"""Brings the stored schedules in line with those that an app declares in its code (`app.schedule`).

Each declared schedule is stored with the name of its app. So this never changes schedules of other apps, or those that people have
submitted. Several deploys can do this at the same time: a submit with the same name and definition stores one job, and each update
names the version that it is meant for.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from rota.sched.base import storable
from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import Conflict, UsageError
from rota.sched.client import plans
from rota.sched.model import request as requests
from rota.sched.model.edits import Cancel, Definition, Update, differences
from rota.sched.model.policy import NO_POLICY, NUMBERS, OWN, Policy
from rota.sched.store.views import Filter
from rota.sched.timing.schedule import Schedule

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.sched.client.plans import Plan
    from rota.sched.handlers.app import App
    from rota.sched.model.job import NewJob
    from rota.sched.store.protocol import Store
    from rota.sched.store.views import Page, Row


class Applied(NamedTuple):
    """A difference between the code and the store, and what is done about it.

    what: `added`, `changed`, `removed`, or `left` if it is no longer in the code but nothing may be removed.
    before, after: the fields that differ, with their old and new values.
    """

    name: str
    what: Literal["added", "changed", "removed", "left"]
    before: Mapping[str, Any]
    after: Mapping[str, Any]


def applying(store: Store, app: App, by: str, *, prune: bool, dry_run: bool) -> Plan[list[Applied]]:
    """Stores the schedules of an app, and changes those that differ. Returns what it has done, or would do with `dry_run`.

    Raises Conflict if a name belongs to another schedule. Then nothing has changed.
    """
    from rota.sched.handlers.app import App  # noqa: PLC0415 - most clients need no handlers

    if not isinstance(app, App):
        raise UsageError(f"app is {quoted(app)}: give a rota.App")
    check_flags(prune=prune, dry_run=dry_run)
    wanted = {name: _job(app, name) for name in app.schedules}
    page: Page = yield store.find("schedule", Filter(limit=None))
    stored = {row["name"]: row for row in page.rows if row["name"]}
    for name in wanted.keys() & stored.keys():
        if _owner(stored[name]) != app.name:
            whose = f"app {_owner(stored[name])}" if _owner(stored[name]) else "a submit"
            raise Conflict(
                f"schedule {name!r} comes from {whose}: give yours another name, or cancel the other one first"
            )
    mine = {name: row for name, row in stored.items() if _owner(row) == app.name}
    done = []
    for name, job in wanted.items():
        step = _difference(name, mine.get(name), job)
        if step is not None:
            done.append(step)
            if not dry_run:
                yield from _store(store, by, mine.get(name), job)
    for name in sorted(mine.keys() - wanted.keys()):
        done.append(Applied(name, "removed" if prune else "left", {}, {}))
        if prune and not dry_run:
            yield from plans.single(
                store.change(mine[name]["id"], Cancel(by, f"no longer in the code of app {app.name}"))
            )
    return done


def _job(app: App, name: str) -> NewJob:
    declared = app.schedules[name]
    options: Any = {**declared.options, "name": name, "app": app.name}
    return requests.new_job(declared.call, declared.when, **options)


def _owner(row: Row) -> str | None:
    """The app that has declared a stored schedule."""
    return row["policy"].get("app") if isinstance(row["policy"], dict) else None


def _difference(name: str, row: Row | None, job: NewJob) -> Applied | None:
    """The difference between a declared schedule and the stored one. None if there is none."""
    new = Definition(job.handler, job.queue, job.tenant, job.args, job.when, job.policy)
    if row is None:
        return Applied(name, "added", {}, {"handler": job.handler, **new.to_json()})
    old = _definition(row)
    if old == replace(new, args=requests.args_text(storable.loads(new.args))):  # no store keeps the sign of -0.0
        return None
    before, after = differences(old, new)
    for field in ("handler", "tenant"):
        if getattr(old, field) != getattr(new, field):
            before[field], after[field] = getattr(old, field), getattr(new, field)
    return Applied(name, "changed", before, after)


def _definition(row: Row) -> Definition:
    """The definition of a stored schedule. Someone may have edited its row, and then it differs from the code."""
    try:
        when, policy = Schedule.from_json(row["schedule"]), Policy.from_json(row["policy"])
    except (UsageError, TypeError):
        when, policy = None, NO_POLICY
    args = json.loads(requests.args_text(row["args"]))
    return Definition(row["handler"], row["queue"], row["tenant"], requests.args_text(args), when, policy)


def _store(store: Store, by: str, row: Row | None, job: NewJob) -> Plan[None]:
    """Adds or changes a schedule. Another handler or tenant needs another job."""
    reason = f"declared by app {job.policy.app}"
    if row is not None and (row["handler"], row["tenant"]) == (job.handler, job.tenant):
        own = job.policy
        retry = own.retry and {name: own.retry.get(name) for name in NUMBERS}  # None removes a number
        parts = {"queue": job.queue, **{name: getattr(own, name) for name in OWN}, "retry": retry}
        change = Update(by, reason, when=job.when, args=json.loads(job.args), parts=parts, version=row["version"])
        yield from plans.surely(lambda _: store.change(row["id"], change))
        return
    if row is not None:
        yield from plans.single(store.change(row["id"], Cancel(by, reason)))
    yield from plans.submitting(store, [job])
