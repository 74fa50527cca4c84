"""Implements `Client.apply`: makes the stored schedules match those that an app declares with `app.schedule`.

Each declared schedule is stored with the name of its app. So an apply never changes the schedules of other apps, or
those that people have submitted. `sched/store/common/apply.py` has the rules. A dry run is the same transaction, rolled
back.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import Refused, UsageError
from rota.sched.client import plans
from rota.sched.model import request as requests
from rota.sched.model.declared_schedules import Applied as Applied  # noqa: PLC0414 - programs import it from here
from rota.sched.store.common.apply import apply_calendars, apply_schedules
from rota.sched.store.transaction import Queries, Transaction
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.store.common.recompute_cursors import sweep
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.timing.calendars import Calendar


@runtime_checkable
class AnyApp(Protocol):
    """The part of `rota.App` that an apply reads."""

    name: str
    apply_error: str

    @property
    def schedules(self) -> Mapping[str, Any]: ...
    @property
    def calendars(self) -> Mapping[str, Any]: ...
    @property
    def apps(self) -> Sequence[AnyApp]: ...
    def load(self) -> object: ...


def applying(store: Store, app: AnyApp, by: str, *, prune: bool | None, dry_run: bool) -> Plan[list[Applied]]:
    """Stores the calendars and schedules of an app, and changes those that differ. Returns what it has done, or would do with `dry_run`.

    Raises Conflict if a name belongs to another schedule, and Refused if `prune` is None and an app has lost all its
    schedules. After an error, nothing has changed.
    """
    if not isinstance(app, AnyApp):
        raise UsageError(f"app is {quoted(app)}: give a rota.App")
    check_flags(prune=False if prune is None else prune, dry_run=dry_run)
    app.load()
    for error in filter(None, (own.apply_error for own in app.apps)):
        raise UsageError(error)
    tried: list[Applied] = []

    def queries() -> Queries[list[Applied]]:
        done = yield from apply_calendars(store, declared_calendars(app))
        for own in app.apps:
            jobs = [declared_job(own, name) for name in own.schedules]
            found = yield from apply_schedules(store, own.name, jobs, by, prune=prune is not False)
            removed = [each.name for each in found if each.what == "removed"]
            if removed and not prune and all(each.built_in for each in own.schedules.values()):
                raise Refused(
                    f"app {own.name} declares no schedule, but the store has {', '.join(removed)}: check that the app "
                    "imports the modules with its schedules, or remove them all with `rota apply --prune` or prune=True"
                )
            done += found
        # A retry that changes nothing means that an earlier try committed and its response was lost. Return that try's
        # changes.
        if not tried or done:
            tried[:] = done
        return list(tried)

    txn = Transaction("apply", queries, use_indexes=False, dry=dry_run)
    done = yield from plans.retry_in_doubt(lambda _: txn, "apply again, which changes only what still differs")
    if not dry_run and (calendars := declared_calendars(app)):
        yield from sweep(store, [each.name for each in calendars])
    return done


def declared_calendars(app: AnyApp) -> list[Calendar]:
    return [*dict.fromkeys(calendar for own in app.apps for calendar in own.calendars.values())]


def declared_job(app: AnyApp, name: str) -> NewJob:
    """Builds the job for one of an app's schedules, with a new id."""
    declared = app.schedules[name]
    options: Any = {**declared.options, "name": name, "app": app.name}
    return requests.new_job(declared.call, declared.when, **options)
