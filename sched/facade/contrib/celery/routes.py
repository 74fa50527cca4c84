"""Looks up the queues of a Celery app."""

from __future__ import annotations

from typing import Any

from rota.contrib.celery import sending

TRANSPORT = "rota.contrib.celery:Transport"


def routes_of(celery: Any) -> Any:
    """Returns a copy of the app's `amqp`, for looking up routes without side effects.

    The original would cache the current settings, and add each queue that a route names.
    """
    amqp = type(celery.amqp)(celery)
    if "queues" in vars(celery.amqp):
        amqp.queues.update(celery.amqp.queues)
    return amqp


def is_broadcast(queue: Any) -> bool:
    return getattr(queue.exchange, "type", None) == "fanout"


def has_tasks(name: str) -> bool:
    """Whether the messages of a queue are jobs.

    That is true of the app's queues, except broadcasts, and of a worker's direct queue.
    """
    queue = dict.get(sending.sending_app().amqp.queues, name)
    return name.endswith(".dq2") if queue is None else not is_broadcast(queue)
