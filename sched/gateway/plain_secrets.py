"""Removes the plain secrets from a refused command, before a scheduler parks it. It does no I/O."""

import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

from rota.sched.base.sizes import HIGHEST_LIMIT
from rota.sched.handlers.secret_places import at_secrets
from rota.sched.model.names import split_handler
lazy from rota.sched.model.names import HandlerRow


def without_secrets(body: bytes, known: Mapping[str, HandlerRow]) -> bytes | None:
    """Returns a body with `***` for each plain secret. None if it has none, or is not JSON. `known` has all handlers."""
    with suppress(ValueError, RecursionError):
        command = json.loads(body) if len(body) <= HIGHEST_LIMIT else None
        if (hidden := _hidden(command, known.values())) != command:
            return json.dumps(hidden).encode()
    return None


def _hidden(command: Any, rows: Collection[HandlerRow]) -> Any:
    """An update or a redrive names no handler, so an argument counts as secret if any handler says so."""
    if not isinstance(command, dict):
        return command
    copy, name = dict(command), split_handler(str(command.get("handler") or ""))[1]
    for field in copy.keys() & {"args", "arg"}:
        for row in (each for each in rows if name in {"", each.name}):
            copy[field] = at_secrets(row.schema, copy[field], lambda value, _: "***" if type(value) is str else value)
    if isinstance(members := command.get("needs"), list):
        copy["needs"] = [_hidden(each, rows) for each in members]
    return copy
