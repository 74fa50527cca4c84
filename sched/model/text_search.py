"""The rule of the filter `search`, as regular expressions that Python and Postgres read alike. Pure."""

import re
from collections.abc import Iterator
from functools import lru_cache

from rota.sched.base.json_schema import UNSET
from rota.sched.base.storable import as_text

SEALED = r"^[0-9a-f]{8}\.[0-9a-f]{32,}$"
"""Matches an encrypted secret. A search skips it, because its random digits would match by chance."""
UNSET_FIELDS = rf'(?<="{UNSET}": )\[("[^"\\]*"(, )?)*\]'
"""Matches the list of a model's unset fields in JSON text. A search skips it, because those are names and not values."""


@lru_cache
def part(text: str) -> str:
    r"""A pattern that finds a text in any letter case, whatever the locale of the database.

    >>> part("Ä.1")
    '[Ää]\\.1'
    """
    return "".join(map(_any_case, text))


def _any_case(character: str) -> str:
    upper = character.upper()
    cases = {
        each for each in (character, character.lower(), upper, upper.lower(), f"A{upper}".lower()[1:]) if len(each) == 1
    }
    return f"[{''.join(sorted(cases))}]" if len(cases) > 1 else re.escape(character)


@lru_cache
def in_value(text: str) -> str:
    """A pattern that finds a text in the value of an argument.

    A number at either end of the text must be whole, so 1234 finds "ORD-1234" and "001234", but not 12345.
    """
    before = "(?<![0-9])0*" if re.match(r"[0-9]+\b", text) else ""
    after = "(?![0-9])" if re.search(r"\b[0-9]+\Z", text) else ""
    return f"{before}{part(text)}{after}"


def in_names(text: str, *names: str | None) -> bool:
    """Whether a text is a part of one of the names."""
    pattern = re.compile(part(text))
    return any(name and pattern.search(name) for name in names)


def in_args(text: str, args: object) -> bool:
    """Whether a text is in a string or a number at any depth of the arguments."""
    pattern = re.compile(in_value(text))
    return any(pattern.search(value) and not re.match(SEALED, value) for value in _values(args))


def _values(args: object) -> Iterator[str]:
    left = [args]
    while left:
        match left.pop():
            case dict(properties):
                left += (value for name, value in properties.items() if name != UNSET)
            case list(items):
                left += items
            case bool() | None:
                pass
            case value:
                yield as_text(value)
