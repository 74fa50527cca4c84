"""Keeps the parts of a task's `print` together in the log of its attempt.

Celery's worker replaces stdout and stderr, and logs each argument of a `print` as a record with its own prefix. So
`print("password:", secret)` becomes three lines, in which no mask recognizes the secret.
"""

import sys
from collections.abc import Callable
from functools import partial

from celery.utils.log import LoggingProxy
from rota.sched.base.replacements import replace_write
from rota.workers.execution import log_capture


def join_parts() -> None:
    """Watches the streams that Celery has put in place of stdout and stderr."""
    for name in ("stdout", "stderr") if log_capture.size else ():
        if type(stream := getattr(sys, name)) is LoggingProxy:
            replace_write(stream, partial(_write, name))


def _write(name: str, write: Callable[[str], int], text: str) -> int:
    """Keeps the text itself if Celery's log shows it. Otherwise a filter has changed or dropped it, so the log's line counts."""
    count, logged = log_capture.diverted(write, text)
    unchanged = isinstance(text, str) and text.rstrip("\n") in logged
    log_capture.keep_printed(name, text if unchanged else logged)
    return count
