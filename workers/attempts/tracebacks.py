"""Formats the traceback of an attempt's error, so that it begins at the user's code."""

import os
import sys
from itertools import groupby
from traceback import FrameSummary, StackSummary, TracebackException

from rota.sched.base.adapters import ADAPTERS

STACK = "_rota_stack"
"""An error can have the frames of another process under this attribute. They replace its own."""

_CALLERS = (
    *("rota", "rota.contrib", "rota.sched", "rota.workers"),  # in a checkout, each is a folder of its own
    *("asyncio", "concurrent.futures", "contextlib", "asgiref"),
    *("django.tasks", "django_tasks", "sentry_sdk", "sqlalchemy", "psycopg", "pymysql"),
    *(each.app_module.partition(".")[0] for each in ADAPTERS),
)
"""The modules whose frames come before those of a handler, or execute its writes."""
_STEPS = os.path.join(os.path.dirname(os.path.dirname(__file__)), "steps", "")  # noqa: PTH118, PTH120 - no file is opened
"""The folder whose frames lie between those of a handler and those of its step."""
_WRAPPERS = ("replacements.py", "left_work.py", "log_capture.py")
"""The files of Rota that wrap functions of Python and of other libraries."""


def traceback_of(error: BaseException) -> str:
    """Formats an error and its causes. An error that has passed through none of the user's code is shown without frames."""
    whole = TracebackException.from_exception(error, lookup_lines=False, compact=True)
    whole.stack = vars(error).get(STACK) or whole.stack
    files = (getattr(sys.modules.get(name), "__file__", None) for name in _CALLERS)
    callers = tuple(file.removesuffix("__init__.py") for file in files if file)
    todo = [whole]
    while todo:
        each = todo.pop()
        parts = groupby(each.stack, lambda frame: frame.filename.startswith(callers))
        each.stack = StackSummary()
        for of_callers, part in parts:
            frames = list(part)
            if not of_callers or (each.stack and not any(frame.filename.startswith(_STEPS) for frame in frames)):
                each.stack += [frame for frame in frames if not (of_callers and frame.filename.endswith(_WRAPPERS))]
        todo += filter(None, [each.__cause__, each.__context__, *(each.exceptions or ())])
    return "".join(whole.format())


def calls_handler(frame: FrameSummary) -> bool:
    """Whether a frame belongs to Rota's call of a handler."""
    return frame.filename.endswith(os.path.join("workers", "execution", "call_handler.py"))  # noqa: PTH118 - no file is opened
