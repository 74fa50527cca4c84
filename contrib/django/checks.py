"""The system check of the setting `ROTA`, which `runserver`, `migrate` and `check` run."""

import os
import re
import sys
from typing import Any

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.db import connections
from django.utils.module_loading import module_has_submodule
from rota.contrib.django import config
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask
from rota.sched.broker import open_broker
from rota.sched.node.settings import Settings
from rota.sched.store import open_store
lazy from rota.contrib.django.import_tasks_package import backends
lazy from rota.sched.broker.rabbitmq.policies import management_url
lazy from rota.sched.node.health_server import host_and_port


def _check_app() -> None:
    """Checks ROTA["APP"] and ROTA["MODULES"] without importing them.

    A project that only submits may lack the packages that its handlers need.
    """
    app, names = config.values().get("APP"), config.modules()
    if app is not None and not re.fullmatch(r"\w[\w.]*:\w.*", str(app)):
        raise UsageError(f'ROTA["APP"] is {app!r}: write MODULE:ATTRIBUTE, such as "shop.jobs:app"')
    package, _, module = str(app or "").partition(":")[0].rpartition(".")
    if (parent := sys.modules.get(package)) and not module_has_submodule(parent, module):
        raise UsageError(f'ROTA["APP"] is {app!r}, but {package} has no module {module!r}: check the name')
    for name in names if "MODULES" in config.values() else ():
        if name not in config.MODULES and not any(
            module_has_submodule(each.module, name) for each in apps.get_app_configs()
        ):
            raise UsageError(f'ROTA["MODULES"] has {name!r}, but no installed app has such a module: check the name')


def _check_file(alias: str | None, url: str) -> None:
    """Checks that a SQLite store is the file of Django's database.

    Postgres cannot be checked like this, because a server can have several addresses.
    """
    if alias is not None and connections[alias].vendor == "sqlite" and not config.is_file_of(alias, url):
        raise UsageError(
            f'ROTA["DATABASE"] is {alias!r}, but the store {mask(url)} is not its file, so no worker would find the jobs: '
            "remove one of the two settings"
        )


def _effective() -> Settings:
    """The settings as `manage.py rota` reads them."""
    return Settings.from_env({**os.environ, **config.variables(config.values())})


def _check_addresses(own: Settings, store: str) -> None:
    """Parses each address in the settings, as the command that uses it would. Opens no connection."""
    open_store(store)
    if own.broker:
        open_broker(own.broker, own.namespace, store=store)
    if own.broker_management:
        management_url(own.broker_management)
    if own.metrics:
        host_and_port(own.metrics)
    host_and_port(own.web, "ROTA_WEB", 0)


def check_settings(**_: Any) -> list[Any]:
    """Checks the setting `ROTA`.

    Reports only warnings, because an error would also stop the commands that need no jobs.
    """
    try:
        own = _effective()
        config.modules()
        alias = config.store_alias()
        _check_app()
        _check_file(alias, store := config.store_url(alias))
        _check_addresses(own, store)
    except UsageError as error:
        return [checks.Warning(str(error), id="rota.W001")]
    if alias is None or connections[alias].vendor != "sqlite" or config.is_for_tests(alias):
        return []
    if str(connections[alias].settings_dict["OPTIONS"].get("transaction_mode")).upper() in {"IMMEDIATE", "EXCLUSIVE"}:
        return []
    return [
        checks.Warning(
            f"Rota writes to the SQLite file of {alias!r}, so a transaction that reads first can fail with 'database is locked'",
            hint=f'Set DATABASES["{alias}"]["OPTIONS"] = {{"transaction_mode": "IMMEDIATE"}}.',
            id="rota.W002",
        )
    ]


def check_databases(**_: Any) -> list[Any]:
    """Warns of settings in DATABASES that let jobs survive a rollback, or make runs wait for connections."""
    try:
        store = config.store_alias()
        concurrency = _effective().concurrency
    except UsageError:  # `check_settings` reports it
        return []
    found = []
    for alias, database in connections.settings.items():
        if store not in {None, alias} and not database["TEST"]["MIRROR"]:
            why = "With ATOMIC_REQUESTS, each view" if database["ATOMIC_REQUESTS"] else "Code that writes to it"
            text = f"jobs commit with {store!r}, and run even if {alias!r} rolls back. {why} may submit jobs inside such a transaction"
            hint = f'Submit with transaction.on_commit(call.submit, using="{alias}"), and add this id to SILENCED_SYSTEM_CHECKS.'
            found.append(checks.Warning(text, hint=hint, id="rota.W003"))
        if pool := database["OPTIONS"].get("pool"):
            options = pool if isinstance(pool, dict) else {}
            if (size := options.get("max_size") or options.get("min_size", 4)) < concurrency:
                text = f"the pool of {alias!r} has {size} connections, but a worker has {concurrency} runs at a time"
                hint = f'Runs that wait too long for one fail. Set its "max_size" to {concurrency}, or lower ROTA["CONCURRENCY"].'
                found.append(checks.Warning(text, hint=hint, id="rota.W004"))
    return found


def check_backends(**_: Any) -> list[Any]:
    """Runs the checks of Rota's backends in TASKS, unless Django will.

    Django 6 runs them only if some module has imported `django.tasks`. The backport always runs them.
    """
    own = [
        alias for alias, each in getattr(settings, "TASKS", {}).items() if str(each.get("BACKEND")).startswith("rota.")
    ]
    if not own or "django.tasks" in sys.modules or "django_tasks" in settings.INSTALLED_APPS:
        return []
    return [problem for alias in own for problem in backends[alias].check()]
