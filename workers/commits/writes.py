"""Records the writes of an attempt (`ctx.write`), and the jobs that follow it (`ctx.follow`). `pending_writes.py` commits them.

The handler goes on after a call, and may change its objects. So each write gets a copy of its values.
"""

import copy
from collections.abc import Collection, Iterable, Mapping
from contextvars import copy_context
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from weakref import WeakKeyDictionary

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.least_size import least_size
from rota.sched.base.sizes import FAR
from rota.sched.model import sql_text
from rota.sched.store.user_writes import Write
from rota.workers.attempts.pending_writes import MOST_BYTES, Pending, check_limits
lazy import sqlalchemy as sa
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.job_graph import Known
lazy from sqlalchemy.sql.visitors import cloned_traverse

_SMALL = frozenset((type(None), bool, int, float, Decimal, UUID, date, time, datetime, timedelta))
_FIXED = _SMALL | {str, bytes}
_BY_HAND = "put the values into .values(...) and .where(...), or use a session in ctx.transaction()"


def of_jobs(jobs: list[NewJob], known: Known) -> Pending:
    size = sum(_size(each.args) for job in jobs for each in job.family)
    return Pending([], jobs, size, known, size)


def of_text(text: str, parameters: object, dialect: str) -> Pending:
    """The writes of SQL text. Raises UsageError for a statement or values that `ctx.write` refuses."""
    check_limits(0, size := len(text))
    statement, writes = sql_text.read(text, dialect), []
    for given in (parameters,) if type(parameters) is dict else _each(parameters):
        if given.keys() != set(statement.names):
            _check_names(statement.names, given, statement.names, text)
        values = tuple([_copy(given[name], name) for name in statement.names])
        writes.append(Write(statement, values))
        size += sum(map(_size, values))
    return Pending(writes, [], size, {})


def of_statement(statement: Any, parameters: object, dialect: sa.Dialect) -> Pending:
    """The writes of a SQLAlchemy statement, one for each set of parameters. Each acts as in `Session.execute`."""
    found, variables = Pending(), copy_context()
    for row in _each(parameters):
        known = _inspect(statement, tuple(row), dialect)
        if known.by_key and not isinstance(parameters, Mapping):
            raise UsageError(f"ctx.write cannot update by primary key, as a session does with a list: {_BY_HAND}")
        given = {known.attributes.get(name, name): value for name, value in row.items()}
        changing = {name: value for name, value in known.values.items() if type(value) not in _FIXED}
        copies = {name: _copy(value, name) for name, value in changing.items()}
        # Put a copy into the statement itself where it cannot be passed as a parameter: a parameter with the name of a
        # column would set that column, and the parameters of a bulk insert replace no value in the statement.
        inside = {
            id(changing[name]): copies.pop(name) for name in changing if known.attributes or name in known.columns
        }
        own = _with_copies(statement, inside) if inside else statement
        values = copies | {name: _copy(value, name) for name, value in given.items()}
        found.writes.append(Write(own, values, variables, known.repeatable, bool(known.attributes), known.text))
        found.size += sum(map(_size, {**known.values, **values}.values())) + (0 if found.size else len(known.text))
    return found


class _Inspected(NamedTuple):
    """The facts about a compiled statement that `ctx.write` needs.

    values: the values that are bound in the statement itself, by parameter name.
    repeatable: one `executemany` for several such writes does the same as a call for each.
    attributes: the attribute that each parameter sets, if this is a bulk insert of the ORM.
    by_key: it updates a class of the ORM, and a parameter is a primary key.
    columns: the keys of the columns of its table.
    """

    text: str
    values: dict[str, Any]
    repeatable: bool
    attributes: dict[str, str]
    by_key: bool
    columns: frozenset[str]


_INSPECTED: WeakKeyDictionary[Any, dict[object, _Inspected]] = WeakKeyDictionary()


def _inspect(statement: Any, keys: tuple[str, ...], dialect: sa.Dialect) -> _Inspected:
    if not isinstance(statement, sa.Insert | sa.Update | sa.Delete | sa.TextClause):
        raise UsageError(
            f"ctx.write cannot take a {type(statement).__name__}: give SQL text, or insert(), update(), delete() or text() of "
            "SQLAlchemy, or use ctx.transaction()"
        )
    known = _INSPECTED.setdefault(statement, {})
    if (keys, dialect.name) in known:
        return known[keys, dialect.name]
    entity = keys and not isinstance(statement, sa.TextClause) and statement.entity_description.get("entity")
    mapper: Any = sa.inspect(entity).mapper if entity else None
    attributes = _attributes(mapper, keys) if entity and isinstance(statement, sa.Insert) else {}
    columns = [mapper.columns[attributes[key]].key if key in attributes else key for key in keys]
    compiled: Any = statement.compile(dialect=dialect, column_keys=columns)
    sql_text.read(text := str(compiled), dialect.name)
    binds = {name: bind for bind, name in compiled.bind_names.items()}
    used = {*binds, *(bind.key for bind in binds.values())}
    used |= {column for key, column in zip(keys, columns, strict=True) if key in attributes}
    _check_names([name for name, bind in binds.items() if bind.required], columns, used, text)
    updates = bool(entity) and isinstance(statement, sa.Update)
    if updates and statement.whereclause is None:  # type: ignore[union-attr]
        raise UsageError(f"ctx.write would update all rows of {mapper.class_.__name__}, not one by its key: {_BY_HAND}")
    by_key = updates and any(column.key in keys for column in mapper.primary_key)
    values = {name: bind.value for name, bind in binds.items() if bind.value is not None and not bind.required}
    own = frozenset(() if isinstance(statement, sa.TextClause) else statement.table.columns.keys())
    known[keys, dialect.name] = _Inspected(text, values, _is_repeatable(compiled), attributes, by_key, own)
    return known[keys, dialect.name]


def _with_copies(statement: Any, copies: Mapping[int, Any]) -> Any:
    """The statement with a copy in the place of each value. `copies` has them by the ids of the values."""
    missing = set(copies)

    def replace(bind: Any) -> None:
        missing.discard(id(bind.value))
        bind.value = copies.get(id(bind.value), bind.value)

    own = cloned_traverse(statement, {"maintain_key": True, "detect_subquery_cols": True}, {"bindparam": replace})
    if missing:
        raise UsageError(f"ctx.write cannot copy the values inside the expressions of this statement: {_BY_HAND}")
    return own


def _attributes(mapper: Any, keys: Iterable[str]) -> dict[str, str]:
    """Maps each parameter name to the ORM attribute that has this name, or whose column has it.

    A session accepts only the names of attributes, and would silently ignore that of a column.
    """
    columns = dict(mapper.columns.items())
    names = {column.key: name for name, column in columns.items()} | {name: name for name in columns}
    return {key: names[key] for key in keys if key in names}


def _is_repeatable(compiled: Any) -> bool:
    """Whether the statement has one text for all values, returns no rows, and makes SQLAlchemy call no function of the user."""
    defaults = [column.default for column in compiled.insert_prefetch]
    defaults += [column.onupdate for column in compiled.update_prefetch]
    return not (
        compiled.post_compile_params
        or compiled.literal_execute_params
        or getattr(compiled.statement, "exported_columns", None)
        or any(each is not None and each.is_callable for each in defaults)
        or any(bind.callable or _is_users(bind.type.dialect_impl(compiled.dialect)) for bind in compiled.bind_names)
    )


def _is_users(kind: Any) -> bool:
    inner = getattr(kind, "item_type", None)
    return not type(kind).__module__.startswith("sqlalchemy.") or (inner is not None and _is_users(inner))


def _each(parameters: object) -> Iterable[Mapping[str, Any]]:
    if parameters is None or isinstance(parameters, Mapping):
        return [parameters or {}]
    if not isinstance(parameters, list | tuple) or not all(isinstance(each, Mapping) for each in parameters):
        raise UsageError(
            f"the parameters of ctx.write are a {type(parameters).__name__}: give a dict by :name, or a list of such dicts"
        )
    check_limits(len(parameters), 0)
    return parameters


def _check_names(needed: Iterable[str], given: Collection[str], used: Collection[str], text: str) -> None:
    for name in needed:
        if name not in given:
            raise UsageError(f"ctx.write has no value for :{name} in {quoted(text)}: add it to the parameters")
    for name in given:
        if name not in used:
            in_quotes = f":{name}" in text
            remedy = (
                "leave out the quotes, or concatenate the strings in SQL" if in_quotes else "use it, or leave it out"
            )
            raise UsageError(f"ctx.write has no column or parameter {name!r} in {quoted(text)}: {remedy}")


def _copy(value: Any, name: str) -> Any:
    if type(value) in _FIXED:
        return value
    content = value if isinstance(value, memoryview) else getattr(value, "obj", value)
    if (size := least_size(content, FAR * MOST_BYTES, objects=False)) > FAR * MOST_BYTES:
        check_limits(0, size)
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
