"""On every store, a block that has neither written nor locked ends at its `with`, and a later block continues any other."""

# ruff: noqa: F811 - the fixture `handler`

from __future__ import annotations

from contextlib import suppress

import pytest
import sqlalchemy as sa
from rota.sched.base.errors import Refused
from sqlalchemy.orm import Session

from tests.store.stores import MARIADB, POSTGRES, on, on_every_store, on_servers
from tests.store.writes.test_forbidden_commits import Charge, both_ways, handler, insert  # noqa: F401


def blocks(handler, *bodies, awaited=False):
    """Runs each body in a block, and then returns from the handler. Returns whether each block has stayed open."""
    ctx, stayed = handler.ctx, []

    async def handle():
        for body in bodies:
            with suppress(LookupError, sa.exc.IntegrityError):
                if awaited:
                    async with ctx.transaction() as connection:
                        await connection.run_sync(body)
                else:
                    with ctx.transaction() as connection:
                        body(connection)
            stayed.append(handler.attempt.writes.block is not None)

    handler.run_async(handle())
    return stayed


def sql(text):
    return lambda connection: connection.execute(sa.text(text))


@on_every_store
@both_ways
def test_only_a_block_that_has_written_stays_open(handler, awaited):
    read, update = sql("select cents, count(*) from charge group by cents"), sql("update charge set id = id + 1")
    blocks(handler, lambda c: insert(c, 1), update, awaited=awaited)
    handler.ctx, handler.attempt = handler.begin()  # it gets the connection that has just written
    assert blocks(handler, read, read, update, read, awaited=awaited) == [False, False, True, True]
    assert handler.outcome == ("succeeded", [3])


@on_servers
def test_a_block_that_has_locked_a_row_stays_open(handler):
    blocks(handler, lambda c: insert(c, 1))
    handler.ctx, handler.attempt = handler.begin()
    assert blocks(handler, sql("select * from charge for update")) == [True]


@on(POSTGRES)
@pytest.mark.parametrize(
    ("statement", "stays"),
    [
        ("select pg_advisory_xact_lock(1)", True),
        ("lock table charge in share mode", True),
        ("notify charged", True),
        ("with new as (insert into charge (id) values (1) returning id) select * from new", True),
        ("select * from charge for update skip locked", False),
        ("set transaction isolation level serializable; select * from charge", False),
    ],
)
def test_postgres_says_whether_a_block_has_written_or_locked(handler, statement, stays):
    assert blocks(handler, sql(statement)) == [stays]


@on(MARIADB)
def test_a_select_whose_function_writes_keeps_its_block_open(handler, user_store):
    body = "begin insert into charge (id) values (1); return 1; end"
    with user_store.store.engine("test", 1).begin() as connection:
        connection.exec_driver_sql(f"create function pay() returns int deterministic {body}")
    connection.engine.dispose()
    assert (blocks(handler, sql("select pay()")), handler.outcome) == ([True], ("succeeded", [1]))


@on_every_store
@both_ways
def test_the_error_of_a_later_block_undoes_only_that_block(handler, awaited):
    def in_session(connection):
        session = Session(connection)
        session.add(Charge(id=3))
        session.flush()
        session.add(Charge(id=4))
        handler.ctx.write("insert into charge (id) values (5)")
        raise LookupError

    first, twice, last = (lambda c: insert(c, 1)), (lambda c: (insert(c, 2), insert(c, 2))), (lambda c: insert(c, 6))
    blocks(handler, first, twice, in_session, last, awaited=awaited)
    assert handler.outcome == ("succeeded", [1, 6])


@on_every_store
def test_nothing_commits_if_a_later_block_has_lost_the_transaction(handler):
    def lose(connection):
        connection.rollback()
        raise LookupError

    with pytest.raises(Refused, match=r"has also undone the earlier ones|forbidden"):
        blocks(handler, lambda c: insert(c, 1), lose)
    assert handler.outcome == ("running", [])
