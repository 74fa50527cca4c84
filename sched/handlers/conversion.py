"""Converts arguments between JSON and the types of a handler's annotations, with pydantic.

JSON travels and is stored. Rota imports this module only for handlers that need it, because pydantic makes their start 50 ms longer.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, NoReturn

from pydantic import TypeAdapter, ValidationError
from pydantic.errors import PydanticUndefinedAnnotation, PydanticUserError
from pydantic.json_schema import GenerateJsonSchema
from rota.sched.base import deprecation
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.explain import as_json, fault, linked

if TYPE_CHECKING:
    from collections.abc import Collection

    from pydantic.json_schema import JsonSchemaValue

_NO_JSON = "which JSON cannot express: pass an id, and load the object in the handler"


class Conversion:
    """Converts the arguments of one handler that have other types than JSON.

    hints: the annotations of these arguments, by name.
    optional: the arguments that have a default. If JSON cannot express the annotation of one, it is not converted.
    schemas: their JSON Schemas, by name.
    definitions: the schemas to which these refer, for `$defs`.
    """

    def __init__(self, hints: Mapping[str, Any], handler: str, optional: Collection[str] = ()) -> None:
        self._handler = handler
        self._adapters: dict[str, TypeAdapter[Any]] = {}
        self.schemas: dict[str, dict[str, Any]] = {}
        self.definitions: dict[str, Any] = {}
        for name, hint in hints.items():
            try:
                self._adapters[name] = adapter = TypeAdapter(hint)
                # Each argument has its own definitions, because two of them can have different classes of the same name.
                schema = adapter.json_schema(schema_generator=_Schema, ref_template=f"#/$defs/{name}.{{model}}")
            except (UsageError, PydanticUserError, PydanticUndefinedAnnotation) as error:
                where = f"handler {handler}: parameter {name!r}"
                fault_text = f"is annotated with {_name(hint)}, {_why(error)}"
                if name not in optional:
                    raise UsageError(f"{where} {fault_text}") from error
                deprecation.warn(where, f"it {fault_text}")
                self._adapters.pop(name, None)
                schema = {}
            for key, definition in schema.pop("$defs", {}).items():
                self.definitions[f"{name}.{key}"] = _bare(definition)
            self.schemas[name] = _bare(schema)
        self._accepted = {name: linked({"$defs": self.definitions, **schema}) for name, schema in self.schemas.items()}

    def dump(self, args: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the arguments as JSON. Raises UsageError for a value that JSON cannot express."""
        return {
            name: as_json(value, f"argument {self._handler}.{name}") if name in self._adapters else value
            for name, value in args.items()
        }

    def load(self, args: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the arguments as the handler receives them. Raises UsageError for a value that its annotation does not accept."""
        return {name: self._load(name, value) if name in self._adapters else value for name, value in args.items()}

    def check(self, given: Mapping[str, Any], dumped: Mapping[str, Any]) -> None:
        """Raises UsageError if the worker could not load an argument, or would load another value than the given one.

        For example, a SecretStr becomes asterisks, and JSON has no time zones with seconds.
        """
        for name in self._adapters.keys() & given.keys():
            value, loaded = given[name], self._load(name, dumped[name])
            if value != dumped[name] and not _same(self._flat(name, value), self._flat(name, loaded)):
                raise UsageError(
                    f"argument {self._handler}.{name} is {quoted(value)}, but would reach the handler as "
                    f"{quoted(loaded)}: pass an id or text instead"
                )

    def _load(self, name: str, value: Any) -> Any:
        found = fault(self._accepted[name], value)
        if found is not None:
            raise UsageError(f"argument {found.text(f'{self._handler}.{name}')}")
        try:
            # As Python objects, a union of date and datetime would take the text of a datetime for a date.
            return self._adapters[name].validate_json(json.dumps(value))
        except ValidationError as error:
            first = error.errors(include_url=False, include_context=False)[0]
            place = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in first["loc"])
            raise UsageError(
                f"argument {self._handler}.{name}{place} is {quoted(first['input'])}: {first['msg']}"
            ) from None

    def _flat(self, name: str, value: Any) -> Any:
        """Returns a value with objects as dictionaries, so that `_same` finds the dates in them."""
        return self._adapters[name].dump_python(value, warnings=False, serialize_as_any=True)


def _same(one: Any, other: Any) -> bool:
    if isinstance(one, datetime) and isinstance(other, datetime):
        return not one - other  # == is always false for a local time that occurs twice
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        return one.keys() == other.keys() and all(_same(value, other[key]) for key, value in one.items())
    if isinstance(one, list | tuple) and isinstance(other, list | tuple):
        return len(one) == len(other) and all(map(_same, one, other))
    # A time with a zone but no date arrives without the zone, and is still equal.
    return bool(one == other) and (getattr(one, "tzinfo", None) is None) == (getattr(other, "tzinfo", None) is None)


def _name(hint: Any) -> str:
    return hint.__name__ if isinstance(hint, type) and not hasattr(hint, "__args__") else str(hint)


def _why(error: UsageError | PydanticUserError | PydanticUndefinedAnnotation) -> str:
    if isinstance(error, UsageError):
        return str(error)
    if error.code == "schema-for-unknown-type":
        return _NO_JSON
    if error.code in {"undefined-annotation", "class-not-fully-defined"}:
        return "which uses a name that does not exist yet: define or import it above the handler"
    return f"which pydantic rejects: {error.message}"


def _bare(schema: dict[str, Any]) -> dict[str, Any]:
    """A schema of a class without the class's name and docstring, which would be part of messages."""
    return {key: value for key, value in schema.items() if key not in {"title", "description"}}


class _Schema(GenerateJsonSchema):
    """Writes schemas that `fault` can check. Raises UsageError for types that JSON cannot carry without a change."""

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> NoReturn:  # noqa: ARG002 - an override
        raise UsageError(_NO_JSON)  # pydantic's own error would only remove this type from a union

    def is_subclass_schema(self, schema: Any) -> NoReturn:
        self.handle_invalid_for_json_schema(schema, "")

    def set_schema(self, schema: Any) -> NoReturn:  # noqa: ARG002
        raise UsageError("but a set has no order, so that equal calls would differ: use a list")

    frozenset_schema = set_schema

    def generator_schema(self, schema: Any) -> NoReturn:  # noqa: ARG002
        raise UsageError("which can be read only once: use a list")

    def bytes_schema(self, schema: Any) -> NoReturn:  # noqa: ARG002
        raise UsageError("but JSON has no bytes: pass text, or a reference to the data")

    def decimal_schema(self, schema: Any) -> JsonSchemaValue:  # noqa: ARG002
        return {"type": "string", "format": "decimal"}  # as JSON numbers, decimals lose digits

    def literal_schema(self, schema: Any) -> JsonSchemaValue:
        if not all(each is None or isinstance(each, str | int) for each in schema["expected"]):
            self.handle_invalid_for_json_schema(schema, "")
        return super().literal_schema(schema)

    def dict_schema(self, schema: Any) -> JsonSchemaValue:
        found = super().dict_schema(schema)
        if schema.get("keys_schema", {}).get("type") == "int":
            found["propertyNames"] = {"pattern": "^-?[0-9]+$"}
        return found

    def str_schema(self, schema: Any) -> JsonSchemaValue:
        found = super().str_schema(schema)
        try:
            re.compile(found.get("pattern", ""))
        except re.error:  # pydantic's patterns are those of Rust
            del found["pattern"]
        return found

    def tagged_union_schema(self, schema: Any) -> JsonSchemaValue:
        return {"anyOf": super().tagged_union_schema(schema)["oneOf"]}

    def default_schema(self, schema: Any) -> JsonSchemaValue:
        return self.generate_inner(schema["schema"])

    def field_title_should_be_set(self, schema: Any) -> bool:  # noqa: ARG002
        return False
