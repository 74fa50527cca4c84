"""Checks JSON values and explains errors: the place, the value, and what to give instead. Pure.

`check_json` rejects values that JSON or the store cannot hold, and `as_json` converts dates, UUIDs and other types to
JSON. `fault` validates a value against a JSON Schema. It supports the keywords that the schemas of messages and
handlers use. General validators report "is not valid under any of the given schemas" for `anyOf`, while `fault` finds
the branch that the user probably meant.

`check_json` and `fault` stop at the first error, and check a value before its members. So a list of 250,000 wrong items
costs no more than a list of one.
"""

from __future__ import annotations

import math
import operator
import re
import sys
from datetime import date, time
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.arguments import check_storable, quoted
from rota.sched.base.durations import instant
from rota.sched.base.errors import UsageError
from rota.sched.base.least_size import LISTS, least_size
from rota.sched.base.sizes import FAR, args_limit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

_DEEPEST = 64
_WIDEST = 1024
"""The largest whole number, in bits."""
_EXACT = 2**53
"""From this size on, floats can no longer represent every whole number."""

UNSET = "rota:unset"
"""A reserved key that any object may have.

It lists the fields of a pydantic model that the caller has not set (`handlers/conversion.py`).
"""


def is_simple(value: object) -> bool:
    """Whether a value is ASCII text or a small whole number, which need no further check. Most arguments are."""
    if type(value) is str:
        return value.isascii() and "\0" not in value
    return type(value) is int and value.bit_length() <= _WIDEST


def check_json(value: object, path: str, depth: int = 0) -> None:  # noqa: C901 - a call for each item would be slow
    """Raises UsageError for a value that JSON or the store cannot hold. `path` is the name of the value in the message."""
    if depth > _DEEPEST:
        raise UsageError(f"{path[:200]} is nested deeper than {_DEEPEST} levels: pass a reference to it instead")
    if isinstance(value, list):
        for n, item in enumerate(value):
            if depth == _DEEPEST or not is_simple(item):
                check_json(item, f"{path}[{n}]", depth + 1)
    elif isinstance(value, dict):
        for key, item in value.items():
            if type(key) is not str or not key.isascii() or "\0" in key:
                _check_key(key, path)
            if depth == _DEEPEST or not is_simple(item):
                check_json(item, f"{path}.{key}", depth + 1)
    elif isinstance(value, str):
        check_storable(value, path)
    elif value is not None:
        _check_number(value, path)


def _check_key(key: object, path: str) -> None:
    if not isinstance(key, str):
        raise UsageError(f"{path} has the key {quoted(key)}: keys of JSON objects are text, use str(...)")
    check_storable(key, f"a key of {path}")


def _check_number(value: object, path: str) -> None:
    if not isinstance(value, int | float):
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
        except (ValueError, RecursionError):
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
        except (UsageError, ValueError):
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


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _same(value: object, wanted: object) -> bool:
    """Compares two values as JSON does: true is not 1."""
    return value == wanted and isinstance(value, bool) == isinstance(wanted, bool)


_KINDS: dict[str, tuple[str, Callable[[Any], bool]]] = {
    "integer": ("a whole number", lambda value: _is_number(value) and value == value // 1),
    "number": ("a number", _is_number),
    "string": ("text", lambda value: isinstance(value, str)),
    "boolean": ("true or false", lambda value: isinstance(value, bool)),
    "null": ("null", lambda value: value is None),
    "array": ("a list", lambda value: isinstance(value, list)),
    "object": ("an object", lambda value: isinstance(value, dict)),
}
"""The types of JSON Schema, each with its description and a test for values."""

_BOUNDS: dict[str, tuple[str, str, Callable[[Any, Any], object]]] = {
    "minimum": ("at least {}", "number", operator.ge),
    "exclusiveMinimum": ("above {}", "number", operator.gt),
    "maximum": ("at most {}", "number", operator.le),
    "exclusiveMaximum": ("below {}", "number", operator.lt),
    "pattern": ("matching {}", "string", lambda value, pattern: re.search(pattern, value)),
    "minLength": ("of {} or more characters", "string", lambda value, least: len(value) >= least),
    "maxLength": ("of at most {} characters", "string", lambda value, most: len(value) <= most),
    "minItems": ("of {} or more items", "array", lambda value, least: len(value) >= least),
    "maxItems": ("of at most {} items", "array", lambda value, most: len(value) <= most),
}
"""The keywords that limit a value, each with its description, its type, and a test for values."""


def _listed(kinds: str | list[str]) -> list[str]:
    return [kinds] if isinstance(kinds, str) else kinds


def _fits(keyword: str, wanted: Any, value: Any) -> bool:
    """Whether a value satisfies one keyword of its schema. `_parts` handles the keywords about nested values."""
    if keyword == "type":
        return any(_KINDS[kind][1](value) for kind in _listed(wanted))
    if keyword in _BOUNDS:
        _, kind, holds = _BOUNDS[keyword]
        return not _KINDS[kind][1](value) or bool(holds(value, wanted))
    if keyword == "format":
        return wanted not in FORMATS or not isinstance(value, str) or FORMATS[wanted].has(value)
    if keyword == "enum":
        return any(_same(value, each) for each in wanted)
    if keyword == "const":
        return _same(value, wanted)
    return keyword != "required" or not isinstance(value, dict) or all(name in value for name in wanted)


class Fault(NamedTuple):
    """The first part of a value that does not match its schema.

    steps: the path from the whole value to the part, as member names and indexes.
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
        """The first missing member (keyword `required`) or unknown member (`additionalProperties`)."""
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
        for step in self.steps:
            path += f"[{step}]" if isinstance(step, int) else f".{step}"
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
            return f"{path} has an unknown member {self.name!r}", f"use only {known}"
        return f"{path} is {quoted(self.value)}", f"give {_wanted(self.schema)}"


def fault(schema: Mapping[str, Any], value: Any) -> Fault | None:
    """Returns the first fault of a value, which is always the same for the same value. None if the value is valid."""
    for keyword, wanted in schema.items():
        if not _fits(keyword, wanted, value):
            return Fault((), keyword, schema, value)
    if "anyOf" in schema:
        return _choice(schema, value)
    if "if" in schema and fault(schema["if"], value) is None:
        return fault(schema["then"], value)
    if isinstance(value, dict) and schema.get("additionalProperties") is False and _unknown(schema, value):
        return Fault((), "additionalProperties", schema, value)
    for step, inner, member in parts(schema, value):
        found = fault(inner, member)
        if found is not None:
            return found._replace(steps=(step, *found.steps))
    return None


def rounded(schema: Mapping[str, Any], value: Any) -> Fault | None:
    """Returns a fault for the first number in a valid value that would change when converted to its schema's type.

    The type is int or float. Every large float for an int counts, because the JSON parser may already have rounded it.
    """
    if not schema or not (isinstance(value, list | dict) or (_is_number(value) and abs(value) >= _EXACT)):
        return None
    if "anyOf" in schema:
        faults = [rounded(branch, value) for branch in schema["anyOf"] if fault(branch, value) is None]
        return faults[0] if faults and all(faults) else None
    if schema.get("type") == "integer" and isinstance(value, float):
        return Fault((), "rounded", schema, value)
    if schema.get("type") == "number" and isinstance(value, int) and not _is_float(value):
        return Fault((), "rounded", schema, value)
    for step, inner, member in parts(schema, value):
        if (found := rounded(inner, member)) is not None:
            return found._replace(steps=(step, *found.steps))
    return None


def _is_float(number: int) -> bool:
    """Whether a whole number equals a float, exactly or in the float's shortest decimal form.

    The second case arises because Postgres returns 1e300 as a whole number.
    """
    return abs(number) <= sys.float_info.max and number in {float(number), Decimal(repr(float(number)))}


def linked(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns a schema for `fault`, in which each `$ref` is replaced by the entry of `$defs` itself.

    For a recursive type, such as a tree, the result is a cyclic structure.
    """
    entries = schema.get("$defs")
    if entries is None:
        return schema
    found: dict[str, dict[str, Any]] = {}

    def link(part: Any) -> Any:
        if isinstance(part, list):
            return [link(each) for each in part]
        if not isinstance(part, dict):
            return part
        if not isinstance(part.get("$ref"), str):
            return {key: link(each) for key, each in part.items() if key != "$defs"}
        name = part["$ref"].rpartition("/")[2]
        if name not in found:
            found[name] = {}  # registered before it is filled, because the entry can refer to itself
            found[name].update(link(entries[name]))
        return found[name]

    whole: dict[str, Any] = link(schema)
    return whole


def _unknown(schema: Mapping[str, Any], value: Mapping[str, Any]) -> list[str]:
    return [str(name) for name in value if name not in schema.get("properties", ()) and name != UNSET]


def parts(schema: Mapping[str, Any], value: Any) -> Iterator[tuple[str | int, Mapping[str, Any], Any]]:
    """Yields the members of a value that have a schema: the step to the member, its schema, and the member."""
    if isinstance(value, dict):
        known, others = schema.get("properties", {}), schema.get("additionalProperties")
        names = schema.get("propertyNames")
        for name, member in value.items():
            if names is not None:
                yield name, names, name
            inner = None if name == UNSET else known.get(name, others)
            if isinstance(inner, dict):
                yield name, inner, member
    elif isinstance(value, list):
        first = schema.get("prefixItems", ())
        for n, item in enumerate(value):
            inner = first[n] if n < len(first) else schema.get("items")
            if isinstance(inner, dict):
                yield n, inner, item


def _choice(schema: Mapping[str, Any], value: Any) -> Fault | None:
    """Returns the fault in the branch that the user meant: the only branch that has the value's type and required members."""
    close = []
    for branch in schema["anyOf"]:
        found = fault(branch, value)
        if found is None:
            return None
        if found.steps or found.keyword not in {"type", "required", "enum", "const"}:
            close.append(found)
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
    bounds = [text.format(schema[name]) for name, (text, *_) in _BOUNDS.items() if name in schema]
    if "description" in schema:
        bounds.append(f"({schema['description']})")
    if schema.get("required"):
        bounds.append("with " + " and ".join(map(repr, schema["required"])))
    kinds = " or ".join(_KINDS[kind][0] for kind in _listed(schema.get("type", [])))
    return " ".join([kinds or "another value", *bounds])


def _either(branches: Sequence[Mapping[str, Any]]) -> str:
    """Describes the alternatives of `anyOf`. If several are objects, names each by its first required member."""
    first = [repr(each["required"][0]) for each in branches if each.get("required")]
    if len(first) < 2:
        return " or ".join(dict.fromkeys(map(_wanted, branches)))
    words = [_wanted(each) for each in branches if not each.get("required")]
    return " or ".join(dict.fromkeys([*words, f"an object with just one of {', '.join(first)}"]))
