"""`rota run`: a scheduler and a worker under one command.

This process is the scheduler, and the workers are its children. So a handler that blocks or crashes its worker does not stop the
scheduler. There are two exceptions, in which the scheduler shares the worker's event loop, as in `rota dev`. One is a broker inside
the process. The other is a Celery app, whose tasks run in Celery's own processes.
"""

import asyncio
import math
import os
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Any

import typer
from rota.cli.commands import scheduler_worker
from rota.cli.common import command, need_unix
from rota.cli.options import flag, several, text
from rota.cli.render import output
from rota.sched.base.errors import UsageError
lazy from rota.cli.app_files import reference_of
lazy from rota.cli.local_broker_recovery import LOCAL, alone, recover
lazy from rota.sched.apps.app import App
lazy from rota.sched.client import default
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.node.lifecycle import stop_on_signals, until, until_all_end
lazy from rota.sched.node.settings import Settings
lazy from rota.sched.scheduler.service import Scheduler, tune_collections
lazy from rota.sched.store import open_store
lazy from rota.workers.hosted.host import Start
lazy from rota.workers.processes.worker_processes import WorkerProcesses
lazy from rota.workers.served_queues import queue_weights
lazy from rota.workers.service import Worker, refuse_green_threads, run_worker


@command(
    "rota run billing:app --migrate",
    "rota run billing.py --concurrency 50 --processes 2",
    options={
        "app": several("APP...", "The apps to run, each as a file or MODULE:app. Default: ROTA_APP."),
        "migrate": flag("--migrate", "Create or update the store's schema first."),
        **scheduler_worker.WORKER,
        "store": text("The store. Default: ROTA_STORE, or that of App(store=...).", "URL"),
    },
)
def run(app: list[str] | None, queue: list[str] | None, **options: Any) -> None:
    """Run a scheduler and a worker.

    On Postgres, or with RabbitMQ, any number of these commands can run side by side. It runs until SIGTERM or SIGINT, then finishes
    its runs or hands them back, within --drain-timeout. It logs to stderr, with --json as JSON lines.
    """
    need_unix("`rota run`")
    reference = ",".join(str(reference_of(each)) for each in app) if app else None
    raise typer.Exit(run_app(app=reference, queues=tuple(queue or ()) or None, **options))


def run_app(*, migrate: bool, on_start: Callable[[], object] = int, **options: Any) -> int:
    """Does the work of `rota run`, and returns the exit code. Calls `on_start` once the worker and the schedules are in place."""
    settings = scheduler_worker.start_node("app", **options)
    app, chosen = scheduler_worker.load(settings), settings.chosen(os.environ, options)
    if "store" not in chosen:
        settings = replace(settings, store=default.store_of(app)).need("store")
    settings = settings.with_broker(LOCAL)
    if migrate:
        scheduler_worker.migrate(settings.store, sql=False)
    prepare = partial(scheduler_worker.prepare_process, settings.log_level, as_json=output.scripted.get())
    main = partial(_run_both, on_start=on_start)
    if launch := next((each.launch for each in app.apps if each.launch), None):
        return launch(Start(settings, app.apps, chosen, prepare, output.scripted.get(), main))[0]
    settings = settings.with_defaults(app.defaults, os.environ, options)
    if settings.broker == LOCAL:
        if settings.processes > 1 or settings.replaces_processes:
            raise UsageError(
                "--processes, --max-runs and --max-memory need messages that processes can share: "
                "use Postgres as the store, or RabbitMQ as ROTA_BROKER"
            )
        return run_worker(settings, app, prepare, main=main)
    queue_weights(app, settings)  # an error is reported once, and not by each process
    refuse_green_threads()
    tune_collections()
    workers = WorkerProcesses(settings, partial(scheduler_worker.work, prepare))

    async def supervise() -> None:
        await main(settings, app, workers, stop_on_signals(drain=settings.drain_timeout + 1))  # the workers end first

    asyncio.run(supervise())
    return workers.code


def scheduler_beside(worker: Worker | WorkerProcesses, settings: Settings) -> Scheduler:
    """Returns a scheduler whose metrics and health are at the worker's address."""
    scheduler = Scheduler(replace(settings, metrics=""))
    if worker.metrics is not None:
        worker.metrics.add_scheduler(scheduler.stats)
    return scheduler


async def run_scheduler(
    scheduler: Scheduler, worker: Worker | WorkerProcesses, stop: asyncio.Event, on_start: Callable[[], object]
) -> None:
    """Runs a scheduler once the worker beside it has stored its schedules, so that no outdated schedule fires."""
    await until(lambda: worker.started or stop.is_set(), math.inf, 0.02)
    if not stop.is_set():
        on_start()
        await scheduler.run(stop)


async def _run_both(
    settings: Settings, _: App, worker: Worker | WorkerProcesses, stop: asyncio.Event, on_start: Callable[[], object]
) -> None:
    """Runs a worker and a scheduler until `stop` is set, or until one of them ends."""
    scheduler = scheduler_beside(worker, settings)
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(AsyncClient(open_store(settings.store), "rota run"))
        await client.run(client.store.identity())  # fails at once if the store is not usable
        if settings.broker == LOCAL:
            stack.enter_context(alone(client.store))
            await recover(client.store, client, settings.lease)
        await until_all_end(stop, worker.run(stop), run_scheduler(scheduler, worker, stop, on_start))
