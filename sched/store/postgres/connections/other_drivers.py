"""Runs the store's statements on a caller's connection of psycopg2 or asyncpg, which Rota never imports itself.

An app sets up its connections with codecs of its own, for JSON, times and ids. These must not touch Rota's values. So only text
passes through the driver. Rota's own converters (`loaders.py`) write each parameter as a literal, and read each value of a row.

The classes here have the methods of `PlainRows`, so `driving` runs queries on them.
"""

import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import Any, Self

import psycopg
from psycopg import errors
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import DiagnosticField, Format
from rota.sched.store.postgres.connections.loaders import own_adapters
lazy from rota.sched.store.transaction import Rows

_ESCAPE = re.compile(rb"\\(.)")
_ESCAPED = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}
"""The escapes in the output of COPY."""


def is_of(value: object, module: str, name: str) -> bool:
    """Whether a value is an instance of a class of an optional package."""
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


class _Text:
    """Converts between Python's values and the text of Postgres."""

    rownumber: int | None = None
    """None if the last statement returns no rows."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._convert = Transformer(own_adapters())
        self._rows: Rows = []

    def _filled(self, sql: str, params: Any) -> str:
        """A statement with literals in the place of its parameters."""
        if params is None:
            return sql
        if isinstance(params, Mapping):
            return sql % {name: self._literal(value) for name, value in params.items() if f"%({name})s" in sql}
        return sql % tuple(map(self._literal, params))

    def _literal(self, value: object) -> str:
        """SQL for a value, with the type that psycopg gives it. The prefix E makes it independent of the session's settings."""
        if value is None:
            return "null"
        dumper = self._convert.get_dumper(value, PyFormat.TEXT)
        text = bytes(dumper.dump(value) or b"").decode().replace("\\", "\\\\").replace("'", "''")
        kind = own_adapters().types.get(dumper.oid)
        if kind is None:
            return f"E'{text}'"
        return f"(E'{text}'::{kind.regtype}{'' if kind.oid == dumper.oid else '[]'})"

    def _keep(self, types: Sequence[int], rows: Iterable[Sequence[bytes | None]]) -> None:
        self._convert.set_loader_types(types, Format.TEXT)
        self._rows = [self._convert.load_sequence(row) for row in rows]
        self.rownumber = 0 if types else None


class Psycopg2Rows(_Text):
    """A connection of psycopg2."""

    @property
    def autocommits(self) -> bool:
        """Whether a statement would commit at once."""
        if not self._connection.autocommit or self._connection.get_transaction_status():
            return False
        self.execute("select")  # `with connection:` begins only with its first statement
        return not self._connection.get_transaction_status()

    @property
    def date_style(self) -> str | None:
        style: str | None = self._connection.get_parameter_status("DateStyle")
        return style

    @property
    def database(self) -> str | None:
        name: str | None = self._connection.info.dbname
        return name

    def execute(self, sql: str, params: Any = None) -> Self:
        extensions = sys.modules["psycopg2.extensions"]
        with self._connection.cursor(cursor_factory=extensions.cursor) as cursor:
            extensions.register_type(_as_text(), cursor)
            cursor.execute(self._filled(sql, params))
            types = [column.type_code for column in cursor.description or ()]
            self._keep(types, cursor.fetchall() if types else ())
        return self

    command = execute

    def fetchall(self) -> Rows:
        return self._rows


@cache
def _as_text() -> Any:
    """A typecaster of psycopg2 that leaves the values of all built-in types as text."""
    void = 2278
    oids = (void, *(oid for kind in own_adapters().types for oid in (kind.oid, kind.array_oid) if oid))
    new_type = sys.modules["psycopg2.extensions"].new_type
    return new_type(oids, "ROTA_TEXT", lambda text, _: None if text is None else text.encode())


_COLUMNS: dict[str, list[int]] = {}
"""The types of the columns of each statement that has run on asyncpg."""


class AsyncpgRows(_Text):
    """A connection of asyncpg. Rows come through COPY, which is asyncpg's only way around the codecs of a connection.

    No statement stays prepared, so this works behind a pooler, and leaves the app's statements in the connection's cache.
    """

    @property
    def autocommits(self) -> bool:
        """Whether a statement would commit at once."""
        return not self._connection.is_in_transaction()

    @property
    def date_style(self) -> str | None:
        return getattr(self._connection.get_settings(), "DateStyle", None)

    @property
    def database(self) -> str | None:
        params = getattr(self._connection, "_params", None)  # asyncpg has no public name for it
        return getattr(params, "database", None)

    async def execute(self, sql: str, params: Any = None) -> Self:
        filled = self._filled(sql, params)
        if sql not in _COLUMNS:
            described = await self._connection.prepare(filled, name="")
            _COLUMNS[sql] = [column.type.oid for column in described.get_attributes()]
        output = bytearray()

        async def collect(data: bytes) -> None:
            output.extend(data)

        if _COLUMNS[sql]:
            await self._connection.copy_from_query(f"{filled}\n", output=collect)
        else:
            await self._connection.execute(filled)
        self._keep(_COLUMNS[sql], (list(map(_field, line.split(b"\t"))) for line in bytes(output).split(b"\n")[:-1]))
        return self

    async def command(self, sql: str) -> None:
        await self._connection.execute(sql)

    async def fetchall(self) -> Rows:
        return self._rows


def _field(text: bytes) -> bytes | None:
    r"""A value in the output of COPY.

    >>> _field(rb"a\tb\\n"), _field(rb"\N"), _field(rb"\\N")
    (b'a\tb\\n', None, b'\\N')
    """
    return None if text == rb"\N" else _ESCAPE.sub(lambda found: _ESCAPED.get(found[1], found[1]), text)


def as_psycopg(error: BaseException) -> psycopg.Error | None:
    """The error that psycopg raises for the same answer of the server. None if the error has another origin."""
    source: Any = error
    if isinstance(error, psycopg.Error):
        return error
    if is_of(error, "psycopg2", "Error"):
        state, source = source.pgcode, source.diag
    elif is_of(error, "asyncpg", "PostgresError"):
        state = source.sqlstate
    else:
        return None
    try:
        kind = errors.lookup(state or "")
    except KeyError:
        kind = psycopg.OperationalError
    names = {DiagnosticField.TABLE_NAME: source.table_name, DiagnosticField.CONSTRAINT_NAME: source.constraint_name}
    twin = kind(str(error), info={field: name and name.encode() for field, name in names.items()})
    twin.__cause__ = error
    return twin
