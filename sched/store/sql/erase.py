"""The part of an erase that only the SQL store needs (`sched/store/common/erase.py`)."""

from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.store.sql.tables import metadata
from rota.sched.store.table_names import Table
from rota.sched.store.transaction import Queries, Query


def tables() -> Queries[dict[str, Table]]:
    yield from ()
    return {
        name.removeprefix("rota_"): Table(name, table.c.keys(), table.primary_key.columns.keys())
        for name, table in metadata.tables.items()
    }


def query(sql: str, **params: Any) -> Query:
    bound: list[sa.BindParameter[Any]] = [
        sa.bindparam(name, value, expanding=isinstance(value, list | tuple)) for name, value in params.items()
    ]
    return Query(sa.text(sql).bindparams(*bound))


def drop_guards(keys: Sequence[Sequence[Any]]) -> Queries[None]:  # noqa: ARG001 - a guard is only a hash, and expires
    yield from ()


def unname_messages(tenant: str, most: int) -> Queries[bool]:  # noqa: ARG001 - this store is never the broker
    yield from ()
    return False
