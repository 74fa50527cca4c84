"""`rota scheduler` and `rota worker` run a node, `rota migrate` prepares the store, `rota config` prints settings."""

import asyncio
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Any

import typer
from rota.cli import common
from rota.cli.common import command, need_unix
from rota.cli.options import BROKER, STORE, flag, repeated, several, text
from rota.cli.render import output
from rota.sched.base import user_warnings
from rota.sched.base.errors import NotMigrated, UsageError
lazy from rota.cli import logs
lazy from rota.sched.apps.app import App
lazy from rota.sched.apps.load_app import load_app
lazy from rota.sched.broker import open_broker, parked
lazy from rota.sched.node.lifecycle import enable_own_loggers, hide_environment
lazy from rota.sched.node.settings import Settings
lazy from rota.sched.scheduler.service import run_scheduler
lazy from rota.sched.store import open_store
lazy from rota.sched.store.common import migration_progress
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.hosted.host import Start
lazy from rota.workers.processes.worker_processes import ParentPipe, run_children
lazy from rota.workers.served_queues import queue_weights
lazy from rota.workers.service import refuse_green_threads, run_worker

NODE = {
    **STORE,
    **BROKER,
    "lease": text("Time without a heartbeat after which a scheduler or worker counts as dead. Default: 15s.", "D"),
    "beat": text("Time between two heartbeats. Default: 5s.", "D"),
    "ack_timeout": text("The consumer_timeout of your RabbitMQ. Default: 30m.", "D"),
    "drain_timeout": text("Time limit for finishing work after SIGTERM. Default: 30s.", "D"),
    "log_level": text("debug, info, warning or error. Default: info.", "LEVEL"),
}
QUEUES = {
    "queue": repeated(
        "Serve only this queue. Repeatable. A weight, as in urgent:8, is its share of a busy worker. Default: the app's queues. For Celery, those that its own worker would consume.",
        "QUEUE",
    )
}
WORKER = {
    **QUEUES,
    **NODE,
    "concurrency": text("Maximum number of concurrent runs in each process. Default: 16, or Celery's own.", "N"),
    "processes": text("The number of processes. For Celery, it multiplies the concurrency. Default: 1.", "N"),
    "max_runs": text("Replace a process after this many runs. Default: never.", "N"),
    "max_memory": text("Replace a process that uses more memory, such as 500MB. Default: never.", "SIZE"),
    "prefetch": text(
        "Number of messages to prefetch per queue. By default, it adapts to the rate at which runs start.", "N"
    ),
}


@command("rota config", "rota config --json", options={**STORE, **BROKER})
def config(**options: Any) -> None:
    """Print the effective settings, without passwords."""
    value = common.settings(**options).with_broker().to_json()
    output.report(value)
    cells = ((name, f"ROTA_{name.upper()}", each if each != [] else None) for name, each in value.items())
    output.table(["SETTING", "VARIABLE", "VALUE"], cells, "nothing")


@command(
    "rota migrate",
    "rota migrate --sql > schema.sql",
    options={**STORE, "sql": flag("--sql", "Change nothing, and print the SQL that sets up an empty database.")},
)
def migrate(store: str | None, *, sql: bool) -> None:
    """Create or update the store's schema.

    You can safely run this command again, and on several hosts at once.
    """
    opened = open_store(common.settings("store", store=store).store)
    if sql:
        statements = opened.migration_sql()
        output.report({"sql": statements}, statements, write=sys.stdout.write)
    else:
        with _moving_old_commands(opened, store), migration_progress.outlet.set(output.complain):
            version, url = opened.migrate(), opened.masked_url
        output.report({"store": url, "version": version}, f"{url} is at version {version}")
        if done := opened.keep_users_tables():
            output.complain(done)
        for warning in opened.side_effects():
            output.complain(f"warning: {warning.text}: {warning.remedy}")


@contextmanager
def _moving_old_commands(store: Store, url: str | None) -> Iterator[None]:
    """Surrounds a migration. A store with schema 0007 has its AMQP commands in another queue, so it also needs the broker."""
    schema = None
    try:
        with closing(store.connection("migrate")) as connection:
            connection.run(store.identity())
    except NotMigrated as error:
        schema = error.schema
    settings = common.settings(store=url) if schema == "0007" else None
    if settings is not None and not settings.broker:
        raise UsageError(
            "no broker: a store with schema 0007 may have commands in RabbitMQ, so set ROTA_BROKER to its URL"
        )
    yield
    if settings is not None:
        asyncio.run(_move_old_commands(settings))


async def _move_old_commands(settings: Settings) -> None:
    publisher = open_broker(settings.broker, settings.namespace, store=settings.store).publisher("rota migrate")
    await publisher.start(10)
    try:
        await parked.move_old_commands(publisher)
    finally:
        await publisher.close()


@command(
    "rota scheduler",
    "rota scheduler --drain-timeout 10s",
    options={
        **NODE,
        "batch": text("Claim at most this many jobs at once. Default: 500.", "N"),
        "confirm_window": text("Stop claiming while this many runs await a confirm. Default: 2000.", "N"),
        "reconcile_after": text(
            "Check for a lost message if a run has not started after this time. Default: 120s.", "D"
        ),
        "history_keep": text(
            "Time to keep ended runs after the end of their day (UTC). Default: the stored value, at first 14d.", "D"
        ),
    },
)
def scheduler(**options: Any) -> None:
    """Run a scheduler.

    It runs until SIGTERM or SIGINT, then finishes its work. It logs to stderr, with --json as JSON lines.
    """
    need_unix("`rota scheduler`")
    settings = start_node("store", "broker", **options)
    raise typer.Exit(run_scheduler(settings))


@command(
    "rota worker billing:app",
    "rota worker billing:app --queue mail --concurrency 50 --processes 2",
    "rota worker billing:app --queue urgent:8 --queue bulk:1",
    "rota worker billing:app mailer:app",
    "rota worker billing:app --max-memory 500MB",
    options={"app": several("MODULE:app...", "The apps to run. Default: ROTA_APP."), **WORKER},
)
def worker(app: list[str] | None, queue: list[str] | None, **options: Any) -> None:
    """Run a worker for one app or several.

    It runs until SIGTERM or SIGINT, then finishes its runs or hands them back, within --drain-timeout. It logs to stderr, with
    --json as JSON lines.
    """
    need_unix("`rota worker`")
    queues = tuple(queue or ()) or None
    settings = start_node("store", "broker", "app", app=",".join(app) if app else None, queues=queues, **options)
    prepare = partial(prepare_process, settings.log_level, as_json=output.scripted.get())
    loaded = load(settings)
    if launch := next((each.launch for each in loaded.apps if each.launch), None):
        chosen = settings.chosen(os.environ, options)
        raise typer.Exit(launch(Start(settings, loaded.apps, chosen, prepare, output.scripted.get()))[0])
    settings = settings.with_defaults(loaded.defaults, os.environ, options)
    if settings.processes > 1 or settings.replaces_processes:
        queue_weights(loaded, settings)  # an error is reported once, and not by each process
        refuse_green_threads()
        raise typer.Exit(run_children(settings, partial(work, prepare)))
    raise typer.Exit(run_worker(settings, loaded, prepare))


def work(prepare: Callable[[], None], settings: Settings, parent: ParentPipe) -> int:
    """Runs one of the child processes of `rota worker`, as with --processes.

    `prepare` is called first, in this process and in each process that it starts for `isolate="process"`.
    """
    prepare()
    return run_worker(settings, load(settings), prepare, parent)


def start_node(*needed: str, **options: Any) -> Settings:
    """Reads the settings of a node and prepares its process. Warnings about the settings wait until logging is set up."""
    warnings: list[str] = []
    user_warnings.outlet.set(warnings.append)
    settings = common.settings(*needed, **options)
    prepare_process(settings.log_level, as_json=output.scripted.get())
    for warning in warnings:
        user_warnings.log_once(warning)
    return settings


def prepare_process(log_level: str, *, as_json: bool) -> None:
    """Prepares a process of a node: hides its environment from other processes, and sets up logging."""
    hide_environment()
    logs.configure_node(log_level, as_json=as_json)
    user_warnings.outlet.set(user_warnings.log_once)


def load(settings: Settings) -> App:
    app = load_app(settings.app)
    enable_own_loggers()
    return app
