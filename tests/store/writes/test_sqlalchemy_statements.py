"""`ctx.write` does what a statement of SQLAlchemy does in a session, or refuses it. The statements come from a seed."""

from __future__ import annotations

import os
import random
from contextvars import ContextVar
from datetime import date
from decimal import Decimal
from uuid import UUID

import pytest
import sqlalchemy as sa
from rota import UsageError, current_run
from rota.sched.handlers.context import CURRENT
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from tests.store.stores import on_every_store
from tests.store.writes.test_writes import Worker, block

FIRST, ROUNDS = int(os.environ.get("ROTA_HANDLERS_SEED") or 0), int(os.environ.get("ROTA_HANDLERS_ROUNDS") or 1)
COMPARED = 25
"""The statements of each seed that both take. Others are refused, or fail in a session, too."""
company = ContextVar("company")


class Signed(sa.TypeDecorator):
    impl, cache_ok = sa.String(50), True

    def process_bind_param(self, value, _):
        return value and f"{value} of {company.get()}"


class Base(DeclarativeBase):
    pass


class Plain(Base):
    """SQLAlchemy calls no function of the user for these columns, so `ctx.write` may take its short way."""

    __tablename__ = "plain"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    state: Mapped[str | None] = mapped_column(sa.String(50), default="open")
    amount: Mapped[int | None] = mapped_column("cents", server_default="5")
    data = mapped_column(sa.JSON)
    day: Mapped[date | None]
    token: Mapped[UUID | None]
    rate = mapped_column(sa.Float(asdecimal=True, decimal_return_scale=2))
    # SQLAlchemy gives these names to the values in expressions, such as the list in `state.in_(...)`.
    state_1 = mapped_column(sa.String(50))
    id_1 = mapped_column(sa.Integer)
    param_1 = mapped_column(sa.JSON)


class Calling(Base):
    __tablename__ = "calling"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    state = mapped_column(Signed)
    owner = mapped_column(sa.String(50), default=lambda: company.get(), onupdate=lambda: f"{current_run() is None}")  # noqa: PLW0108
    version = mapped_column(sa.Integer, server_default="0", nullable=False)
    kind = mapped_column(sa.String(50))
    __mapper_args__ = {"version_id_col": version, "polymorphic_on": kind, "polymorphic_identity": "base"}  # noqa: RUF012


VALUES = {
    "state": ["open", "due", "Łódź ':x", None],
    "amount": [0, 7, None],
    "data": [{"a": [1]}, [], None],
    "day": [date(2027, 2, 28), None],
    "token": [UUID(int=7)],
    "rate": [Decimal("1.25")],
    "state_1": ["twin", None],
    "param_1": [{"b": 2}],
}


def draw(dice):
    """Returns a statement, and the parameters of each of its calls."""
    model, ids = dice.choice([Plain, Plain, Calling]), dice.sample(range(10, 99), 6)
    orm, table = dice.random() < 0.6, model.__table__
    target, column = (model, model) if orm else (table, table.c)
    names = [name for name in VALUES if hasattr(model, name) and dice.random() < 0.5] or ["state"]
    keys = {name: name if orm else model.__mapper__.columns[name].key for name in names}

    def row(**more):
        return {key: dice.choice(VALUES[name]) for name, key in keys.items()} | more

    live = dice.choice(
        [
            column.id > 0,
            column.state.in_(["open", "due"]),
            column.id.not_in([3]),
            column.state.in_(sa.bindparam("state_1", ["open"], expanding=True)),
            column.id.in_(sa.select(sa.literal(1)).where(sa.literal(1).in_([1, 2]))),
        ]
    )
    document = {"data": sa.func.coalesce(sa.literal({"c": [3]}, sa.JSON), sa.null())} if model is Plain else {}
    chosen = (column.id == sa.bindparam("which"), live)
    statement, calls = dice.choice(
        [
            lambda: (sa.insert(target), [row(id=n) for n in ids[:3]]),
            lambda: (sa.insert(target), [[row(id=n) for n in ids[:3]], [row(id=n) for n in ids[3:]]]),
            lambda: (sa.insert(target).values(row()), [{"id": n} for n in ids[:2]]),
            lambda: (sa.insert(target).returning(column.id), [row(id=n) for n in ids[:2]]),
            lambda: (sa.insert(target).values(row(id=ids[0])), [None]),
            lambda: (sa.insert(target).values([row(id=n) for n in ids[:2]]), [None]),
            lambda: (sa.insert(target).values(document), [{"id": n} for n in ids[:2]]),
            lambda: (sa.update(target).where(live).values(row() | document), [None]),
            lambda: (sa.update(target).where(*chosen).values(row()), [{"which": n} for n in (1, 2, 7)]),
            lambda: (sa.update(target).where(*chosen), [row(which=n) for n in (1, 2)]),
            lambda: (sa.update(target).where(live), [[row(id=n) for n in (2, 3)]]),
            lambda: (sa.update(target).where(column.id == 1), [[row(id=8)]]),
            lambda: (sa.delete(target).where(*chosen), [{"which": n} for n in (1, 3)]),
        ]
    )()
    return statement.execution_options(synchronize_session=False), calls


def refill(engine):
    with engine.begin() as connection:
        for table in Base.metadata.sorted_tables:
            connection.execute(table.delete())
            connection.exec_driver_sql(f"insert into {table} (id, state) values (1, 'open'), (2, 'due'), (3, 'paid')")


def contents(engine):
    with engine.connect() as connection:
        return [connection.exec_driver_sql(f"select * from {name} order by id").all() for name in Base.metadata.tables]


def in_session(engine, statement, calls):
    """The rows after these calls. None if they fail."""
    refill(engine)
    try:
        with Session(engine) as session, session.begin():
            for parameters in calls:
                session.execute(statement, parameters)
    except sa.exc.SQLAlchemyError, KeyError:
        return None
    return contents(engine)


@on_every_store
@pytest.mark.parametrize("seed", range(FIRST, FIRST + ROUNDS))
async def test_a_write_leaves_the_same_rows_as_a_session(user_store, seed):
    engine, worker, dice, compared = sa.create_engine(user_store.engine.url), Worker(user_store), random.Random(seed), 0
    Base.metadata.drop_all(engine)
    Base.metadata.create_all(engine)
    for n, ctx in enumerate(worker.begin(100)):
        if compared == COMPARED:
            break
        statement, calls = draw(dice)
        before = CURRENT.set(ctx), company.set(f"company {n}")
        expected = in_session(engine, statement, calls)
        refill(engine)
        try:
            for parameters in calls:
                ctx.write(statement, parameters)
        except UsageError:
            continue
        except sa.exc.CompileError:  # some names clash in a session, too
            assert expected is None
            continue
        finally:
            CURRENT.reset(before[0]), company.reset(before[1])
        if n % 3:
            await worker.commit([ctx])
        elif expected is not None:
            await block(ctx, lambda _: None, awaited=False)
        if expected is not None:
            compared += 1
            assert (worker.errors.get(ctx.job_id), contents(engine)) == (None, expected), (str(statement), calls)
    Base.metadata.drop_all(engine)
    engine.dispose()
    assert compared == COMPARED


@on_every_store
async def test_a_write_has_a_copy_of_a_list_whose_name_is_that_of_a_column(user_store):
    worker, states, table = Worker(user_store), ["open"], Plain.__table__
    Base.metadata.drop_all(user_store.engine)
    Base.metadata.create_all(user_store.engine)
    refill(user_store.engine)
    statement, runs = (
        table.update().where(table.c.state.in_(sa.bindparam("state_1", states, expanding=True))),
        worker.begin(2),
    )
    for ctx, cents, then in zip(runs, (1, 2), ("due", "paid"), strict=True):
        ctx.write(statement, {"cents": cents})
        states[0] = then
    await worker.commit(runs)
    found = user_store.sql("select cents from plain where state_1 is null order by id")
    Base.metadata.drop_all(user_store.engine)
    assert (worker.errors, found) == ({}, [1, 2, 5])
