"""The project's app of Celery."""

from celery import Celery, group, signals
from django.db import transaction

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


@signals.worker_process_init.connect
def started(**_):
    note.run("started")
