"""Converts text and JSON to a form that every store can keep. Pure.

Postgres keeps JSON as jsonb, which has no -0.0 and no exponents. The other stores keep the text. To make them behave alike,
Rota writes to jsonb through `for_jsonb`, and reads the values of users with `loads`.
"""

import json
import re
from decimal import Decimal
from typing import Any

_NUL = re.compile(r"(?<!\\)((?:\\\\)*)\\u0000")
"""Matches an escaped NUL in JSON text. After an odd number of backslashes, `\\u0000` is not one."""
_TEXT_OR_LARGE = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|(\d(?:\.\d+)?e\+\d+)')
"""Matches a float of 1e16 or more as Python writes it (group 1). Also matches JSON strings, in order to skip them."""


def clean(text: str) -> str:
    """Replaces characters that Postgres cannot store: NUL and lone surrogates."""
    return text.replace("\x00", "\ufffd").encode("utf-8", "replace").decode()


def clean_json(text: str) -> str:
    """Replaces characters in JSON text that a jsonb column cannot store."""
    return clean(_NUL.sub(r"\1\\ufffd", text) if "\\u0000" in text else text)


def for_jsonb(text: str) -> str:
    """Writes the large floats of JSON text with a decimal point. Otherwise jsonb would return them as whole numbers."""
    if "e+" not in text:
        return text
    return _TEXT_OR_LARGE.sub(lambda found: f"{Decimal(found[1]):.1f}" if found[1] else found[0], text)


def jsonb_place(key: str) -> tuple[int, str]:
    """Sorts the keys of an object as jsonb does: the shortest first, and then by their bytes."""
    return len(key if key.isascii() else key.encode(errors="surrogatepass")), key


def _distinct(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    by_key = dict(pairs)
    if len(by_key) < len(pairs):
        keys = [key for key, _ in pairs]
        raise ValueError(f"two keys of a dict become {max(by_key, key=keys.count)!r:.100}: use only text as keys")
    return by_key


def _unsigned_zero(text: str) -> float:
    return float(text) or 0.0


loads = json.JSONDecoder(parse_float=_unsigned_zero).decode
"""Returns the value of JSON text as it comes back from every store."""

checked_loads = json.JSONDecoder(object_pairs_hook=_distinct, parse_float=_unsigned_zero).decode
"""The same as `loads`, but raises ValueError if an object has a key twice, as after `json.dumps({1: "a", "1": "b"})`."""


def same(one: object, other: object) -> bool:
    """Whether two JSON values have the same types and content. Unlike `==`, this distinguishes 1, 1.0 and True, as a handler can."""
    return one == other and json.dumps(one, sort_keys=True) == json.dumps(other, sort_keys=True)


def as_text(value: object) -> str:
    """Returns a value from `loads` as the operator `->>` of Postgres returns it.

    >>> as_text({"é": [1e-07, "a"]})
    '{"é": [0.0000001, "a"]}'
    """
    return value if isinstance(value, str) else _as_json(value)


def _as_json(value: object) -> str:
    if isinstance(value, dict):
        return (
            "{" + ", ".join(f"{_as_json(key)}: {_as_json(value[key])}" for key in sorted(value, key=jsonb_place)) + "}"
        )
    if isinstance(value, list):
        return "[" + ", ".join(map(_as_json, value)) + "]"
    if isinstance(value, float):
        return f"{Decimal(for_jsonb(json.dumps(value or 0.0))):f}"
    return json.dumps(value, ensure_ascii=False)
