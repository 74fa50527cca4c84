"""Checks and converts the values of annotations that are plain JSON, such as `int` or `list[str]`. Pure.

JSON has one kind of number, so 3 can arrive for a `float`, and 3.0 for an `int`. Jobs that are submitted in SQL or by
the handler's name can have any types at all. The schemas are those that `rota.sched.handlers.annotations` derives from
annotations, and `{}` accepts anything.
"""

import json
import re
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import Schema, fault, rounded
from rota.sched.base.least_size import least_size
lazy from pydantic_core import SchemaValidator

_CLASSES: dict[str, Any] = {
    "integer": int,
    "number": float,
    "string": str,
    "boolean": bool,
    "null": type(None),
    "array": list,
    "object": dict,
}
CLASSES = frozenset(_CLASSES.values())
"""The classes of JSON values."""
_IN_PYDANTIC = {kind: each.__name__ for kind, each in _CLASSES.items()} | {"null": "none"}
_as_text = json.JSONEncoder(ensure_ascii=False).encode


class PlainJson:
    """Converts the values of one schema. The `path` of each method is the name of the value in messages."""

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        typed = [each for each in schema.get("anyOf", [schema]) if "type" in each]
        bare = [each["type"] for each in typed if not (each.get("items") or each.get("additionalProperties"))]
        # Values of these classes need no check. So most workers import no library for them, which saves memory.
        self._fitting = {_CLASSES[kind] for kind in bare} if schema else CLASSES
        self._has_numbers = bool(re.search(r"integer|number|\d", repr(schema)))

    def dump(self, value: Any, path: str) -> Any:
        """Returns a deep copy of a value. Raises UsageError if it does not fit, or if `load` would return another value."""
        if type(value) in self._fitting and not isinstance(value, list | dict):
            return value
        check_classes(self._schema, value, path)
        self._check(copy := json.loads(json.dumps(value)), path)
        return copy

    def load(self, value: Any, path: str) -> Any:
        """Returns a JSON value with the annotated types. Raises UsageError if it does not fit."""
        if type(value) in self._fitting:
            return value
        self._check(value, path)
        return self._converter.validate_python(value) if self._has_numbers else value

    def _check(self, value: Any, path: str) -> None:
        if type(value) not in self._fitting and (
            found := fault(self._schema, value) or (self._has_numbers and rounded(self._schema, value))
        ):
            raise UsageError(found.text(path))

    @cached_property
    def _converter(self) -> SchemaValidator:
        return SchemaValidator(_for_pydantic(self._schema))


def _for_pydantic(schema: Mapping[str, Any]) -> Any:
    """Translates a schema into one of pydantic's core, which loads in a third of the time of pydantic itself."""
    if "anyOf" in schema:
        return {"type": "union", "choices": [*map(_for_pydantic, schema["anyOf"])]}
    if "enum" in schema:
        return {"type": "literal", "expected": schema["enum"]}
    if "items" in schema:
        return {"type": "list", "items_schema": _for_pydantic(schema["items"])}
    if "additionalProperties" in schema:
        return {"type": "dict", "values_schema": _for_pydantic(schema["additionalProperties"])}
    name = _IN_PYDANTIC[schema["type"]] if schema else "any"
    return {"type": name, "strict": True} if name == "bool" else {"type": name}  # 1.0 for `bool | int` is not True


def as_text(value: Any, path: str, limit: int, convert: Callable[[], Any]) -> str:
    """Returns a value as JSON text, after `convert` has made it JSON. Raises UsageError if it has more than `limit` bytes."""
    if (size := least_size(value, 2 * limit)) <= 2 * limit:
        text = _as_text(convert())
        if (size := len(text.encode())) <= limit:
            return text
    raise UsageError(
        f"{path} has {size} bytes or more, the limit is {limit}: store the data elsewhere, and pass a reference"
    )


def check_classes(schema: Mapping[str, Any], value: Any, path: str) -> None:
    """Raises UsageError for a subclass of a JSON class, such as a StrEnum, unless an annotation asks for the JSON class."""
    if not schema and type(value) not in CLASSES:
        base = next(each.__name__ for each in type(value).__mro__ if each in CLASSES)
        raise UsageError(
            f"{path} is {quoted(value)}, a {type(value).__name__}, but would reach the handler as a plain {base}: "
            f"annotate its type, or pass a plain {base}"
        )
    if not isinstance(value, list | dict):
        return
    schema = next((each for each in schema.get("anyOf", ()) if each.accepts(value)), schema)
    inner = schema.get("items") or schema.get("additionalProperties") or {}
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        if type(key) not in CLASSES and "additionalProperties" not in schema:
            check_classes({}, key, f"a key of {path}")
        if type(item) not in CLASSES or isinstance(item, list | dict):
            check_classes(inner, item, f"{path}.{key}" if isinstance(value, dict) else f"{path}[{key}]")
