"""Stores the schedules that a worker's apps declare, also while several versions of an app run side by side.

No worker can tell whether its code is the newer one. So each reports a hash of each schedule with its heartbeats. A worker
adds a missing schedule at once. It changes a schedule only when no live worker declares the stored version, and removes one
only when no live worker declares it at all. The version that remains after a deploy or a rollback therefore wins.

A worker compares an app's schedules with the store only when a worker of that app has come or gone. A change by hand lasts
until then.

The same holds for calendars, except that none is removed, and that the workers of all apps count.
"""

import hashlib
import logging
import math
import time
from collections.abc import Callable, Collection, Sequence

from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.client.apply import declared_job
from rota.sched.model.declared_schedules import CALENDAR, DECLARES, UNSTORED, Applied, memories
from rota.sched.node.lifecycle import tolerant
from rota.sched.store.common.apply import apply_calendars, apply_schedules
from rota.sched.store.transaction import Queries, Transaction, transaction
lazy from rota.sched.apps.app import App
lazy from rota.sched.node.stats import Stats
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.sched.store.views import Row

log = logging.getLogger("rota.schedules")

LASTING_SECONDS = 600.0
"""The status reports a disagreement between workers after this long. A shorter one is an ordinary deploy."""
OVERLAP_SECONDS = 60.0
"""Each search for workers that have gone overlaps the previous one by this much, because their ends may commit late."""


class ScheduleKeeper:
    """Keeps the schedules of all apps of a worker. `of_host` selects the stored ones that a hosted framework owns."""

    def __init__(
        self,
        store: Store,
        connection: AsyncStoreConnection,
        apps: Sequence[App],
        stats: Stats,
        of_host: Callable[[Row], bool] = lambda _: False,
    ) -> None:
        self._apps, self._stats = [_AppSchedules(store, connection, app, of_host) for app in apps], stats
        self.declares = {each.name: each.hashes for each in self._apps}
        """The hash of each calendar and schedule, by app and name. The store must have these before the worker's first check."""
        self.on_change: Callable[[str], None] = log.info
        """Receives a line for each schedule that this worker has changed."""
        stats.set(DECLARES, self.declares)

    async def check(self, node: int) -> None:
        for each in self._apps:
            await tolerant(log, "cannot store the schedules", each.check(node, self.on_change))
        self._stats.set(UNSTORED, next(filter(None, (each.problem for each in self._apps)), None))


class _AppSchedules:
    """The schedules of one app, and what the worker knows about that app's other workers."""

    def __init__(
        self, store: Store, connection: AsyncStoreConnection, app: App, of_host: Callable[[Row], bool]
    ) -> None:
        self._store, self._connection, self._app, self.name = store, connection, app, app.name
        self._of_host = of_host
        self._calendars = {CALENDAR + name: each for name, each in app.calendars.items()}
        self.hashes = {name: each.stamp for name, each in self._calendars.items()}
        self.hashes |= {name: self._hash(name) for name, each in app.schedules.items() if not each.of_host}
        self._workers: set[tuple[int, bool]] = set()
        self._checked_at = math.inf
        self._errors: dict[str | None, str] = {}
        """Why a schedule could not be stored, by its name. None stands for the removal of undeclared schedules."""
        self._disputed: list[str] = []
        self._disputed_since = 0.0

    def _hash(self, name: str) -> str:
        try:
            return _short(declared_job(self._app, name).request)
        except UsageError:  # as without the key for a secret. The first check reports it
            return ""

    @property
    def problem(self) -> str | None:
        """The cause that the status shows."""
        if self._disputed and not self._errors and time.monotonic() - self._disputed_since >= LASTING_SECONDS:
            return f"the workers of app {self.name} disagree about {', '.join(self._disputed[:5])}"
        return next(iter(self._errors.values()), None)

    async def check(self, node: int, on_change: Callable[[str], None]) -> None:
        """Stores the schedules if a worker has come or gone. Otherwise tries only those again that have failed."""
        now = time.monotonic()
        seconds = max(0.0, now - self._checked_at) + OVERLAP_SECONDS
        search = transaction(reads=True, single=True, again=True)(self._store.declaring_workers)
        workers = {*await self._connection.run(search(self.name, seconds))}
        names = [*self.hashes, None] if workers - self._workers else [*self._errors]
        if names:
            await self._store_each(node, names, on_change)
        self._workers, self._checked_at = workers, now

    async def _store_each(self, node: int, names: Sequence[str | None], on_change: Callable[[str], None]) -> None:
        """Stores schedules in one transaction. If that fails, stores them one by one, so that none blocks another."""
        try:
            changes = await self._connection.run(
                Transaction("apply", lambda: self._apply(node, names), use_indexes=False)
            )
        except Unreachable:
            raise
        except Exception as error:  # noqa: BLE001 - the app's jobs still have to run
            if len(names) == 1:
                self._failed(names[0], error)
                return
            for name in names:
                await self._store_each(node, [name], on_change)
            return
        self._errors = {name: error for name, error in self._errors.items() if name not in names}
        for each in changes:
            on_change(f"{self._label(each.name)}: {each.what}")
        removed = ", ".join(each.name for each in changes if each.what == "removed")
        if removed and self.hashes.keys() <= self._calendars.keys():
            log.warning(
                "app %s declares no schedule, so this worker has removed %s. If you did not mean that, check that the app "
                "imports the modules with its schedules",
                self.name,
                removed,
            )

    def _label(self, name: str) -> str:
        return name if name in self._calendars else f"schedule {name}"

    def _failed(self, name: str | None, error: Exception) -> None:
        what = "remove the former schedules" if name is None else f"store {self._label(name)}"
        text = f"app {self.name} cannot {what}: {error}"
        if self._errors.get(name) != text:
            log.error("%s", text)
        self._errors[name] = text

    def _apply(self, node: int, names: Collection[str | None]) -> Queries[list[Applied]]:
        store, own = self._store, self.hashes
        yield from store.lock_declarations()  # first, so that a worker which has stored a schedule is among the live ones
        if (node, True) not in (yield from store.declaring_workers(self.name, 0.0)):
            return []  # this worker was declared dead, and another version may have taken over
        reports = [figures.get(DECLARES, {}) for figures in (yield from store.figures().queries())]
        others = [each[self.name] for each in reports if each.get(self.name, own) != own]
        disputed = {name for each in others for name, _ in each.items() ^ own.items()}
        versions = {
            (name, each[name]) for apps in reports for each in apps.values() for name in self._calendars if name in each
        }
        self._note_dispute(sorted(disputed | {name for name, stamp in versions if stamp != own[name]}))
        kept = disputed - own.keys() | self._app.schedules.keys() - (own.keys() & names)
        for name, text in (yield from store.declarations(sorted(disputed & own.keys()))).items():
            memory = memories(text).get(self.name)
            stored = _short(memory.request) if memory else None
            if stored and stored != own[name] and any(each.get(name) == stored for each in others):
                kept.add(name)

        def keeps(row: Row) -> bool:
            return row["name"] in kept or (row["name"] not in own and self._of_host(row))

        calendars = [each for name, each in self._calendars.items() if name in names]
        done = yield from apply_calendars(store, calendars, versions)
        jobs = [declared_job(self._app, name) for name in names if name is not None and name not in self._calendars]
        return done + (
            yield from apply_schedules(store, self.name, jobs, f"worker {node}", prune=None in names, keeps=keeps)
        )

    def _note_dispute(self, names: list[str]) -> None:
        if names and not self._disputed:
            self._disputed_since = time.monotonic()
            log.info(
                "other workers of app %s declare other versions of these schedules: %s", self.name, ", ".join(names)
            )
        self._disputed = names


def _short(request: str) -> str:
    return hashlib.sha256(request.encode()).hexdigest()[:12]
