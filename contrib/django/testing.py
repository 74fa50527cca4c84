"""A sandbox for the tests of a Django project.

class Orders(TestCase):
    def test_an_order_is_shipped(self):
        sandbox = self.enterContext(Sandbox())
        self.client.post("/orders/")
        sandbox.run_due()
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import ExitStack
from contextvars import Context as Variables
from contextvars import copy_context
from datetime import datetime
from functools import partial
from typing import Any
from unittest import mock

from asgiref.sync import AsyncToSync, SyncToAsync, async_to_sync
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from rota import testing
from rota.contrib.django import borrowed, config, project
from rota.contrib.django.clients import InOrmThread
from rota.contrib.django.handler_transaction import execute, open_transaction
from rota.sched.base.errors import UsageError
from rota.sched.base.replacements import replace
from rota.sched.handlers.context import CURRENT
from rota.sched.model.edits import Cancel, Update
from rota.sched.store.sql import undo_log
from rota.sched.store.transaction import Queries, Transaction
from rota.sched.store.user_writes import Write, WriteFailed
lazy from rota.sched.apps.app import App
lazy from rota.testing import Ran

__all__ = ["Sandbox"]


class Sandbox(testing.Sandbox):
    """A `rota.testing.Sandbox` whose handlers use Django's test database, and whose jobs follow Django's rollbacks.

    Args:
        app: the app whose jobs to run. Default: that of ROTA["APP"], with the handlers and tasks of all installed apps.
        start: the time at the beginning. Default: now.
        limits: False switches off the limits of the handlers.
        eager: True runs each job as soon as its submit has committed. In a TestCase, the end of the outermost `atomic`
            block counts as the commit.
    """

    def __init__(
        self, app: App | None = None, start: datetime | None = None, *, limits: bool = True, eager: bool = False
    ) -> None:
        if app is None:
            app = project.load()
        else:
            project.add_tasks(app)
        self._database = connections[config.store_alias() or DEFAULT_DB_ALIAS]
        self._uncommitted: list[list[str]] = []
        """For each store request made during Django's open transaction, the statements that undo the request."""
        self._savepoints: dict[str, int] = {}
        """The length of `_uncommitted` at each savepoint.

        A savepoint from before the sandbox was opened has no entry.
        """
        self._patches = ExitStack()
        self._due = False
        """Whether an eager sandbox has jobs that wait for the end of Django's transaction."""
        super().__init__(app, start, limits=limits, eager=eager)
        self._own_client.run(undo_log.install())
        if eager:
            self.async_client._connection = InOrmThread(self.client._connection)  # noqa: SLF001 - the sandbox's own clients
            self._patches.callback(replace("django.db.transaction:Atomic.__exit__", self._leave_block))
        for owner, name, wrapper in (
            (self._store, "submit", self._record),
            (self._store, "change", self._change),
            (self._store, "add_signal", self._statements),
            (self._store, "keep_receipts", self._statements),
            (self._database, "savepoint", self._save),
            (self._store, "execute_writes", self._write),
            (self._database, "savepoint_rollback", self._roll_back),
            (self._database, "rollback", self._roll_back),
            (self._database, "commit", self._commit),
        ):
            self._patches.enter_context(mock.patch.object(owner, name, partial(wrapper, getattr(owner, name))))

    def close(self) -> None:
        """Exits the app's `around_worker` hooks, and deletes the store."""
        self._patches.close()
        super().close()

    def run_due(self) -> list[Ran]:
        """Runs all jobs that are due now, including the due jobs that those submit. Returns the attempts."""
        if borrowed.in_event_loop():
            raise UsageError(
                "handlers cannot use Django's database in the event loop of an async test: await sync_to_async(sandbox.run_due)()"
            )
        return super().run_due()

    def _committed(self) -> None:
        self._due = borrowed.in_transaction(connections[self._database.alias])
        if not self._due:
            super()._committed()

    def _leave_block(self, leave: Callable[..., None], *args: Any) -> None:
        leave(*args)
        if self._due and connections[self._database.alias] is self._database:
            self._committed()

    # Rollbacks.

    def _record(self, request: Callable[..., Transaction[Any]], *args: Any, **options: Any) -> Transaction[Any]:
        txn = request(*args, **options)
        if connections[self._database.alias] is not self._database or not borrowed.in_transaction(self._database):
            return txn
        self._uncommitted.append(log := list[str]())
        return undo_log.recorded(txn, log)

    def _change(self, request: Callable[..., Transaction[Any]], target: str, change: object) -> Transaction[Any]:
        """Records an update or a cancel, so that a rollback undoes it.

        As in production, other changes do not join Django's transaction.
        """
        return self._record(request, target, change) if isinstance(change, Update | Cancel) else request(target, change)

    def _statements(self, queries: Callable[..., Queries[Any]], *args: Any, **options: Any) -> Queries[Any]:
        return self._record(Transaction, "recorded", partial(queries, *args, **options), use_indexes=False).queries()

    def _save(self, save: Callable[[], str]) -> str:
        self._savepoints[name := save()] = len(self._uncommitted)
        return name

    def _roll_back(self, roll_back: Callable[..., None], *savepoint: str) -> None:
        roll_back(*savepoint)
        kept = self._savepoints.get(savepoint[0], 0) if savepoint else 0
        undone = [each for log in self._uncommitted[kept:] for each in log]
        del self._uncommitted[kept:]
        if undone:
            ctx = CURRENT.get()
            block = ctx and open_transaction(ctx)
            # The handler's transaction may already be ending. Its `run` would then refuse, but `drive` does not.
            (block.drive if block else self._own_client.run)(undo_log.undo(undone))

    def _commit(self, commit: Callable[[], None]) -> None:
        commit()
        self._uncommitted.clear()

    # Handlers.

    def _write(self, _: object, _connection: object, writes: Sequence[Write]) -> None:
        """Executes the statements of `ctx.write` in Django's database, which has their tables."""
        try:
            with transaction.atomic(self._database.alias):
                execute(self._database, writes)
        except Exception as error:
            raise WriteFailed(None) from error

    def _await(self, coroutine: Coroutine[Any, Any, Any], variables: Variables | None = None) -> Any:
        """Runs a coroutine so that the ORM's async methods execute in the test's thread.

        Only that thread's connection sees the data of a TestCase.
        """
        run = super()._await
        if borrowed.in_event_loop():
            return run(coroutine, variables)
        own = copy_context() if variables is None else variables

        async def beside_the_test() -> Any:
            served = AsyncToSync.executors.current

            async def handler() -> Any:
                AsyncToSync.executors.current = served
                try:
                    return await coroutine
                finally:
                    AsyncToSync.executors.current = None

            return await asyncio.to_thread(_outcome, run, handler(), own)

        # Restore asgiref's state afterwards, or it would send later coroutines to the sandbox's idle loop.
        with mock.patch.dict(vars(SyncToAsync.threadlocal)):
            value, error = copy_context().run(async_to_sync(beside_the_test, force_new_loop=True))
        if error is not None:
            raise error
        return value


def _outcome(function: Callable[..., Any], *args: Any) -> tuple[Any, BaseException | None]:
    """Returns a function's value or its error.

    A handler's SystemExit or CancelledError must not reach the event loop of `async_to_sync`.
    """
    try:
        return function(*args), None
    except BaseException as error:  # noqa: BLE001 - the caller raises it
        return None, error
