"""Checks JSON values and explains errors: the place, the value, and what to give instead. Pure.

`check_json` rejects values that JSON or the store cannot hold, and `as_json` converts dates, UUIDs and other types to
JSON. The library jsonschema-rs decides whether a value fits a JSON Schema, and `fault` says why it does not. The library's
own error for `anyOf` names no remedy, and contains every error of every branch: 100 MB for a list of 50,000 wrong items.

`check_json` and `fault` stop at the first error, and check a value before its parts. So a list of 250,000 wrong items
costs no more than a list of one.
"""

import json
import math
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import date, time
from decimal import Decimal
from functools import cached_property, lru_cache, reduce
from operator import getitem
from typing import Any, NamedTuple
from urllib.parse import quote

from rota.sched.base.arguments import check_storable, quoted
from rota.sched.base.durations import instant
from rota.sched.base.errors import UsageError
from rota.sched.base.least_size import LISTS, least_size
from rota.sched.base.sealing import SEAL, is_secret
from rota.sched.base.sizes import FAR, args_limit
from rota.sched.base.storable import clean
lazy from jsonschema_rs import Draft202012Validator, Validator

_DEEPEST = 64
_WIDEST = 1024
"""The largest whole number, in bits."""
_EXACT = 2**53
"""From this size on, floats can no longer represent every whole number."""

UNSET = "rota:unset"
"""A reserved key that any object may have.

It lists the fields of a pydantic model that the caller has not set (`handlers/conversion.py`).
"""
ONLY_ARGUMENTS = "Rota stores a secret only in an argument whose annotation has SecretStr or SecretBytes in that place"


def is_simple(value: object) -> bool:
    """Whether a value is ASCII text or a small whole number, which need no further check. Most arguments are."""
    if type(value) is str:
        return value.isascii() and "\0" not in value
    return type(value) is int and value.bit_length() <= _WIDEST


def check_json(value: object, path: str, depth: int = 0, *, secrets: bool = False) -> None:  # noqa: C901 - a call for each item would be slow
    """Raises UsageError for a value that JSON or the store cannot hold. `path` is the name of the value in the message.

    secrets: the caller encrypts each `SecretStr` and `SecretBytes`.
    """
    if depth > _DEEPEST:
        raise UsageError(f"{path[:200]} is nested deeper than {_DEEPEST} levels: pass a reference to it instead")
    if isinstance(value, list):
        for n, item in enumerate(value):
            if depth == _DEEPEST or not is_simple(item):
                check_json(item, f"{path}[{n}]", depth + 1, secrets=secrets)
    elif isinstance(value, dict):
        for key, item in value.items():
            if type(key) is not str or not key.isascii() or "\0" in key:
                _check_key(key, path)
            if depth == _DEEPEST or not is_simple(item):
                check_json(item, f"{path}.{key}", depth + 1, secrets=secrets)
    elif isinstance(value, str):
        check_storable(value, path)
    elif value is not None and not (secrets and is_secret(value)):
        _check_number(value, path)


def _check_key(key: object, path: str) -> None:
    if not isinstance(key, str):
        raise UsageError(f"{path} has the key {quoted(key)}: keys of JSON objects are text, use str(...)")
    check_storable(key, f"a key of {path}")


def _check_number(value: object, path: str) -> None:
    if not isinstance(value, int | float):
        if is_secret(value):
            raise UsageError(f"{path} is a {type(value).__name__}: {ONLY_ARGUMENTS}")
        remedy = "pass list(...)" if isinstance(value, tuple | set | frozenset) else "pass an id or text instead"
        raise UsageError(
            f"{path} is {quoted(value)}, a {type(value).__name__}: "
            "Rota stores only JSON values (str, int, float, bool, None, list, dict), unless the function's parameter or result "
            f"is annotated with another type; {remedy}"
        )
    if isinstance(value, int) and value.bit_length() > _WIDEST:
        raise UsageError(f"{path} is a whole number of more than {_WIDEST} bits: pass it as text")
    if isinstance(value, float) and not math.isfinite(value):
        raise UsageError(f"{path} is {value!r}, which JSON cannot express: pass None or text instead")


def as_json(value: Any, path: str) -> Any:
    """Returns the JSON for a value: text for a date, UUID or Decimal, an object for a dataclass or pydantic model.

    Raises UsageError if the value cannot be converted. `path` is the name of the value in the message.
    """
    try:
        check_json(value, path)
    except UsageError:
        from pydantic_core import to_jsonable_python  # noqa: PLC0415 - most values are JSON already

        read: dict[int, list[Any]] = {}
        _check_size(value, path, read)  # a generator may be endless
        try:
            converted = to_jsonable_python(_with_items(value, read) if read else value)
        except ValueError, RecursionError:
            converted = None
        if converted is None:
            raise
        _check_size(converted, path)
        check_json(converted, path)
        return converted
    return value


def _check_size(value: object, path: str, read: dict[int, list[Any]] | None = None) -> None:
    if least_size(value, most := FAR * args_limit(), read=read) > most:
        raise UsageError(f"{path} has more than {most} bytes of JSON: store it elsewhere and pass a reference")


def _with_items(value: Any, read: Mapping[int, list[Any]]) -> Any:
    """Returns a copy of a value in which each iterator is replaced by the items that `least_size` read from it."""
    value = read.get(id(value), value)
    if isinstance(value, dict):
        return {key: _with_items(each, read) for key, each in value.items()}
    return [_with_items(each, read) for each in value] if isinstance(value, LISTS) else value


class Format(NamedTuple):
    """A format of text, such as a date, a UUID or a decimal.

    words: a description with an example, for messages.
    pattern: a regular expression for the whole text.
    read: a function that raises UsageError or ValueError for texts such as '2026-02-30'.
    """

    words: str
    pattern: str
    read: Callable[[str], object] = str

    def has(self, text: str) -> bool:
        if not re.fullmatch(self.pattern, text, re.ASCII):
            return False
        try:
            self.read(text)
        except UsageError, ValueError:
            return False
        return True


_INSTANT = r"\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d(:[0-5]\d(\.\d{1,6})?)?([Zz]|[+-]\d\d:?\d\d)"
"""A time with an offset, in a handler's argument.

The parser `instant` alone would drop digits beyond microseconds, but an argument must arrive unchanged.
"""
_DAYS = r"([0-2]?\d{1,6}Y)?(\d{1,6}W)?(\d{1,8}D)?"
_HOURS = r"(\d{1,8}H)?(\d{1,8}M)?(\d{1,8}(\.\d{1,6})?S)?"

FORMATS = {
    "date-time": Format(
        "a time with its offset, such as '2026-12-01T09:00:00+01:00'", _INSTANT, lambda x: instant(x, "")
    ),
    "date": Format("a date, such as '2026-12-01'", r"\d{4}-\d\d-\d\d", date.fromisoformat),
    "time": Format(
        "a time of day, such as '09:00'", r"\d\d:\d\d(:\d\d(\.\d{1,6})?)?(Z|[+-]\d\d:\d\d)?", time.fromisoformat
    ),
    "duration": Format(
        "an ISO 8601 duration, such as 'PT90S' or 'P1DT12H'", rf"[+-]?P(?=\d|T\d){_DAYS}(T(?=\d){_HOURS})?"
    ),
    "uuid": Format(
        "a UUID, such as '0199c1d2-7b31-7c0e-8000-000000000001'", r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
    ),
    "decimal": Format("a number as text, such as '19.90'", r"[+-]?\d+(\.\d+)?([eE][+-]?\d{1,6})?"),
}
"""The formats that Rota checks, by their names in JSON Schema. `decimal` is Rota's own."""


_KINDS = {
    "integer": "a whole number",
    "number": "a number",
    "string": "text",
    "boolean": "true or false",
    "null": "null",
    "array": "a list",
    "object": "an object",
}
_BOUNDS = {
    "minimum": "at least {}",
    "exclusiveMinimum": "above {}",
    "maximum": "at most {}",
    "exclusiveMaximum": "below {}",
    "pattern": "matching {}",
    "minLength": "of {} or more characters",
    "maxLength": "of at most {} characters",
    "minItems": "of {} or more items",
    "maxItems": "of at most {} items",
}
_OWN = {"type", "format", "enum", "const", "required", *_BOUNDS}
"""The keywords about a value itself."""
_NESTED = {"items", "prefixItems", "additionalProperties", "propertyNames", "anyOf", "if", "then"}
"""The keywords that contain a schema, or a list of schemas."""


class Schema(dict[str, Any]):
    """A JSON Schema from `linked`, or a part of it."""

    source: Mapping[str, Any]
    """The same schema with `$ref` and `$defs`."""

    def accepts(self, value: Any) -> bool:
        try:
            return not self or self._validator.is_valid(value)
        except ValueError:  # the library takes no subclass of str or float, and no lone surrogate
            return self._validator.is_valid(json.loads(clean(json.dumps(value, ensure_ascii=False))))

    @cached_property
    def has_secrets(self) -> bool:
        """Whether a value can contain a secret."""
        found, seen = list[Any]([self]), set[int]()
        for part in found:
            if isinstance(part, list):
                found += part
            elif isinstance(part, dict) and id(part) not in seen:
                seen.add(id(part))
                found += [*(part[key] for key in part.keys() & _NESTED), *part.get("properties", {}).values()]
        return any(isinstance(part, dict) and marks_secret(part) for part in found)

    @cached_property
    def _validator(self) -> Validator:
        return Draft202012Validator(
            _checked(self.source),
            formats={name: each.has for name, each in FORMATS.items()},
            validate_formats=True,
            keywords={"pythonPattern": _Pattern},
            offline=True,
        )


def marks_secret(schema: Mapping[str, Any]) -> bool:
    """Whether pydantic has written a schema for `SecretStr` or `SecretBytes`."""
    return schema.get("format") == "password" and schema.get("writeOnly") is True


class _Pattern:
    r"""The keyword `pattern` as Python reads it. In JSON Schema, `\w` would match only ASCII, unlike in pydantic."""

    def __init__(self, _schema: object, pattern: str, _path: object) -> None:
        self._search = re.compile(pattern).search

    def validate(self, instance: object) -> None:
        if isinstance(instance, str) and not self._search(instance):
            raise ValueError


def _checked(part: Any) -> Any:
    """Returns a schema with only the keywords that `fault` can explain. A model may add any others, even invalid ones."""
    if not isinstance(part, dict):
        return [*map(_checked, part)] if isinstance(part, list) else part
    if marks_secret(part):  # pydantic checks its length, once it is decrypted
        return {"type": ["string", "object"], "required": [SEAL], "maxProperties": 1}
    kept = {key: _checked(each) if key in _NESTED else each for key, each in part.items() if key in _OWN | _NESTED}
    for key in part.keys() & {"properties", "$defs"}:
        kept[key] = {name: _checked(each) for name, each in part[key].items()}
    if "properties" in kept:
        kept["properties"][UNSET] = True
    if "pattern" in kept:
        kept["pythonPattern"] = kept.pop("pattern")
    if kept.get("format") not in FORMATS:
        kept.pop("format", None)
    return {"$ref": quote(part["$ref"], "#/$"), "$defs": kept.get("$defs", {})} if _entry(part) else kept


def _entry(part: Mapping[str, Any]) -> str | None:
    """The entry of `$defs` to which a schema refers. Rota ignores any other reference."""
    before, _, name = str(part.get("$ref")).rpartition("/")
    return name if before == "#/$defs" else None


def linked(schema: Mapping[str, Any]) -> Schema:
    """Returns a schema in which each `$ref` is replaced by the entry of `$defs` itself. Equal schemas are compiled once.

    For a recursive type, such as a tree, the result is a cyclic structure.
    """
    return schema if isinstance(schema, Schema) else _linked(json.dumps(schema))


def _without_flag(part: dict[str, Any]) -> dict[str, Any]:
    """`Field(required=True)` of pydantic adds a flag to the schema, where JSON Schema wants a list of names."""
    return {key: each for key, each in part.items() if key != "required" or not isinstance(each, bool)}


@lru_cache(maxsize=4096)
def _linked(text: str) -> Schema:
    entries = (whole := json.loads(text, object_hook=_without_flag)).pop("$defs", {})
    found: dict[int, Schema] = {}

    def resolve(part: Any) -> Any:
        if not isinstance(part, dict):
            return [*map(resolve, part)] if isinstance(part, list) else part
        if name := _entry(part):
            return resolve(entries[name])
        if id(part) not in found:
            found[id(part)] = schema = Schema(part)  # registered before it is filled, because it can refer to itself
            schema.source = {**part, "$defs": entries}
            schema.update({key: resolve(part[key]) for key in part.keys() & _NESTED})
            if "properties" in part:
                schema["properties"] = {name: resolve(each) for name, each in part["properties"].items()}
        return found[id(part)]

    schema: Schema = resolve(whole)
    return schema


class Fault(NamedTuple):
    """The first part of a value that does not match its schema.

    steps: the path from the whole value to the part, as property names and indexes.
    keyword: the keyword of the schema that the part violates.
    schema: the schema of the part.
    value: the part.
    """

    steps: tuple[str | int, ...]
    keyword: str
    schema: Mapping[str, Any]
    value: Any

    @property
    def name(self) -> str:
        """The first missing property (keyword `required`) or unknown property (`additionalProperties`)."""
        if self.keyword == "required":
            return next(str(name) for name in self.schema["required"] if name not in self.value)
        return min(_unknown(self.schema, self.value))

    @property
    def wants_decimal(self) -> bool:
        """Whether the part has the place of a Decimal."""
        return any(each.get("format") == "decimal" for each in self.schema.get("anyOf", [self.schema]))

    def text(self, root: str) -> str:
        """Describes the fault with its value and the remedy. `root` is the name of the whole value."""
        return ": ".join(self.problem_and_remedy(root))

    def problem_and_remedy(self, root: str) -> tuple[str, str]:
        path = root
        for key in self.steps:
            path += f"[{key}]" if isinstance(key, int) else f".{key}"
        path = path.removeprefix(".")[:200]
        if self.keyword == "required":
            return f"{path} lacks {self.name!r}", "add it"
        if self.keyword == "rounded":
            whole = "write a whole number of this size without a point or an exponent"
            remedy = (
                whole if isinstance(self.value, float) else "give a number that fits a float, or annotate it as int"
            )
            return f"{path} is {quoted(self.value)}, which would be rounded", remedy
        if self.keyword == "additionalProperties":
            known = ", ".join(self.schema.get("properties", ())) or "none"
            return f"{path} has an unknown field {self.name!r}", f"use only {known}"
        return f"{path} is {quoted(self.value)}", f"give {_wanted(self.schema)}"


def fault(schema: Mapping[str, Any], value: Any) -> Fault | None:
    """Returns the first fault of a value, which is always the same for the same value. None if the value is valid."""
    return None if (schema := linked(schema)).accepts(value) else _explained(schema, value)


def _explained(schema: Schema, value: Any) -> Fault:
    for keyword, wanted in schema.items():
        if keyword in _OWN and not linked({keyword: wanted}).accepts(value):
            return Fault((), keyword, schema, value)
    if "anyOf" in schema:
        return _choice(schema, value)
    if "if" in schema and schema["if"].accepts(value):
        return _explained(schema["then"], value)
    if isinstance(value, dict) and schema.get("additionalProperties") is False and _unknown(schema, value):
        return Fault((), "additionalProperties", schema, value)
    for key, inner, part in parts(schema, value):
        if (found := fault(inner, part)) is not None:
            return found._replace(steps=(key, *found.steps))
    return Fault((), "", schema, value)


def with_decimal_texts(schema: Schema, value: Any) -> Any:
    """Replaces each whole number in the place of a Decimal by its text. Changes the given JSON, and returns it."""
    whole: Any = [value]
    while (found := fault(schema, whole[0])) and type(found.value) is int and found.wants_decimal:
        *steps, last = 0, *found.steps
        reduce(getitem, steps, whole)[last] = str(found.value)
    return whole[0]


def rounded(schema: Schema, value: Any) -> Fault | None:
    """Returns a fault for the first number in a valid value that would change when converted to its schema's type.

    The type is int or float. Every large float for an int counts, because the JSON parser may already have rounded it.
    """
    if not schema or not (isinstance(value, list | dict) or (isinstance(value, int | float) and abs(value) >= _EXACT)):
        return None
    if "anyOf" in schema:
        faults = [rounded(branch, value) for branch in schema["anyOf"] if branch.accepts(value)]
        return faults[0] if faults and all(faults) else None
    if schema.get("type") == "integer" and isinstance(value, float):
        return Fault((), "rounded", schema, value)
    if schema.get("type") == "number" and isinstance(value, int) and not _is_float(value):
        return Fault((), "rounded", schema, value)
    for key, inner, part in parts(schema, value):
        if (found := rounded(inner, part)) is not None:
            return found._replace(steps=(key, *found.steps))
    return None


def _is_float(number: int) -> bool:
    """Whether a whole number equals a float, exactly or in the float's shortest decimal form.

    The second case arises because Postgres returns 1e300 as a whole number.
    """
    return abs(number) <= sys.float_info.max and number in {float(number), Decimal(repr(float(number)))}


def _unknown(schema: Mapping[str, Any], value: Mapping[str, Any]) -> list[str]:
    return [str(name) for name in value if name not in schema.get("properties", ()) and name != UNSET]


def parts(schema: Schema, value: Any) -> Iterator[tuple[str | int, Schema, Any]]:
    """Yields the parts of a value that have a schema: the name or index of the part, its schema, and the part."""
    if isinstance(value, dict):
        known, others = schema.get("properties", {}), schema.get("additionalProperties")
        names = schema.get("propertyNames")
        for name, part in value.items():
            if names is not None:
                yield name, names, name
            inner = None if name == UNSET else known.get(name, others)
            if isinstance(inner, Schema):
                yield name, inner, part
    elif isinstance(value, list):
        first = schema.get("prefixItems", ())
        for n, item in enumerate(value):
            inner = first[n] if n < len(first) else schema.get("items")
            if isinstance(inner, Schema):
                yield n, inner, item


def _choice(schema: Schema, value: Any) -> Fault:
    """Returns the fault in the branch that the user meant: the only one whose type and required properties fit."""
    faults = (_explained(branch, value) for branch in schema["anyOf"])
    close = [each for each in faults if each.steps or each.keyword not in {"type", "required", "enum", "const"}]
    return close[0] if len(close) == 1 else Fault((), "anyOf", schema, value)


def _wanted(schema: Mapping[str, Any]) -> str:
    """Describes the values that a schema accepts: `a whole number at least 1`, `one of 'a', 'b'`."""
    if "const" in schema:
        return repr(schema["const"])
    if "enum" in schema:
        return "one of " + ", ".join(map(repr, schema["enum"]))
    if "anyOf" in schema:
        return _either(schema["anyOf"])
    if "prefixItems" in schema:
        return f"a list of {len(schema['prefixItems'])} items"
    if schema.get("format") in FORMATS and "description" not in schema:
        return FORMATS[schema["format"]].words
    bounds = [text.format(schema[name]) for name, text in _BOUNDS.items() if name in schema]
    if "description" in schema:
        bounds.append(f"({schema['description']})")
    if schema.get("required"):
        bounds.append("with " + " and ".join(map(repr, schema["required"])))
    kinds = [kind] if isinstance(kind := schema.get("type", []), str) else kind
    return " ".join([" or ".join(_KINDS[each] for each in kinds) or "another value", *bounds])


def _either(branches: Sequence[Mapping[str, Any]]) -> str:
    """Describes the alternatives of `anyOf`. If several are objects, names each by its first required property."""
    first = [repr(each["required"][0]) for each in branches if each.get("required")]
    if len(first) < 2:
        return " or ".join(dict.fromkeys(map(_wanted, branches)))
    words = [_wanted(each) for each in branches if not each.get("required")]
    return " or ".join(dict.fromkeys([*words, f"an object with just one of {', '.join(first)}"]))
