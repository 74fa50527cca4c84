"""Records the writes of an attempt (`ctx.write`), and the jobs that follow it (`ctx.follow`). `group_commit.py` commits them.

The handler goes on after a call, and may change its objects. So each write gets a copy of its values.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from contextvars import copy_context
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import UUID
from weakref import WeakKeyDictionary

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.handlers.context import CURRENT
from rota.sched.model import sql_text
from rota.sched.store.user_writes import Write

if TYPE_CHECKING:
    from collections.abc import Iterable

    import sqlalchemy as sa
    from rota.sched.model.job import NewJob

MOST_WRITES, MOST_BYTES = 1000, 1_000_000
"""The limits of what one run has pending. A worker keeps the writes of hundreds of runs, and each may be executed several times."""
_SMALL = frozenset((type(None), bool, int, float, Decimal, UUID, date, time, datetime, timedelta))
_FIXED = _SMALL | {str, bytes}


@dataclass(eq=False, slots=True)
class Pending:
    """What commits with the completion of a run. `size` is in bytes."""

    writes: list[Write] = field(default_factory=list)
    jobs: list[NewJob] = field(default_factory=list)
    size: int = 0

    def __len__(self) -> int:
        return len(self.writes) + len(self.jobs)

    def add(self, more: Pending) -> Pending:
        """Adds all of `more`, or raises UsageError. Returns the sum."""
        _check_limits(len(self) + len(more), self.size + more.size)
        if self is NOTHING:
            return more
        self.writes += more.writes
        self.jobs += more.jobs
        self.size += more.size
        return self


NOTHING = Pending()
"""All attempts without writes share this."""


def _check_limits(number: int, size: int) -> None:
    if number > MOST_WRITES or size > MOST_BYTES:
        what = f"{number} writes, the limit is {MOST_WRITES}"
        what = what if number > MOST_WRITES else f"{size} bytes of writes, the limit is {MOST_BYTES}"
        raise UsageError(f"the run would have {what}: use ctx.transaction(), which has no limit")


def of_jobs(jobs: list[NewJob]) -> Pending:
    return Pending(jobs=jobs, size=sum(_size(each.args) for job in jobs for each in job.family))


def of_text(text: str, parameters: object, dialect: str) -> Pending:
    """The writes of SQL text. Raises UsageError for a statement or values that `ctx.write` refuses."""
    _check_limits(0, size := len(text))
    statement, writes = sql_text.read(text, dialect), []
    for given in (parameters,) if type(parameters) is dict else _each(parameters):
        if given.keys() != set(statement.names):
            _check_names(statement.names, given, text)
        values = tuple([_copy(given[name], name) for name in statement.names])
        writes.append(Write(statement, values))
        size += sum(map(_size, values))
    return Pending(writes, [], size)


def of_statement(statement: Any, parameters: object, dialect: sa.Dialect) -> Pending:
    """The writes of a statement of SQLAlchemy."""
    found = Pending()
    for given in _each(parameters):
        known = _inspect(statement, tuple(given), dialect)
        _check_names(known.required, given, known.text)
        changing = {name: value for name, value in known.values.items() if type(value) not in _FIXED}
        values = {name: _copy(value, name) for name, value in {**changing, **given}.items()}
        variables = copy_context() if known.calls_user else None
        if variables is not None:
            variables.run(CURRENT.set, None)  # the connection of a group belongs to no run
        found.writes.append(Write(statement, values, variables))
        found.size += sum(map(_size, {**known.values, **values}.values())) + (0 if found.size else len(known.text))
    return found


class _Inspected(NamedTuple):
    """required: the names without a value. values: those in the statement. calls_user: it has defaults or types in Python."""

    text: str
    required: list[str]
    values: dict[str, Any]
    calls_user: bool


_INSPECTED: WeakKeyDictionary[Any, dict[object, _Inspected]] = WeakKeyDictionary()


def _inspect(statement: Any, keys: tuple[str, ...], dialect: sa.Dialect) -> _Inspected:
    import sqlalchemy as sa  # noqa: PLC0415 - the engine has imported it

    if not isinstance(statement, sa.Insert | sa.Update | sa.Delete | sa.TextClause):
        raise UsageError(
            f"ctx.write cannot take a {type(statement).__name__}: give SQL text, or insert(), update(), delete() or text() of "
            "SQLAlchemy, or use ctx.transaction()"
        )
    known = _INSPECTED.setdefault(statement, {})
    if (keys, dialect.name) not in known:
        compiled: Any = statement.compile(dialect=dialect, column_keys=list(keys))
        sql_text.read(str(compiled), dialect.name)
        binds = {name: bind for bind, name in compiled.bind_names.items()}
        if not isinstance(statement, sa.TextClause):
            _check_keys(statement, keys, {*binds, *(bind.key for bind in binds.values())})
        defaults = [column.default for column in compiled.insert_prefetch]
        defaults += [column.onupdate for column in compiled.update_prefetch]
        calls_user = any(each.is_callable for each in defaults) or any(
            bind.callable or not type(bind.type).__module__.startswith("sqlalchemy.") for bind in binds.values()
        )
        required = [name for name, bind in binds.items() if bind.required]
        values = {name: bind.value for name, bind in binds.items() if bind.value is not None}
        known[keys, dialect.name] = _Inspected(str(compiled), required, values, calls_user)
    return known[keys, dialect.name]


def _check_keys(statement: Any, keys: tuple[str, ...], used: set[str]) -> None:
    """Refuses parameters that SQLAlchemy's connection would drop, or would take in another way than an ORM session."""
    import sqlalchemy as sa  # noqa: PLC0415 - as above

    remedy = "put the values into .values(...) and .where(...), or use a session in ctx.transaction()"
    if unused := [key for key in keys if key not in used]:
        raise UsageError(
            f"ctx.write has no column or parameter {unused[0]!r} in its statement: name a column, or {remedy}"
        )
    if not keys or (entity := statement.entity_description.get("entity")) is None:
        return
    mapper = sa.inspect(entity).mapper
    if isinstance(statement, sa.Update) and statement.whereclause is None:
        raise UsageError(f"ctx.write would update all rows of {mapper.class_.__name__}, not one by its key: {remedy}")
    if isinstance(statement, sa.Insert) and not (mapper.polymorphic_on is None and mapper.version_id_col is None):
        raise UsageError(f"ctx.write would not set the type or the version of a {mapper.class_.__name__}: {remedy}")


def _each(parameters: object) -> Iterable[Mapping[str, Any]]:
    if parameters is None or isinstance(parameters, Mapping):
        return [parameters or {}]
    if not isinstance(parameters, list | tuple) or not all(isinstance(each, Mapping) for each in parameters):
        raise UsageError(
            f"the parameters of ctx.write are a {type(parameters).__name__}: give a dict by :name, or a list of such dicts"
        )
    _check_limits(len(parameters), 0)
    return parameters


def _check_names(needed: Iterable[str], given: Mapping[str, Any], text: str) -> None:
    unused = set(given)
    for name in needed:
        if name not in given:
            raise UsageError(f"ctx.write has no value for :{name} in {quoted(text)}: add it to the parameters")
        unused.discard(name)
    for name in unused:
        if f"':{name}'" in text:
            raise UsageError(f"ctx.write would store the text ':{name}' in {quoted(text)}: leave out the quotes")


def _copy(value: Any, name: str) -> Any:
    if type(value) in _FIXED:
        return value
    try:
        return bytes(value) if isinstance(value, memoryview) else copy.deepcopy(value)
    except Exception as error:  # noqa: BLE001 - a user's class may raise anything
        raise UsageError(
            f"ctx.write cannot copy the {type(value).__name__} for :{name} ({error}): convert it, or use ctx.transaction()"
        ) from None


def _size(value: Any) -> int:
    """About the bytes that a value takes. psycopg's `Json` has its value in `obj`."""
    if type(value) in _SMALL:
        return 8
    if isinstance(value, bytes | bytearray):
        return len(value)
    text = value if isinstance(value, str) else str(getattr(value, "obj", value))
    return len(text) if text.isascii() else len(text.encode(errors="replace"))
