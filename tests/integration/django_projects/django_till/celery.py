"""The project's app of Celery."""

import asyncio

from celery import Celery, group, signals
from django.db import connection, transaction

app = Celery("till", backend="disabled")
app.conf.broker_transport = "rota.contrib.celery:Transport"


@app.task
def note(text):
    from django_till.models import Entry  # noqa: PLC0415 - Celery sets up Django after this module

    Entry.objects.create(text=text)


@app.task
def send(text, task=note):
    for fate in ("undone", "kept"):
        with transaction.atomic():
            task.delay(f"{text} {fate}")
            transaction.set_rollback(fate == "undone")


@app.task
def send_group(text):
    for fate in ("undone", "kept"):
        with transaction.atomic():
            first = note.s(f"{text} {fate}")
            first.freeze()
            group([note.s(f"{text} {fate}"), note.s(f"{text} {fate}")])()
            group([first, first])()  # the second finds its id taken
            transaction.set_rollback(fate == "undone")


def send_group_with_a_receiver():
    """The receiver rolls a transaction back, in which it has sent a task."""

    def audit(**_):
        signals.after_task_publish.disconnect(audit)
        with transaction.atomic():
            note.delay("undone")
            transaction.set_rollback(True)

    signals.after_task_publish.connect(audit)
    group([note.s("kept"), note.s("kept")])()


def send_without_the_orm():
    """Neither an event loop nor a broken connection lets the ORM work."""

    async def view():
        note.delay("kept")
        group([note.s("kept"), note.s("kept")])()

    asyncio.run(view())
    connection.ensure_connection()
    connection.connection.close()
    note.delay("kept")


@signals.worker_process_init.connect
def started(**_):
    note.run("started")
