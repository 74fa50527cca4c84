"""The JSON Schemas of AMQP messages, which `rota schema` prints, and the validation of messages."""

import json
from collections.abc import Iterable
from functools import cache
from importlib.resources import files
from typing import Any, get_args

from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import Schema, fault, linked
from rota.sched.base.sizes import ARGS_LIMIT
from rota.sched.broker.topology import COMMANDS
from rota.sched.model.filters import RUN_FILTERS
from rota.sched.timing import schedule_policies

NAMES = (*COMMANDS, "answer", "work", "bundle", "event")
BODY_LIMIT = 4 * ARGS_LIMIT
"""The longest body of a command in bytes, unless ROTA_MAX_ARGS raises it."""
_FORMS = {
    "text": {"type": "string", "minLength": 1},
    "time": {"$ref": "instant"},
    "flag": {"type": "boolean"},
    "pairs": {"type": "object", "description": "values by name, which are compared as text"},
}
"""A schema for each form of value that a filter of runs can take. Used for the filters that job.redrive.json omits."""


@cache
def schema(name: str) -> dict[str, Any]:
    """Returns a schema by name. Raises UsageError for a name that is not in NAMES."""
    if name not in NAMES:
        raise UsageError(f"there is no schema {name!r}: use one of {', '.join(NAMES)}")
    value: dict[str, Any] = _filled(_read(name))
    if name == "job.redrive":
        for each, about in RUN_FILTERS.items():
            value["properties"].setdefault(each, _filled(_FORMS[about.form]))
    if name == "job.discard":  # it selects runs as a redrive does
        twin = schema("job.redrive")["properties"]
        value["properties"] |= {each: twin[each] for each in ("id", "runs", "all", "limit", *RUN_FILTERS)}
    return value


def check(name: str, value: object) -> None:
    """Raises UsageError if `value` does not match the schema `name`. The message has the path, the value and the remedy."""
    found = fault(_accepted(name), value)
    if found is not None:
        root = "" if found.steps else "the message"
        raise UsageError(f"not a {name} message: {found.text(root)}; see {name} in Rota's AMQP reference")


@cache
def _accepted(name: str) -> Schema:
    return linked(schema(name))


def _filled(value: Any) -> Any:
    """Expands the two shorthands of the schema files.

    `"$ref": NAME` stands for an entry of parts.json. In an `enum`, the name of a type in `timing/schedule_policies.py`, such as
    `Overlap`, stands for the values of that type.
    """
    if isinstance(value, list):
        return [_filled(each) for each in value]
    if not isinstance(value, dict):
        return value
    found = {key: _filled(each) for key, each in value.items() if key != "$ref"}
    if "enum" in found:
        found["enum"] = [value for each in found["enum"] for value in _values(each)]
    return {**_filled(_read("parts")[value["$ref"]]), **found} if "$ref" in value else found


def _values(name: str | None) -> Iterable[str | None]:
    """Returns the values of a policy, or `name` itself if there is no such policy."""
    policy = vars(schedule_policies).get(name or "")
    return policy if isinstance(policy, dict) else get_args(policy) or [name]


@cache
def _read(name: str) -> Any:
    return json.loads((files(__name__) / f"{name}.json").read_text(encoding="utf-8"))
