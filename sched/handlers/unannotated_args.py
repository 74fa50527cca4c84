"""Converts the new arguments of an update or redrive to JSON. The client does not know their annotations."""

from __future__ import annotations

from typing import Any

from rota.sched.base.json_schema import as_json
from rota.sched.handlers.round_trip import has_fields


def by_name(args: Any) -> Any:
    """Returns arguments as JSON. Raises UsageError if JSON would lose a part of an object, such as a secret."""
    dumped = as_json(args, "args")
    if dumped is not args:
        _check_objects(args, "args")
    return dumped


def _check_objects(value: Any, path: str) -> None:
    if isinstance(value, dict):
        for key, member in value.items():
            _check_objects(member, f"{path}.{key}")
    elif isinstance(value, list | tuple):
        for n, item in enumerate(value):
            _check_objects(item, f"{path}[{n}]")
    elif has_fields(value) or hasattr(value, "get_secret_value"):
        from rota.sched.handlers.conversion import by_class  # noqa: PLC0415 - imports pydantic, which takes 50 ms

        by_class(value, path)
