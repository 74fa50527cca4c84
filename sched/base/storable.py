"""What every store can keep of a text."""

from __future__ import annotations

import re

_NUL = re.compile(r"(?<!\\)((?:\\\\)*)\\u0000")
"""Matches an escaped NUL in JSON text. After an odd number of backslashes, `\\u0000` is not one."""


def clean(text: str) -> str:
    """Replaces characters that Postgres cannot store: NUL and lone surrogates."""
    return text.replace("\x00", "\ufffd").encode("utf-8", "replace").decode()


def clean_json(text: str) -> str:
    """Replaces characters in JSON text that a jsonb column cannot store."""
    return clean(_NUL.sub(r"\1\\ufffd", text))
