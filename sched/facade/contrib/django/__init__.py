"""Rota in a Django project: jobs as part of Django's transactions, and `manage.py rota`.

    INSTALLED_APPS = [..., "rota.contrib.django"]
    ROTA = {
        "STORE": "postgresql://rota:secret@127.0.0.1/shop",
        "BROKER": "amqp://rota:secret@127.0.0.1/",
        "APP": "shop.jobs:app",
    }

The keys of `ROTA` are those of the environment variables `ROTA_*`.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any

import psycopg
from django.conf import settings
from django.db import connections, transaction
from rota.sched.base.errors import UsageError
from rota.sched.client.client import Client
from rota.sched.timing.schedule import Once

if TYPE_CHECKING:
    from typing import Unpack

    from rota.sched.model.job import Call, JobRef
    from rota.sched.model.request import Options
    from rota.sched.timing.schedule import When


def submit(
    call: Call,
    when: When = Once(),  # noqa: B008 - immutable
    *,
    using: str = "default",
    **options: Unpack[Options],
) -> JobRef:
    """Submits a job as part of Django's transaction. The job exists if and only if the transaction commits.

        with transaction.atomic():
            order = Order.objects.create(...)
            submit(ship.call(order_id=order.id))

    Outside a transaction, the job is stored at once.

    Args:
        call: the handler and its arguments, from `handler.call(...)`.
        when: the time, from `at`, `after`, `cron` or `every`. Default: now.
        using: the alias of Django's database, which has to be the store of Rota.
        options: the same as for `Client.submit`.

    Raises:
        UsageError: the database does not use psycopg 3, or an argument is invalid.
    """
    with transaction.atomic(using=using):
        connection = connections[using].connection
        if not isinstance(connection, psycopg.Connection):
            raise UsageError(
                f"Django's database {using!r} does not use psycopg 3, so a job cannot be part of its transaction: "
                "submit the job with rota.Client in transaction.on_commit(...)"
            )
        with connections[using].wrap_database_errors:  # as for Django's own statements
            return _client().submit(call, when, connection=connection, **options)


@cache
def _client() -> Client:
    """A client that submits on the connections of Django."""
    return Client.open(setting("STORE"))


def setting(name: str) -> Any:
    """Returns a value of the setting `ROTA`. Raises UsageError if it is missing."""
    found = getattr(settings, "ROTA", {})
    if name not in found:
        raise UsageError(f"the Django setting ROTA has no {name!r}: add it, for example ROTA = {{{name!r}: ...}}")
    return found[name]
