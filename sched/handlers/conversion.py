"""Converts arguments and results between JSON and the types of a handler's annotations, with pydantic.

Only the JSON form is sent and stored. Rota imports this module only for handlers that need it, because importing
pydantic takes 50 ms.
"""

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum, Flag
from functools import lru_cache
from typing import Any, NoReturn

from pydantic import TypeAdapter, ValidationError
from pydantic.errors import PydanticUndefinedAnnotation, PydanticUserError
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import (
    ONLY_ARGUMENTS,
    UNSET,
    as_json,
    fault,
    linked,
    marks_secret,
    rounded,
    with_decimal_texts,
)
from rota.sched.base.storable import loads
from rota.sched.handlers.round_trip import TIMES, has_fields, loses, same

ASTERISKS = "**********"
"""The JSON that pydantic writes for a secret."""
_BYTES = "rota:bytes"


# The next functions record in the JSON which fields of a pydantic model are unset, so a partial update stays partial.
# The JSON has all fields, and lists the unset ones under the key UNSET. Omitting them would not do, because a worker
# that computed their defaults again could get other values.


def mark(value: Any, dumped: Any) -> None:
    """Adds the key UNSET to `dumped`, the JSON of `value`, for each model in it that has unset fields."""
    for model, fields in _models(value, dumped):
        if unset := _keys(model, fields).keys() - model.model_fields_set:
            fields[UNSET] = sorted(unset)


def unmarked(dumped: Any) -> Any:
    """Returns the JSON without the UNSET keys, which a model might reject or keep as extra fields."""
    if isinstance(dumped, dict):
        return {key: unmarked(each) for key, each in dumped.items() if key != UNSET}
    return [*map(unmarked, dumped)] if isinstance(dumped, list) else dumped


def restore(loaded: Any, dumped: Any) -> None:
    """Removes the fields that `dumped` lists under UNSET from the `model_fields_set` of each model in `loaded`."""
    for model, fields in _models(loaded, dumped):
        if isinstance(names := fields.get(UNSET), list):
            model.model_fields_set.difference_update(map(str, names))


def _keys(value: Any, fields: dict[str, Any]) -> dict[str, str]:
    """The key in the JSON for each field of a model or a dataclass."""
    infos = getattr(type(value), "__pydantic_fields__", None) or dict.fromkeys(
        getattr(value, "__dataclass_fields__", ())
    )
    keys = {name: getattr(info, "serialization_alias", None) or name for name, info in infos.items()}
    return {name: key for name, key in keys.items() if key in fields}


def _models(value: Any, dumped: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """The models in a value, each with its part of the JSON."""
    if getattr(type(value), "__pydantic_root_model__", False):
        yield from _models(value.root, dumped)
        return
    if isinstance(dumped, dict) and has_fields(value) and hasattr(value, "model_fields_set"):
        yield value, dumped
    for part, step in dumped_parts(value, dumped):
        if isinstance(dumped[step], dict | list):
            yield from _models(part, dumped[step])


def dumped_parts(value: Any, dumped: Any) -> Iterable[tuple[Any, Any]]:
    """The fields or items of a value, each with its key or index in `dumped`, the JSON of the value."""
    if isinstance(dumped, dict) and has_fields(value):
        return [(getattr(value, name, None), key) for name, key in _keys(value, dumped).items()]
    if isinstance(dumped, dict) and isinstance(value, Mapping):
        by_key = value.keys() <= dumped.keys()  # other keys have become text, and keep their order
        return zip(value.values(), value if by_key else dumped, strict=False)
    if isinstance(dumped, list) and isinstance(value, list | tuple | deque):
        return zip(value, range(len(dumped)), strict=False)
    return ()


_NO_JSON = "which JSON cannot express: pass an id, and load the object in the handler"
_OWN_JSON = {
    "required": "pass the annotated model, exclude no field, and give each validation_alias an equal serialization_alias",
    "additionalProperties": 'pass the annotated model, and do not combine extra="forbid" with a computed field',
}
"""The remedies for a model whose JSON does not fit the annotation, by the keyword of the fault."""


class Converter:
    """Converts the values of one annotation. Raises UsageError if JSON cannot express it.

    schema: their JSON Schema.
    definitions: the schemas to which it refers, for `$defs`. Their names begin with `name`, because two arguments can have
        different classes of the same name.

    The `path` of each method is the name of the value in messages. With `closed`, an object may have only the fields of its class.
    """

    def __init__(self, hint: Any, name: str, *, closed: bool = False) -> None:
        generator = _ClosedSchema if closed else _Schema
        try:
            self._adapter: TypeAdapter[Any] = TypeAdapter(hint)
            schema = self._adapter.json_schema(schema_generator=generator, ref_template=f"#/$defs/{name}.{{model}}")
        except (UsageError, PydanticUserError, PydanticUndefinedAnnotation) as error:
            raise UsageError(f"{_name(hint)}, {_why(error)}") from error
        self.definitions = {f"{name}.{key}": _bare(each) for key, each in schema.pop("$defs", {}).items()}
        self.schema = _bare(schema)
        self._accepted = linked({"$defs": self.definitions, **self.schema})

    @property
    def has_secrets(self) -> bool:
        return self._accepted.has_secrets

    def dump(self, value: Any, path: str) -> Any:
        """Returns a value as JSON that shares nothing with it. Raises UsageError if JSON cannot express it."""
        dumped = with_decimal_texts(self._accepted, json.loads(json.dumps(as_json(value, path))))
        found = fault(self._accepted, dumped)
        if found and found.keyword in _OWN_JSON and hasattr(_part(value, found.steps), "model_fields_set"):
            raise UsageError(f"{found.problem_and_remedy(path)[0]} in its JSON: {_OWN_JSON[found.keyword]}")
        return dumped

    def dump_argument(self, value: Any, path: str) -> Any:
        """Like `dump`, but the JSON also lists the unset fields of models. Results use `dump`, and lack that list."""
        mark(value, dumped := self.dump(value, path))
        return dumped

    def load(self, value: Any, path: str) -> Any:
        """Returns JSON as the annotated type. Raises UsageError if the annotation does not accept it."""
        self._check_numbers(value, path)
        return self._validated(value, path)

    def _check_numbers(self, value: Any, path: str) -> None:
        if (found := rounded(self._accepted, value)) is not None:
            raise UsageError(found.text(path))

    def _validated(self, value: Any, path: str) -> Any:
        found = fault(self._accepted, value)
        if found is not None:
            raise UsageError(found.text(path))
        marked = UNSET in (text := json.dumps(value))
        try:
            loaded = self._parsed(json.dumps(unmarked(value)) if marked else text)
        except ValidationError as error:
            first = error.errors(include_url=False, include_context=False)[0]
            place = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in first["loc"])
            raise UsageError(f"{path}{place} is {quoted(first['input'])}: {first['msg']}") from None
        if marked:
            restore(loaded, value)
        return loaded

    def _parsed(self, text: str) -> Any:
        # As Python objects, a union of date and datetime would take the text of a datetime for a date.
        return self._adapter.validate_json(text)

    def checked(self, given: Any, dumped: Any, path: str, reader: str = "the handler") -> Any:
        """Returns the value for a call, after `check`."""
        self.check(given, dumped, path, reader)
        return dumped

    def check(self, given: Any, dumped: Any, path: str, reader: str = "the handler") -> None:
        """Raises UsageError if `reader` could not load `dumped`, or would load another value than the given one.

        For example, the alternatives of a union can have the same JSON.
        """
        loaded = self._validated(loads(json.dumps(dumped)), path)
        if not (same(given, loaded) or self._spells(given, dumped, loaded)):
            remedy = ONLY_ARGUMENTS if f'"{ASTERISKS}"' in json.dumps(dumped) else _remedy(given, loaded)
            raise UsageError(f"{path} is {quoted(given)}, but would reach {reader} as {quoted(loaded)}: {remedy}")
        self._check_numbers(dumped, path)

    def _spells(self, given: Any, dumped: Any, loaded: Any) -> bool:
        """Whether the given value is another spelling of the loaded one, such as text for the annotation UUID.

        Pydantic does not convert a value that already has one of the annotated types. Such a value has to come back
        unchanged.
        """
        try:
            if loses(given, loaded) or not (given == dumped or _equal(self._flat(given), self._flat(loaded))):
                return False
            return same(self._adapter.validate_python(given), loaded) and not self._drops_keys(given, loaded)
        except ValueError:
            return bool(given == dumped)  # a strict model takes the text of a UUID only from JSON

    def _drops_keys(self, given: Any, loaded: Any) -> bool:
        """Whether a dict that the annotation allows as it is has lost keys to a dataclass in the same union."""
        try:
            return loses(given, self._flat(loaded)) and same(given, self._adapter.validate_python(given, strict=True))
        except ValueError:
            return False

    def _flat(self, value: Any) -> Any:
        """Returns a value with its objects as dictionaries."""
        return self._adapter.dump_python(value, warnings=False, serialize_as_any=True)


def by_class(value: Any, path: str, converting: Callable[[Any, str], Converter] = Converter) -> Any:
    """Returns the JSON of an object that has no annotation.

    Raises UsageError if its own class could not load that JSON.
    """
    kind: Any = next((each for each in TIMES if isinstance(value, each)), type(value))
    try:
        converter = _of_class(kind, converting)
    except UsageError as error:
        raise UsageError(f"{path} is {quoted(value)}, of class {error}") from None
    return converter.checked(value, converter.dump(value, path), path, "the code that reads it")


@lru_cache(maxsize=256)
def _of_class(kind: Any, converting: Callable[[Any, str], Converter]) -> Converter:
    return converting(kind, "value")


def _part(value: Any, steps: tuple[str | int, ...]) -> Any:
    """Returns the part of a value at a JSON path, given as its keys and indexes. None if there is no such part."""
    try:
        for step in steps:
            value = getattr(value, str(step)) if has_fields(value) else value[step]
    except AttributeError, LookupError, TypeError:
        return None
    return value


def _equal(one: Any, other: Any) -> bool:
    """Whether two values are equal, if tuples count as lists."""
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        return one.keys() == other.keys() and all(_equal(value, other[key]) for key, value in one.items())
    if isinstance(one, list | tuple) and isinstance(other, list | tuple):
        return len(one) == len(other) and all(map(_equal, one, other, strict=False))
    return same(one, other) or bool(one == other)


def _remedy(given: Any, loaded: Any) -> str:
    if type(given) is not type(loaded) and has_fields(loaded):
        return "name its class in the annotation, and give each class of a union a Literal field that tells them apart"
    if type(given) is not type(loaded):
        return "use a union whose types look different in JSON, or convert the value"
    if isinstance(given, dict) and len(loaded) < len(given):
        return "declare all its keys in the annotation, or leave the others out"
    return "JSON does not keep all of its classes or content, so pass an id or text instead"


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
        raise UsageError("but a set has no order, so equal calls could get different JSON: use a list")

    frozenset_schema = set_schema

    def generator_schema(self, schema: Any) -> NoReturn:  # noqa: ARG002
        raise UsageError("which can be read only once: use a list")

    def bytes_schema(self, schema: Any) -> JsonSchemaValue:  # noqa: ARG002
        return {"type": "string", _BYTES: True}  # only `generate_inner` sees whether they are SecretBytes

    def generate_inner(self, schema: Any) -> JsonSchemaValue:
        found = super().generate_inner(schema)
        if found.pop(_BYTES, False) and not marks_secret(found):
            raise UsageError("but JSON has no bytes: pass text, or a reference to the data")
        return found

    def decimal_schema(self, schema: Any) -> JsonSchemaValue:  # noqa: ARG002
        return {"type": "string", "format": "decimal"}  # as JSON numbers, decimals lose digits

    def literal_schema(self, schema: Any) -> JsonSchemaValue:
        if any(isinstance(each, Enum) and not isinstance(each, str | int) for each in schema["expected"]):
            raise UsageError("but JSON cannot express a Literal of a plain Enum: make it a StrEnum or IntEnum")
        if not all(each is None or isinstance(each, str | int) for each in schema["expected"]):
            self.handle_invalid_for_json_schema(schema, "")
        return super().literal_schema(schema)

    def enum_schema(self, schema: Any) -> JsonSchemaValue:
        return {"type": "integer"} if issubclass(schema["cls"], Flag) else super().enum_schema(schema)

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


class _ClosedSchema(_Schema):
    """Refuses the keys that pydantic would drop, unless the class sets `extra`. Newer code may have sent them as a new field."""

    def model_schema(self, schema: Any) -> JsonSchemaValue:
        return _closed(super().model_schema(schema), schema, schema["cls"].model_config)

    def dataclass_schema(self, schema: Any) -> JsonSchemaValue:
        return _closed(super().dataclass_schema(schema), schema)

    def typed_dict_schema(self, schema: Any) -> JsonSchemaValue:
        return _closed(super().typed_dict_schema(schema), schema)


def _closed(found: JsonSchemaValue, schema: Any, config: Any = None) -> JsonSchemaValue:
    config = config or getattr(schema.get("cls"), "__pydantic_config__", {})
    if "properties" not in found or "additionalProperties" in found or config.get("extra"):
        return found
    others: JsonSchemaValue = {key: {} for key in _other_keys(schema) if key not in found["properties"]}
    return {**found, "properties": found["properties"] | others, "additionalProperties": False}


def _other_keys(schema: Any) -> Iterator[str]:
    """The keys of a class that its JSON Schema may lack: computed fields, and further names of fields."""
    by_name = any(schema.get("config", {}).get(option) for option in ("populate_by_name", "validate_by_name"))
    while "schema" in schema:  # the class, and its validators
        schema = schema["schema"]
    yield from (each.get("alias") or each["property_name"] for each in schema.get("computed_fields", ()))
    fields = schema.get("fields", {})
    for name, field in fields.items() if isinstance(fields, dict) else [(each["name"], each) for each in fields]:
        alias = field.get("validation_alias") or name
        paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
        yield from (*(path[0] for path in paths), *[name] * by_name)
