"""Warns about deprecated names, which keep working. docs/explanation/stability.md lists them all.

Each old name is defined next to its successor, and calls `warn`.
"""

from __future__ import annotations

import inspect
import logging
import warnings
from contextvars import ContextVar
from functools import lru_cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

log = logging.getLogger(__name__)

outlet: ContextVar[Callable[[str], None] | None] = ContextVar("outlet", default=None)
"""Receives the text instead of Python's warnings. Commands and members set it, because Python hides a DeprecationWarning."""


def warn(old: str, remedy: str) -> None:
    warn_user(f"{old} is deprecated: {remedy}", DeprecationWarning)


def warn_user(text: str, category: type[Warning] = UserWarning) -> None:
    """Warns through the outlet, or else with a Python warning that points at the nearest caller outside of Rota."""
    if (report := outlet.get()) is not None:
        report(text)
        return
    frame, level = inspect.currentframe(), 1
    while frame is not None and str(frame.f_globals.get("__name__")).startswith("rota."):
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, stacklevel=level)


@lru_cache(maxsize=1000)
def log_once(text: str) -> None:
    """The outlet of members. A service may send the same old name with each of its commands."""
    log.warning("%s", text)
