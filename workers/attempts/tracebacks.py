"""Formats the traceback of an attempt's error, so that it begins at the user's code."""

from __future__ import annotations

import os
import sys
from itertools import dropwhile
from traceback import FrameSummary, StackSummary, TracebackException
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

STACK = "_rota_stack"
"""An error can have the frames of another process under this attribute. They replace its own."""

_CALLERS = (
    *("rota.sched", "rota.workers", "asyncio", "concurrent.futures", "contextlib", "asgiref"),
    *("celery", "django.tasks", "django_tasks", "sentry_sdk", "sqlalchemy", "psycopg", "pymysql"),
)
"""The modules whose frames come before those of a handler, or execute its writes."""


def traceback_of(error: BaseException) -> str:
    """Formats an error and its causes. An error that has passed through none of the user's code is shown without frames."""
    whole = TracebackException.from_exception(error, lookup_lines=False, compact=True)
    whole.stack = vars(error).get(STACK) or whole.stack
    files = (getattr(sys.modules.get(name), "__file__", None) for name in _CALLERS)
    callers = tuple(file.removesuffix("__init__.py") for file in files if file)
    todo = [whole]
    while todo:
        each = todo.pop()
        own: Iterable[FrameSummary] = dropwhile(lambda frame: frame.filename.startswith(callers), each.stack)
        each.stack = StackSummary(own)
        todo += filter(None, [each.__cause__, each.__context__, *(each.exceptions or ())])
    return "".join(whole.format())


def calls_handler(frame: FrameSummary) -> bool:
    """Whether a frame belongs to Rota's call of a handler."""
    return frame.filename.endswith(os.path.join("workers", "running", "call_handler.py"))  # noqa: PTH118 - no file is opened
