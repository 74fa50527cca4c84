"""Keeps the digits of the numbers in JSON until a handler's schema shows whether they are for a Decimal."""

import json
from collections.abc import Mapping
from typing import Any

from rota.sched.base.json_schema import Schema, fault, linked, parts, with_decimal_texts


class Digits(float):
    """A number in JSON, with its text. `with_decimals` and `plain` replace it."""

    def __init__(self, text: str) -> None:
        self.text = text


def plain(value: Any) -> Any:
    """Returns a copy of JSON in which each `Digits` is a float."""
    return json.loads(json.dumps(value))


def with_decimals(schema: Mapping[str, Any], value: Any) -> Any:
    """Like `plain`, but a number in the place of a Decimal becomes the text of its digits."""
    schema = linked(schema)
    return with_decimal_texts(schema, plain(_in_unions(schema, value)))


def _in_unions(schema: Schema, value: Any) -> Any:
    """Replaces each number with a fraction by its text if a Decimal can take it. Another alternative may round it."""
    if options := schema.get("anyOf"):
        changed = ((option, each) for option in options if (each := _in_unions(option, value)) != value)
        fits = (each for option, each in changed if not (found := fault(option, plain(each))) or found.wants_decimal)
        return next(fits, value)
    if isinstance(value, Digits) and schema.get("format") == "decimal":
        return value.text
    copy: Any = value.copy() if isinstance(value, dict | list) else value
    for index, inner, entry in parts(schema, value):
        if entry is value[index]:  # and not its key
            copy[index] = _in_unions(inner, entry)
    return copy
