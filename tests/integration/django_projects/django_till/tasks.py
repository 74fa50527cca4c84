"""Tasks of `django.tasks`."""

from django_tasks import task
from rota import current_run
from rota.contrib.django import atomic

from django_till.models import Entry


@task
def echo(*args, **kwargs):
    return [args, kwargs]


@task
async def count():
    return await Entry.objects.acount()


class OutOfStockError(Exception):
    pass


@task(backend="patient", takes_context=True)
def succeeds_at(context, attempt):
    if context.attempt < attempt:
        raise OutOfStockError(context.attempt)
    return [context.task_result.id, len(context.task_result.errors)]


@task(backend="patient")
def returns(kind):
    return {"object": object(), "large": "x" * 2**20, "nan": float("nan")}[kind]


@task
def record(text):
    with atomic():
        Entry.objects.create(text=text)
        echo.enqueue(text)
    return text


@task
def broken():
    raise OSError


@task
def context():
    return [current_run().tenant, current_run().meta]
