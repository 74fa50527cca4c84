"""Connects Rota to a Django project when that starts."""

from django.apps import AppConfig
from django.core import checks
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate, pre_migrate
from rota.contrib.django import clients, config, handler_transaction, submitting, tables
from rota.contrib.django.checks import check_backends, check_databases, check_settings
from rota.sched.base import sealing, sizes, urls
from rota.sched.client import default


class RotaConfig(AppConfig):  # type: ignore[misc]  # Django has no types
    name = "rota.contrib.django"
    label = "rota_contrib"

    def ready(self) -> None:
        """Installs Rota's checks, signal receivers and submit functions.

        Opens no connection, and imports no handlers.
        """
        config.remember_databases()
        sizes.SOURCES.insert(0, lambda: config.values().get("MAX_ARGS"))
        sealing.SOURCES.insert(0, lambda: config.values().get("SECRET_KEYS"))
        urls.DIRECT_SOURCES.insert(0, lambda: config.values().get("STORE_DIRECT"))
        checks.register(check_settings)
        checks.register(check_databases)
        checks.register(check_backends)
        pre_migrate.connect(tables.migrate, sender=self)
        post_migrate.connect(tables.warn, sender=self)
        connection_created.connect(tables.extend_flush)
        connection_created.connect(handler_transaction.watch)
        for connection in connections.all(initialized_only=True):
            handler_transaction.watch(connection=connection)
        ways = submitting.submit_call, submitting.asubmit_call, submitting.joined, clients.of_store
        default.use_framework(default.Framework(*ways, submitting.depth, submitting.on_commit))
