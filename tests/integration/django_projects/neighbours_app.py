"""Django handlers of every kind that set what belongs to a customer, and return what they find before and afterwards."""

import asyncio
import json
import logging
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import copy_context
from pathlib import Path

import sentry_sdk
from asgiref.sync import sync_to_async
from django.db import connection
from django.utils import translation
from django_tasks import task
from rota import App, Retry, current_run
from sentry_sdk.integrations.logging import LoggingIntegration


class ToFile(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with Path(os.environ["EVENTS"]).open("a") as file:
                file.write(json.dumps(event, default=str) + "\n")


LOGS = LoggingIntegration(level=logging.INFO)
sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=ToFile, integrations=[LOGS], auto_enabling_integrations=False)
app = App("neighbours")
LANGUAGES = ("de", "fr", "pl", "ja")
ONCE = Retry(attempts=1)
CONNECTIONS = "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'django'"


def sql(text, *values):
    with connection.cursor() as cursor:
        cursor.execute(text, values)
        return cursor.fetchone()[0]


def state():
    user = sentry_sdk.get_isolation_scope().apply_to_event({}, {}).get("user", {}).get("id")
    setting = sql("select nullif(current_setting('app.tenant', true), '')")
    return [setting, getattr(connection, "tenant", None), translation.get_language(), user]


def enter():
    before, tenant = state(), current_run().tenant
    connection.tenant = sql("select set_config('app.tenant', %s, false)", tenant)
    translation.activate(LANGUAGES[int(tenant[1:]) % 4])
    sentry_sdk.set_user({"id": tenant})
    logging.getLogger("shop").warning("billing %s", tenant)
    return before


def leave(before, fails):
    if fails:
        raise ValueError(current_run().tenant)
    return [before, state(), sql(CONNECTIONS)]


@app.handler(retry=ONCE)
def in_thread(fails: bool = False) -> list:  # noqa: FBT001, FBT002
    before = enter()
    time.sleep(0.01)
    return leave(before, fails)


@app.handler(retry=ONCE)
async def in_task(fails: bool = False) -> list:  # noqa: FBT001, FBT002
    before = await sync_to_async(enter)()
    await asyncio.sleep(0.01)
    return await sync_to_async(leave)(before, fails)


@app.handler(retry=ONCE, isolate="process")
def in_process(fails: bool = False) -> list:  # noqa: FBT001, FBT002
    return in_thread(fails)


@task
def as_task(*, fails=False):
    return in_thread(fails)


@app.handler(retry=ONCE)
async def in_helper(fails: bool = False) -> list:  # noqa: FBT001, FBT002
    return await asyncio.to_thread(in_thread, fails)


@app.handler(retry=ONCE)
def in_own_thread(fails: bool = False) -> list:  # noqa: FBT001, FBT002
    def as_django_advises():
        with closing(connection):
            return in_thread(fails)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(copy_context().run, as_django_advises).result()
