"""Imports the modules in which installed apps have their handlers and tasks."""

import logging
import sys
import sysconfig
import traceback
from pathlib import Path
from types import ModuleType

from django.apps import apps
from django.utils.module_loading import module_has_submodule
from rota.contrib.django import config
from rota.sched.base.errors import UsageError
from rota.sched.handlers.discovery import import_package

log = logging.getLogger("rota.django")


def import_modules() -> list[ModuleType]:
    """Imports the modules named in ROTA["MODULES"] from each installed app, with their submodules. Returns them all."""
    found: list[ModuleType] = []
    for installed in apps.get_app_configs():
        for name in config.modules():
            if module_has_submodule(installed.module, name):
                found += _import(f"{installed.name}.{name}", library=_is_library(installed.path))
    return found


def _is_library(path: str) -> bool:
    return any(Path(path).is_relative_to(sysconfig.get_path(kind)) for kind in ("purelib", "platlib"))


def _import(name: str, *, library: bool) -> list[ModuleType]:
    try:
        import_package(name, None)
    except ModuleNotFoundError as error:
        if not library:
            raise _failed(name, error) from error
        # For example, a library has optional tasks for another framework.
        log.warning("module %s was skipped, because it needs %s", name, error.name)
        return []
    except Exception as error:
        raise _failed(name, error) from error
    return [module for each, module in list(sys.modules.items()) if f"{each}.".startswith(f"{name}.") and module]


def _failed(name: str, error: Exception) -> UsageError:
    last = traceback.extract_tb(error.__traceback__)[-1]
    return UsageError(
        f"importing module {name} failed with {type(error).__name__}: {error} ({last.filename}, line {last.lineno}): "
        'fix it, or name other modules in ROTA["MODULES"]'
    )
