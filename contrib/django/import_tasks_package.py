"""The modules of `django.tasks`, from Django 6 or from the backport `django-tasks`.

A project on Django 6 can have both packages, and its code may import either. So Rota sends the signals of both, and
raises errors that inherit from the classes of both.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.conf import settings

_BACKPORT = find_spec("django.tasks") is None
_PACKAGE = "django_tasks" if _BACKPORT else "django.tasks"
if find_spec(_PACKAGE) is None:
    raise ImportError("Rota's backend for tasks needs Django 6, or the package django-tasks: install one of them")
_PACKAGES = sorted({_PACKAGE, *({"django_tasks"} & set(settings.INSTALLED_APPS))})


def _modules(name: str) -> list[Any]:
    return [import_module(f"{package}.{name}") for package in _PACKAGES]


def _error(name: str) -> Any:
    """Returns an exception class that inherits from each package's class of this name.

    The backport adds `Error` to some names.
    """
    kinds = tuple(getattr(each, name, None) or getattr(each, f"{name}Error") for each in _modules("exceptions"))
    return type(name, kinds, {"__module__": __name__}) if len(kinds) > 1 else kinds[0]


backends: Any = import_module(_PACKAGE).task_backends
base: Any = import_module(f"{_PACKAGE}.base")
exceptions: Any = import_module(f"{_PACKAGE}.exceptions")
BaseTaskBackend: Any = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
InvalidTask, TaskResultDoesNotExist = _error("InvalidTask"), _error("TaskResultDoesNotExist")
TASK_CLASSES = tuple(each.Task for each in _modules("base"))
_SIGNALS = _modules("signals")
normalize_json: Any = import_module("django_tasks.utils" if _BACKPORT else "django.utils.json").normalize_json


def send(name: str, sender: type, result: Any, *, robust: bool = False) -> None:
    """Sends a signal, such as `task_started`. With `robust`, Django logs the error of a receiver instead of raising it."""
    for signal in (getattr(each, name) for each in _SIGNALS):
        (signal.send_robust if robust else signal.send)(sender, task_result=result)
