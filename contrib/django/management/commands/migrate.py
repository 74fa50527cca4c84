"""Makes `manage.py migrate --check` fail while Rota's tables need a migration. `--check` sends no signal."""

import sys
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.apps import apps
from django.core.management.commands import migrate
from rota.contrib.django import tables


def _overridden() -> Any:
    """The command that Django would use without Rota: that of a later app, or its own."""
    configs = list(apps.get_app_configs())
    later = configs[configs.index(apps.get_app_config("rota_contrib")) + 1 :]
    for package in (each.name for each in later):
        with suppress(ModuleNotFoundError):  # the app has no commands
            if find_spec(name := f"{package}.management.commands.migrate"):
                return import_module(name).Command
    return migrate.Command


class Command(_overridden()):  # type: ignore[misc]  # Django has no types
    def handle(self, *args: Any, **options: Any) -> Any:
        result = super().handle(*args, **options)
        checks = options.get("check_unapplied") and options.get("app_label") in {None, "rota_contrib"}
        if checks and (why := tables.outdated(options.get("database", ""))):
            self.stderr.write(f"Rota's tables need `manage.py migrate`: {why}")
            sys.exit(1)
        return result
