"""Resumes a stored run with new code, up to its last stored call, and without any effect (`rota check`).

The attempt has a fence that no run has, so the store would reject all of its requests.
"""

import asyncio
import copy
import json
import time
from collections.abc import Mapping
from contextvars import copy_context
from functools import cached_property
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import Refused
from rota.sched.base.ids import RunKey
from rota.sched.broker.work import WorkItem
from rota.sched.model.attempts import Begun
from rota.sched.store.sql.connection import READS
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import summary_of
from rota.workers.commits.connection_pools import Pools
from rota.workers.execution.call_handler import StartVariables
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease
lazy from rota.sched.handlers.handler import Handler
lazy from rota.sched.store.transaction import Transaction
lazy from sqlalchemy.ext.asyncio import AsyncEngine

SECONDS = 120.0
"""The longest time for one resume."""
_NO_FENCE = -1
_JSON = "policy", "checkpoint"


class ReadingPools(Pools):
    """Connections on which the requests of a run and its `ctx.transaction()` can only read."""

    def run[T](self, txn: Transaction[T]) -> T:
        return super().run(_reading(txn))

    async def arun[T](self, txn: Transaction[T]) -> T:
        return await super().arun(_reading(txn))

    @cached_property
    def engine(self) -> sa.Engine:
        _only_read(engine := super().engine)
        return engine

    @cached_property
    def async_engine(self) -> AsyncEngine:
        _only_read((engine := super().async_engine).sync_engine)
        return engine


def _reading[T](txn: Transaction[T]) -> Transaction[T]:
    if not txn.reads:
        raise Refused("the handler would change the store outside its steps")
    return txn


def _only_read(engine: sa.Engine) -> None:
    @sa.event.listens_for(engine, "checkout")
    def restrict(connection: Any, record: Any, _proxy: object) -> None:
        cursor = connection.cursor()
        if engine.dialect.name == "sqlite":
            record.info[READS] = True
            cursor.execute("pragma query_only = on")
        else:  # for one transaction, because a pooler shares the session with others
            cursor.execute("set transaction read only")
        cursor.close()


async def why_it_stops(pools: Pools, handler: Handler[..., Any], key: RunKey, row: Mapping[str, Any]) -> str | None:
    """Says why the run or job of a list's row would not meet its stored calls. None if it does."""
    attempt, loop = _attempt(handler, key, row), asyncio.get_running_loop()
    start = StartVariables(copy_context(), lambda _, code: asyncio.run_coroutine_threadsafe(code, loop).result())
    attempt.execution.variables = variables = start.copy()

    def invoke() -> Any:
        return RunContext(attempt, pools, EndlessLease()).invoke()  # type: ignore[arg-type]

    async def resume() -> BaseException | None:
        try:
            await (invoke() if attempt.in_loop else asyncio.to_thread(invoke))
        except BaseException as error:  # noqa: BLE001 - a handler may raise anything
            return error
        return None

    done, _ = await asyncio.wait([task := loop.create_task(resume(), context=variables)], timeout=SECONDS)
    if not done:
        attempt.execution.phase = "given_up"
        task.cancel()
        return f"the handler has not come to its last stored call within {duration_text(SECONDS)}"
    error = attempt.handler_ended(task.result())
    if error is None:
        return None
    return str(error) if attempt.halt else f"the handler raises {summary_of(error)} before its last stored call"


def _attempt(handler: Handler[..., Any], key: RunKey, row: Mapping[str, Any]) -> Attempt:
    policy, checkpoint = (None if row.get(name) is None else json.dumps(row[name]) for name in _JSON)
    number, args = max(1, row.get("attempt", 0) + (row.get("state") != "running")), json.dumps(row["args"])
    run = Begun(key, _NO_FENCE, handler.name, args, row["tenant"], number, 0, 0, 0.0, 0.0, policy, checkpoint)
    run = run._replace(catchup=row.get("catchup", False), missed=row.get("missed", 0), has_steps=True)
    bare = copy.copy(handler)
    bare.hooks = []
    delivered = DeliveredRun(None, WorkItem(*key, 0), key, row["queue"], 0.0)
    return Attempt(delivered, run, bare, time.monotonic(), is_trial=True)
