"""Undoes committed requests in the store of a sandbox, for the rollback of a transaction in another database.

A sandbox runs jobs in users' tests, on an SQLite store of its own. If the test rolls back a transaction in the app's
database, the submits and changes made in it have to disappear, too. So triggers record the statement that reverses each
change of a row.
"""

# ruff: noqa: S608 - the names are those of Rota's tables, and SQLite quotes the values

import sqlalchemy as sa
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, Transaction, transaction

_SHARED = {t.number, t.queue, t.store, t.migration}
"""The tables that a rollback leaves alone, because other requests may already rely on their rows."""


@transaction()
def install() -> Queries[None]:
    yield Query(sa.text("create table rota_undo (statement text)"))
    for table in set(t.metadata.sorted_tables) - _SHARED:
        names = [f'"{column.name}"' for column in table.columns]
        row = " || ', ' || ".join(f"quote(old.{name})" for name in names)
        same = " || ' and ' || ".join(
            f"""'"{each.name}" = ' || quote(new."{each.name}")""" for each in table.primary_key
        )
        remove = f"'delete from {table.name} where ' || {same}"
        restore = f"'replace into {table.name} ({', '.join(names)}) values (' || {row} || ')'"
        for change, undos in (("insert", [remove]), ("update", [restore, remove]), ("delete", [restore])):
            record = "".join(f"insert into rota_undo values ({each});" for each in undos)
            yield Query(
                sa.text(f"create trigger {table.name}_{change} after {change} on {table.name} begin {record} end")
            )


def recorded[T](txn: Transaction[T], log: list[str]) -> Transaction[T]:
    """The same transaction, which also puts the statements that undo it into `log`."""

    def queries() -> Queries[T]:
        yield Query(sa.text("delete from rota_undo"))
        value = yield from txn.queries()
        log[:] = [each for (each,) in (yield Query(sa.text("select statement from rota_undo order by rowid")))]
        return value

    return txn.with_queries(queries)


@transaction()
def undo(log: list[str]) -> Queries[None]:
    for statement in reversed(log):
        yield Query(sa.text(statement.replace(":", r"\:")))
