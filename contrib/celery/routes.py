"""Looks up the Celery app that sends a message, and its queues."""

from typing import Any

from celery._state import _get_active_apps, get_current_app

TRANSPORT = "rota.contrib.celery:Transport"


def sending_app() -> Any:
    """Returns the Celery app that uses this transport.

    In a thread that did not create the app, Celery's current app is an unconfigured default, so this searches all apps.
    """
    if (current := get_current_app()).conf.broker_transport:
        return current
    return next((app for app in list(_get_active_apps()) if "rota." in str(app.conf.broker_transport)), current)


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
    queue = dict.get(sending_app().amqp.queues, name)
    return name.endswith(".dq2") if queue is None else not is_broadcast(queue)
