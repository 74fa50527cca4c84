"""`rota check` says whether the stored jobs and runs would survive a deploy."""

import sys
from contextlib import closing, redirect_stdout
lazy import asyncio

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import STORE, argument
from rota.sched.base.durations import count_text
lazy from rota.cli.render import output
lazy from rota.sched.apps.load_app import load_app
lazy from rota.sched.base.weights import parse_queues
lazy from rota.sched.client import default
lazy from rota.workers.check_deploy import DeployCheck
lazy from rota.workers.concurrency import event_loop
lazy from rota.workers.concurrency.run_threads import Threads


@command(
    "rota check billing:app",
    options={"app": argument("MODULE:app", "The app, with the new code. Default: ROTA_APP."), **STORE},
)
def check(store: str | None, app: str | None) -> None:
    """Say whether a deploy of an app would stop stored jobs or runs, and exit with 1 if so.

    Run it with the new code and the live store. It finds the jobs whose handler, arguments or key for secrets the code lacks, and
    resumes each run that has stored calls, up to the last of them. It changes nothing in the store, and calls no step and no hook.
    But the code outside the steps runs, as at any resume.
    """
    settings = common.settings("store", "app", store=store, app=app)
    with common.client(store) as client, redirect_stdout(sys.stderr):
        loaded = load_app(settings.app)
        default.use_store(settings.store)
        trial, bar = DeployCheck(client, loaded, parse_queues(settings.queues)), output.Progress("jobs and runs")
        with closing(bar), asyncio.Runner(loop_factory=event_loop.new_loop) as runner:
            runner.get_loop().set_default_executor(Threads())
            found = event_loop.run_in(runner, trial.run(lambda done: bar.advance(done, None)))
    for each in found:
        title = f"{each.handler}: {count_text(each.count, 'job')} would stop, such as {each.examples[0]}"
        output.report(vars(each), title, f"    {each.reason}")
    verdict = f"{sum(each.count for each in found)} would stop" if found else "the deploy is safe"
    output.say(f"checked {count_text(trial.jobs, 'job')}, {trial.resumed} of them with stored calls: {verdict}")
    if found:
        raise typer.Exit(1)
