"""The tables of the shop. They are in the same database as Rota's, so one transaction can write both."""

from uuid import UUID

from sqlalchemy import make_url
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

DRIVERS = {"postgresql": "postgresql+asyncpg", "sqlite": "sqlite+aiosqlite"}


def connect(store: str) -> AsyncEngine:
    """An engine for the database at the URL of Rota's store."""
    url = make_url(store)
    return create_async_engine(url.set(drivername=DRIVERS[url.get_backend_name()]))


class Base(DeclarativeBase):
    pass


class Order(Base):
    """A seat that is `reserved`, `paying`, `paid`, `declined` or `expired`. The last two free the seat."""

    __tablename__ = "ticket_order"
    id: Mapped[UUID] = mapped_column(primary_key=True)
    seat: Mapped[int | None] = mapped_column(unique=True)
    state: Mapped[str]


class Message(Base):
    """A message to a customer. A real shop would call a provider instead."""

    __tablename__ = "message"
    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[UUID]
    text: Mapped[str]
    request_id: Mapped[str | None]
