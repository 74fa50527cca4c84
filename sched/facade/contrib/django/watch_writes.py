"""Looks at Django's statements while a handler has a transaction open. Warns of writes that are not part of it."""

from __future__ import annotations

import logging
import re
import warnings
from typing import TYPE_CHECKING, Any

from rota.contrib.django.handler_transaction import in_sandbox, open_transaction
from rota.sched.handlers.context import CURRENT
from rota.sched.store.common.forbid_commit import forbidden
from rota.sched.store.postgres.connections.find_commit import ending

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.sched.handlers.context import Context

log = logging.getLogger("rota.django")

_WRITE = re.compile(
    r"(\s|--.*|/\*(?s:.*?)\*/)*+(insert|update|delete|merge|replace|truncate|with\b(?s:.*)\b(insert|(?<!for )(?<!key )update|delete))\b",
    re.IGNORECASE,
)
_REPORTED: set[tuple[str, str]] = set()
"""The handlers and databases for which this process has logged a warning."""


def watch(*, connection: Any, **_: Any) -> None:
    """Watches a connection of Django. The wrapper goes first, because `execute_wrapper` removes the last one."""
    if _look not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _look)


def _look(execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:  # noqa: FBT001 - Django's
    ctx = CURRENT.get()
    if ctx is not None and (block := open_transaction(ctx)) is not None and isinstance(sql, str):
        own = getattr(block, "database", None)
        if own is context["connection"]:
            if command := ending(sql):
                raise forbidden(command)
        elif _WRITE.match(sql):
            _warn(ctx, context["connection"].alias, own)
    return execute(sql, params, many, context)


def _warn(ctx: Context, alias: str, own: Any) -> None:
    if own is None:
        block, remedy = "ctx.transaction()", "use rota.contrib.django.atomic() in its place"
    elif own.alias == alias:
        block, remedy = "the atomic() of another thread", "write in the thread of the block"
    else:
        block, remedy = f"atomic() on {own.alias!r}", "move the write out of the block, and make it safe to repeat"
    text = (
        f"handler {ctx.handler} writes to Django's database {alias!r} inside {block}, but on another connection. "
        f"The write does not commit with the run's completion, and can happen twice: {remedy}"
    )
    if in_sandbox(ctx):  # test runners hide the logs of tests that pass
        warnings.warn(text, RuntimeWarning, stacklevel=1)
    elif (ctx.handler, alias) not in _REPORTED:
        _REPORTED.add((ctx.handler, alias))
        log.warning("%s", text)
