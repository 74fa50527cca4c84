"""The cursors of a connection. They save the work that psycopg would repeat for each call of a statement."""

import re
from functools import lru_cache
from typing import Any

import psycopg

CACHED = 4096
"""psycopg parses the placeholders of a longer statement again at each call."""


class Cursors:
    """Runs statements on one of Rota's own connections. Read the rows of each before the next one."""

    def __init__(self, connection: Any) -> None:
        raw = psycopg.RawCursor if isinstance(connection, psycopg.Connection) else psycopg.AsyncRawCursor
        self._usual, self._raw, self._watch = connection.cursor(), raw(connection), connection.watch

    def execute(self, sql: Any, params: Any) -> Any:
        self._watch.request = sql, params
        if params is None or not isinstance(sql, str) or len(sql) <= CACHED:
            return self._usual.execute(sql, params)
        text, names = numbered(sql)
        return self._raw.execute(text, [params[name] for name in names])


@lru_cache(maxsize=256)
def numbered(sql: str) -> tuple[str, list[str | int]]:
    """A statement with numbered placeholders, and the name or place of each.

    >>> numbered("select %(a)s, %(b)s %% %(a)s"), numbered("select %s, %s")
    (('select $1, $2 % $1', ['a', 'b']), ('select $1, $2', [0, 1]))
    """
    numbers: dict[str | int, int] = {}

    def number(found: re.Match[str]) -> str:
        return "%" if found[0] == "%%" else f"${numbers.setdefault(found[1] or len(numbers), len(numbers) + 1)}"

    return re.sub(r"%%|%(?:\((\w+)\))?[sb]", number, sql), list(numbers)
