"""The cause of a death: its reason without hosts, addresses, paths and ids. Pure.

The patterns mean the same in Python and in Postgres, which builds its SQL from them (`postgres/fragments.py`). So they have no
classes that depend on a locale, no lookarounds, and no alternatives that could end in different places.
"""

from __future__ import annotations

import re
from functools import lru_cache

from rota.sched.model.filters import one_line

READ, KEPT = 1_000, 200
"""A cause comes from this many characters of the reason, and has at most that many."""

_QUOTES = r"\u0022\u0027"
PHRASES = (
    (rf"[{_QUOTES}](?:/|[A-Za-z]:\\)[^{_QUOTES}]*[{_QUOTES}]", "0"),  # a quoted path, which can have spaces
    (rf"([Hh]ost(?: ?name)?|[Ss]erver(?: at| on)?|resolve| id| ID) [{_QUOTES}][^ ]*", r"\1 0"),
    (r"([Cc]onnection to) [^ ]+ (timed out)", r"\1 0 \2"),
    (r"((?:^| )[Hh]ost(?:name)?:) [^ ]+", r"\1 0"),
)
"""Patterns that span words, each with its replacement. The digit makes the word vary."""

_MARKS = (
    "[0-9]",
    "/[a-z]|/[^ ]{2}",  # a path or URL, but not I/O
    r"[A-Za-z]:\\|\\\\",  # a path of Windows
    "[^ ]@[^ ]",
    "localhost",
    "(?:host|hostname|server|address|path|file|id)=",
    "[a-f]{8}|[A-F]{8}|[a-fA-F]{2}:[a-fA-F]{2}:|[a-f]{4}:[a-f:]",  # hexadecimal, by chance without a digit
    "[a-z]_[a-z]*[A-Z]",  # cus_NffrFeUf
)
_DOTTED = r"[^ .]\.(?:[a-z]{2,}|[A-Z]{2,})(?:\.|[^A-Za-z_(. ][^ ]*|\.[^A-Za-z ][^ ]*)?"
"""The end of the name of a host or file. The names of classes and calls do not match."""
VARIES = f"(?:(?:{'|'.join(_MARKS)})[^ ]*|{_DOTTED}) "
"""Matches the end of a word that differs from run to run, with the space after it."""

EXACT = " [v2]"
"""Ends a cause that is also the `numbered` text of other runs, so that it does not select them. Neither has a digit of its own."""

_TO_ZERO = str.maketrans("123456789", "000000000")
_PHRASES = [(re.compile(pattern), replacement) for pattern, replacement in PHRASES]
_VARIES = re.compile(VARIES)


def cause_of(reason: str) -> str:
    """The cause of death: `user 7 is unknown to db.example.com` becomes `user # is unknown to #`.

    It is one line and never empty, so that it can pass through a form or a shell and still select its runs.
    """
    return _cause(reason[:READ].translate(_TO_ZERO))


@lru_cache(maxsize=10_000)
def _cause(reason: str) -> str:
    text = one_line(reason)
    for pattern, replacement in _PHRASES:
        text = pattern.sub(replacement, text)
    return " ".join(["#" if "0" in word else _word(word) for word in text.split()])[:KEPT].rstrip() or "#"


@lru_cache(maxsize=10_000)
def _word(word: str) -> str:
    return "#" if _VARIES.search(f"{word} ") else word


def numbered(reason: str) -> str:
    """The cause as earlier releases print it: only words with a digit are replaced. Users have such texts in their scripts."""
    return _numbered(reason[:KEPT].translate(_TO_ZERO))


@lru_cache(maxsize=10_000)
def _numbered(reason: str) -> str:
    return " ".join(["#" if "0" in word else word for word in reason.split()]) or "#"


def has_cause(reason: str, cause: str) -> bool:
    """Whether the filter `cause` selects a run with this reason."""
    return cause_of(reason) == cause.replace(EXACT, "") or numbered(reason) == cause
