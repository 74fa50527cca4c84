"""Starts Celery's own worker for `rota worker` and `rota dev`, with their settings."""

import logging
import multiprocessing
import os
import threading
import time
from typing import Any

from celery import platforms, signals
from rota.contrib.celery.adoption import queue_names
from rota.contrib.celery.intake import Launch
from rota.contrib.celery.routes import TRANSPORT
from rota.sched.apps.several_apps import queues_of
from rota.sched.base.weights import parse_queues
from rota.sched.client import default
from rota.sched.model.hosted_tasks import name_of
from rota.sched.node.lifecycle import LAST_ACTS, end_after, end_at_once
from rota.workers.concurrency.programs import kill, stop_programs
lazy from rota.sched.apps.app import App
lazy from rota.workers.hosted.host import Start

log = logging.getLogger("rota.celery")

HOOK_SECONDS = 1.0
"""The time for the receivers of `worker_shutdown`, if the worker has to exit while tasks run in its threads."""


def run_worker(celery: Any, own: App, start: Start) -> tuple[int, Any]:
    """Runs Celery's worker, and returns its exit code and the value of `start.main`.

    Each further Celery app gets its own worker in a forked process.
    """
    settings, others = start.settings, [each for each in start.apps if each is not own]
    forks = [
        multiprocessing.get_context("fork").Process(target=each.launch, args=[start._replace(apps=[each], main=None)])
        for each in others
        if each.launch
    ]
    for each in forks:
        each.start()
    os.environ["ROTA_STORE"] = settings.store  # for a pool that spawns its processes instead of forking
    default.use_store(settings.store)
    client = default.clients_of(None).blocking
    client.run(client.store.identity())  # fails at once if the store is not usable
    client.close()
    natives = [each for each in others if not each.launch]
    loads = bool(natives or start.main or own.worker_hooks[1:] or not all(h.hosted for h in own.handlers.values()))
    loads = loads or not all(each.of_host for each in own.schedules.values())
    queues = {h.queue for h in own.handlers.values() if not h.hosted}.union(*map(queues_of, natives))
    launch = celery.rota_launch = Launch(settings, () if settings.queues else queues, loads, start.prepare, start.main)
    stopping, workers = threading.Event(), list[Any]()
    signals.worker_init.connect(lambda sender, **_: workers.append(sender), weak=False)

    def drain(worker: Any) -> None:
        """Kills the tasks that still run shortly before the drain timeout. Celery itself would wait for them for ever.

        They have to end before the bridge, the child process that stores outcomes, hands their runs to other workers.
        """
        for each in forks:
            each.terminate()
        if launch.intake is not None:
            launch.intake.drain()
            left = settings.drain_timeout - min(3.0, settings.drain_timeout / 2) - 0.2
            time.sleep(max(0.0, left - HOOK_SECONDS))
            if launch.intake.feeder.runs_threads:
                _exit_with_threads(worker, [each.pid for each in forks])
            time.sleep(max(0.0, min(left, HOOK_SECONDS)))
            launch.intake.feeder.abandon()

    @signals.worker_shutting_down.connect  # type: ignore[untyped-decorator]
    def stop(**_: Any) -> None:
        if not stopping.is_set():
            stopping.set()
            end_after(settings.drain_timeout)
            threading.Thread(target=drain, args=workers, daemon=True).start()

    try:
        code = celery.start(_words(celery, own, start))
    finally:
        for each in forks:
            each.terminate()
            each.join()
    if launch.error is not None:
        raise launch.error
    return 0 if stopping.is_set() else code or 0, launch.value


def _exit_with_threads(worker: Any, others: list[int | None]) -> None:
    """Ends this process, with the programs of its tasks. The bridge then counts their runs as lost."""
    log.warning("exiting, because only that stops the tasks in this worker's threads")
    (hooks := threading.Thread(target=signals.worker_shutdown.send, args=[worker], daemon=True)).start()
    hooks.join(HOOK_SECONDS)
    LAST_ACTS.append(lambda _: kill(stop_programs(os.getpid(), spare=others)))
    end_at_once(0)


def _words(celery: Any, own: App, start: Start) -> list[str]:
    """Configures the Celery app, and returns the command line of its worker.

    Options that the user has not given are omitted, so that the app's own settings apply.
    """
    settings, conf = start.settings, celery.conf
    celery.set_current()
    celery.set_default()
    conf.broker_transport, platforms.C_FORCE_ROOT = TRANSPORT, True
    logging.getLogger("rota").setLevel(settings.log_level.upper())
    words = ["worker", "--without-gossip"]
    if start.keeps_logging:
        signals.setup_logging.connect(lambda **_: None, weak=False)
        words.insert(0, "--quiet")
    if "log_level" in start.chosen:
        words += ["--loglevel", settings.log_level]
    if "concurrency" in start.chosen or settings.processes > 1:
        each = settings.concurrency if "concurrency" in start.chosen else conf.worker_concurrency
        words += ["--concurrency", str(settings.processes * (each if isinstance(each, int) else os.cpu_count() or 2))]
    pool = conf.worker_pool if isinstance(conf.worker_pool, str) else conf.worker_pool.__module__
    # It is too late for the monkey patches of these pools, which must precede the project's imports.
    if "gevent" in pool or "eventlet" in pool:
        words += ["--pool", pool := "threads"]
    if settings.replaces_processes and ("thread" in pool or "solo" in pool):
        log.warning("the pool %s does not recycle processes, so --max-runs and --max-memory do not apply to it", pool)
    words += ["--max-tasks-per-child", str(settings.max_runs)] if settings.max_runs else []
    words += ["--max-memory-per-child", str(settings.max_memory // 1024)] if settings.max_memory else []
    known = {name_of(name): name for name in queue_names(celery)}
    if settings.queues:
        conf.task_create_missing_queues = True
        words += ["--queues", ",".join(known.get(queue, queue) for queue in parse_queues(settings.queues))]
    elif routed := sorted({h.queue for h in own.handlers.values() if h.hosted} - own.queues):
        log.warning(
            "as in Celery, this worker does not consume the queues %s unless you name them with --queue",
            ", ".join(routed),
        )
    return words
