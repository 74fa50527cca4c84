"""`rota dev`: a scheduler, a worker and a live view in one process.

The console is served, too, if the extra `web` is installed.

Without ROTA_STORE, the jobs are in the SQLite file that the app names, or else in one in the folder `.rota`. Without ROTA_BROKER, the
messages are in the store on Postgres, and otherwise in this process. If the process is killed, the next start recovers its runs.
"""

import asyncio
import json
import os
import sys
import traceback
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
lazy import socket

from rota.cli.commands.run import run_scheduler, scheduler_beside
from rota.cli.commands.scheduler_worker import QUEUES
from rota.cli.commands.web import address_of, load_server, open_socket
from rota.cli.common import DEV_FILE, DEV_FOLDER, command, need_unix
from rota.cli.options import BROKER, argument, text
from rota.cli.render import output
from rota.sched.base import extras
from rota.sched.base.durations import count_text
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask
from rota.sched.node.settings import Settings
lazy from rota.cli import logs
lazy from rota.cli.app_files import reference_of, same_file
lazy from rota.cli.live_view import show_runs
lazy from rota.cli.local_broker_recovery import LOCAL, alone, recover
lazy from rota.cli.watch_code import next_change, watching
lazy from rota.sched.apps.app import App
lazy from rota.sched.apps.load_app import load_app
lazy from rota.sched.broker.choice import STORE as IN_STORE
lazy from rota.sched.client import default
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.node.lifecycle import end_at_once, stop_on_signals, until_all_end, until_first
lazy from rota.sched.store import open_store
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.concurrency import event_loop
lazy from rota.workers.hosted.reports import REPORTS
lazy from rota.workers.served_queues import queue_weights
lazy from rota.workers.service import Worker

AGAIN = "ROTA_DEV_AGAIN"
"""This variable is set for a process that restarts after a change of the code."""


@command(
    "rota dev billing.py",
    "rota dev billing:app --concurrency 4",
    options={
        "app": argument("APP", "The app: a file or MODULE:app. Default: ROTA_APP."),
        **QUEUES,
        "store": text("The store. Default: ROTA_STORE, the SQLite file of App(store=...), or one in .rota.", "URL"),
        "broker": text(
            "The broker. Default: ROTA_BROKER, or else the store on Postgres, and elsewhere one inside this process.",
            "URL",
        ),
        "namespace": BROKER["namespace"],
        "concurrency": text("Maximum number of concurrent runs. Default: 16, or Celery's own.", "N"),
        "log_level": text(
            "debug, info, warning or error. Default: ROTA_LOG_LEVEL, or info for your code and warning for Rota.",
            "LEVEL",
        ),
    },
)
def dev(app: str | None, queue: list[str] | None, **options: Any) -> None:
    """Try an app on this host, without servers.

    Runs a scheduler and a worker, and shows the runs as they end. Restarts when the code changes.
    """
    need_unix("`rota dev`", "; tests can use rota.testing.Sandbox")
    queues = tuple(queue or ()) or None
    options["drain_timeout"] = None if os.environ.get("ROTA_DRAIN_TIMEOUT") else 5
    found = Settings.from_env(os.environ, app=reference_of(app), queues=queues, **options).need("app")
    level = found.log_level if "log_level" in found.chosen(os.environ, options) else None
    prepare = partial(logs.configure_node, level or "warning", as_json=output.scripted.get(), of_app=level or "info")
    prepare()
    with watching() as changes:
        changed = _load_and_run(found, options, prepare, changes)
    if changed is not None:
        output.say(f"{changed} has changed: restarting")
        sys.stdout.flush()
        os.dup2(output.stdout().fileno(), 1)
        arguments = [sys.executable, *sys.orig_argv[1:]]
        os.execve(sys.executable, arguments, {**os.environ, AGAIN: "1"})  # noqa: S606 - the same command again


def _load_and_run(found: Settings, options: dict[str, Any], prepare: Callable[[], None], changes: int) -> str | None:
    """Runs the app until it is stopped, or until its code changes. Returns the changed file."""
    try:
        found = replace(found, app=same_file(found.app, load_app(found.app)))
        loaded = load_app(found.app)
        found = found.with_defaults(loaded.defaults, os.environ, options)
        queue_weights(loaded, found)  # after a restart, an error here also waits for a fix
    except UsageError as error:
        if not os.environ.get(AGAIN):
            raise
        traceback.print_exception(_in_app(error.__cause__ or error), chain=False)
        output.complain("waiting for a change to the code")
        return asyncio.run(next_change(changes))
    settings = replace(found, store=found.store or _store_of(loaded)).with_broker(LOCAL)
    try:
        if launch := next((each.launch for each in loaded.apps if each.launch), None):
            from rota.workers.hosted.host import SHARED_FILES, Start  # noqa: PLC0415

            with closing(open_store(settings.store)) as store:
                _migrate(store)
            results = output.stdout().fileno() if output.scripted.get() else None
            SHARED_FILES[:] = [changes] if results is None else [changes, results]
            main = partial(_run_in_bridge, changes, results)
            start = Start(settings, loaded.apps, found.chosen(os.environ, options), prepare, True, main)
            changed: str | None = launch(start)[1]
            return changed
        return event_loop.run(_run_here(settings, loaded, changes, prepare))
    except KeyboardInterrupt:  # the second one: do not wait for threads
        end_at_once(130)


def _store_of(app: App) -> str:
    """Returns the store for an app if none is set. Refuses the app's own database server, because it may be production."""
    url = app.store() if callable(app.store) else app.store
    if not url:
        return _own_store()
    if not url.startswith("sqlite"):
        raise UsageError(
            f"app {app.name} submits its jobs to {mask(url)}, and `rota dev` uses a server only if you name it: "
            "give this URL as --store or ROTA_STORE"
        )
    return url


def _own_store() -> str:
    """The URL of the SQLite file in `.rota`. Creates the folder, and keeps it out of version control."""
    folder = Path.cwd() / DEV_FOLDER
    folder.mkdir(exist_ok=True)
    with suppress(FileExistsError), (folder / ".gitignore").open("x") as file:
        file.write("*\n")
    return f"sqlite:///{folder / DEV_FILE}"


async def _run_here(settings: Settings, app: App, changes: int, prepare: Callable[[], None]) -> str | None:
    worker = Worker(settings, app, prepare)
    return await _run(changes, settings, app, worker, stop_on_signals(drain=settings.drain_timeout))


async def _run_in_bridge(changes: int, results: int | None, *nodes: Any) -> str | None:
    """Runs the scheduler and Rota's worker for a Celery app.

    Celery's worker takes over the main process, so these two run in a child process, the bridge.

    results: with --json, the descriptor of the command's stdout.
    """
    if results is not None:
        os.set_inheritable(results, False)
        output.scripted.set(True)
        output.results.set(os.fdopen(results, "w", buffering=1, encoding=sys.stdout.encoding, closefd=False))
    return await _run(changes, *nodes)


def _migrate(store: Store) -> None:
    store.migrate()
    if done := store.keep_users_tables():
        output.complain(done)


async def _run(changes: int, settings: Settings, app: App, worker: Worker, stop: asyncio.Event) -> str | None:
    """Runs the scheduler and the worker until `stop` is set, or until the code changes. Returns the changed file."""
    default.use_store(settings.store)
    store = open_store(settings.store)
    _migrate(store)
    with closing(store), alone(store):
        connection = store.async_connection("dev")
        if settings.broker.startswith(LOCAL):
            await recover(store, connection, settings.lease)
        await worker.announce(connection)  # so that a job can be submitted as soon as the next line is printed
        worker.schedules.on_change = output.say
        listener = _open_console(settings)
        output.say(*_introduction(settings, app, store, listener).split("\n"))
        client = AsyncClient(store, "rota dev")
        client.brief = True
        changed = asyncio.create_task(next_change(changes))
        scheduling = run_scheduler(scheduler_beside(worker, settings), worker, stop, int)
        console = [] if listener is None else [load_server().serve(settings, listener, stop)]
        try:
            view = until_first(stop.wait(), show_runs(client), asyncio.wait([changed]))
            await until_all_end(stop, scheduling, worker.run(stop), view, *console)
        finally:
            changed.cancel()
            await client.close()
            await connection.close()
    return changed.result() if changed.done() and not changed.cancelled() else None


def _open_console(settings: Settings) -> socket.socket | None:
    """Opens the address of the console, or any free port if it is in use. None if the console cannot be loaded."""
    if not extras.installed("web"):
        return None
    try:
        load_server()  # the packages of the extra need further ones
    except UsageError:
        return None
    try:
        return open_socket(settings.web)
    except UsageError:
        return open_socket("127.0.0.1:0")


def _introduction(settings: Settings, app: App, store: Store, listener: socket.socket | None) -> str:
    """Where the data and the console are, and the lines that connect other programs to them."""
    if os.environ.get(AGAIN):
        return f"{settings.app} runs again"
    console = (
        f"the console is at {address_of(listener)}"
        if listener
        else str(extras.missing("the console in the browser", "web"))
    )
    handler = next((each for each in app.handlers.values() if each.name not in REPORTS), None)
    example = "HANDLER" if handler is None else handler.name
    if handler is not None and (names := handler.schema.get("required")):
        example += f" --args '{{{', '.join(f'{json.dumps(name)}: ...' for name in names)}}}'"
    elsewhere = "are there, too" if settings.broker == IN_STORE else "go through ROTA_BROKER"
    messages = "stay in this process" if settings.broker.startswith(LOCAL) else elsewhere
    return f"""{settings.app} runs with {count_text(len(app.handlers), "handler")}. Ctrl+C stops it.
Jobs are in {store.masked_url}, and messages {messages}.

Submit a job from another terminal in this folder:

    rota submit {example}

From other folders, set ROTA_STORE={store.masked_url}
In Python, use Client.open("{store.masked_url}")

{console[0].upper()}{console[1:]}
"""


def _in_app(error: BaseException) -> BaseException:
    """Removes the frames above the app's own files from a traceback."""
    trace = error.__traceback__
    while trace is not None and not trace.tb_frame.f_code.co_filename.startswith(str(Path.cwd())):
        trace = trace.tb_next
    return error.with_traceback(trace)
