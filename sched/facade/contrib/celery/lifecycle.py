"""Sends the signals of Celery's worker, in Rota's worker and in the processes of its tasks."""

from __future__ import annotations

import logging
import multiprocessing
import os
from asyncio import _get_running_loop, _set_running_loop
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from celery import signals
from celery._state import _set_task_join_will_block
from celery.app.trace import setup_worker_optimizations
from celery.utils.nodenames import default_nodename
from rota.workers.running.isolated import PROCESS_NAME

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

THREADS = ("threads", "solo", "gevent", "eventlet")
"""The pools of Celery that run tasks in the worker's own process."""


@dataclass(eq=False)
class Worker:
    """Stands for Celery's worker as the sender of its signals."""

    app: Any
    hostname: str
    pool_cls: str
    concurrency: int | None

    @classmethod
    def of(cls, celery: Any) -> Worker:
        pool = "prefork" if uses_processes(celery) else "threads"
        return cls(celery, default_nodename(None), pool, celery.conf.worker_concurrency)


def uses_processes(celery: Any) -> bool:
    pool = celery.conf.worker_pool
    return not any(name.removesuffix("s") in (pool if isinstance(pool, str) else pool.__module__) for name in THREADS)


def around_worker(celery: Any, started: Callable[[], None]) -> Iterator[None]:
    """A process for tasks is no fork, so it gets the signals of the worker's start, too.

    started: is called in the worker itself.
    """
    worker = Worker.of(celery)
    hostname = worker.hostname
    for_tasks = multiprocessing.current_process().name == PROCESS_NAME
    if (successes := logging.getLogger("celery.app.trace")).level == logging.NOTSET:
        successes.setLevel(logging.WARNING)  # as in a worker of Celery without --loglevel
    with _outside_loop():
        signals.celeryd_init.send(sender=hostname, instance=worker, conf=celery.conf, options={})
        celery.loader.init_worker()
        signals.worker_init.send(sender=worker)
        signals.celeryd_after_setup.send(sender=hostname, instance=worker, conf=celery.conf)
        setup_worker_optimizations(celery, hostname)
        if for_tasks:
            _set_task_join_will_block(True)
            celery.loader.init_worker_process()
            signals.worker_process_init.send(sender=None)
        else:
            if celery.conf.worker_pool == "solo":
                signals.worker_process_init.send(sender=None)
            started()
            signals.worker_ready.send(sender=worker)
    yield
    with _outside_loop():
        if for_tasks:
            signals.worker_process_shutdown.send(sender=None, pid=os.getpid(), exitcode=0)
        else:
            signals.worker_shutting_down.send(sender=hostname, sig="SIGTERM", how="Warm", exitcode=0)
            signals.worker_shutdown.send(sender=worker)


@contextmanager
def _outside_loop() -> Iterator[None]:
    """Hides the event loop, which stands still meanwhile. Receivers use Django's ORM and `asyncio.run`, and prepare this very thread."""
    loop = _get_running_loop()
    _set_running_loop(None)
    try:
        yield
    finally:
        _set_running_loop(loop)
