"""Executes an attempt in the pool of Celery's worker: in a process, a thread or a greenlet."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from importlib import import_module
from typing import Any, NamedTuple

from rota.contrib.celery import adoption, prints
from rota.contrib.celery.task_handler import TRACED, Traced
from rota.workers.hosted import host, pool_logs
lazy from rota.sched.model.attempts import End
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.hosted.messages import Order


@dataclass(eq=False)
class Ticket:
    """Carries an attempt into the pool.

    A pool thread shares this object, and so sees a cancel. A pool process gets a copy.
    """

    order: Order
    celery: Any = None
    log_size: int = 0
    slot: int | None = None

    @cached_property
    def attempt(self) -> Attempt:
        # Do not use Celery's current app, which a task may change.
        celery = self.celery or import_module("celery._state").default_app
        return host.attempt_of(self.order, adoption.handler_of(celery, self.order.run.handler))

    def __reduce__(self) -> tuple[Any, ...]:
        return Ticket, (self.order, None, self.log_size, self.slot)


class Returned(NamedTuple):
    end: End | None
    outcome: Any


def in_pool(ticket: Ticket, function: Callable[..., Any] | None = None, *args: Any) -> Returned:
    """Executes an attempt inside the pool.

    `function` is the function with which Celery runs a task in its pool. It is None for Rota's own handlers, which run
    no task, but report to Celery an outcome that it has missed, such as a lost worker (`ends.py`).
    """
    traced = function and Traced(function, args)
    if ticket.celery is None:  # pickling has dropped the app, so this is a pool process
        pool_logs.begin(ticket.attempt, ticket.slot, ticket.log_size)
    prints.join_parts()
    with TRACED.set(traced):
        end = None if ticket.attempt.lost else host.execute(ticket.attempt)
    if traced and traced.escaped:
        raise traced.escaped
    return Returned(end, traced and traced.outcome)
