"""The endpoints of orders. Each one commits its rows and its jobs together, before it responds."""

from collections.abc import AsyncIterator
from typing import Annotated
from uuid import UUID, uuid4

from fastapi import APIRouter, Body, Depends, HTTPException, Request
from rota import NotFound, after
from sqlalchemy import select, update
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession

from tickets.background import app
from tickets.database import Message, Order
from tickets.mail import jobs as mail
from tickets.orders.jobs import charge, expire

RESERVED_FOR = "15m"
router = APIRouter(prefix="/orders")


async def open_session(request: Request) -> AsyncIterator[AsyncSession]:
    async with AsyncSession(request.app.state.engine) as session:
        yield session


Database = Annotated[AsyncSession, Depends(open_session)]


@router.post("", status_code=201)
async def reserve(seat: Annotated[int, Body(embed=True)], session: Database) -> dict[str, UUID]:
    order_id = uuid4()
    try:
        async with session.begin():
            session.add(Order(id=order_id, seat=seat, state="reserved"))
            await mail.send.call(order_id, f"seat {seat} is reserved").asubmit(connection=session)
            await expire.call(order_id).asubmit(after(RESERVED_FOR), key=f"expire-{order_id}", connection=session)
    except IntegrityError:
        raise HTTPException(409, f"seat {seat} is taken") from None
    return {"id": order_id}


@router.post("/{order_id}/extend", status_code=204)
async def extend(order_id: UUID, session: Database) -> None:
    async with session.begin():
        await lock_reserved(session, order_id, "reserved")
        try:
            await app.async_client.update(f"expire-{order_id}", after(RESERVED_FOR), connection=session)
        except NotFound:
            raise HTTPException(409, "the reservation is just expiring") from None


@router.post("/{order_id}/pay", status_code=202)
async def pay(order_id: UUID, card: Annotated[str, Body(embed=True)], session: Database) -> None:
    async with session.begin():
        await lock_reserved(session, order_id, "paying")
        await app.async_client.cancel(f"expire-{order_id}", connection=session)
        await charge.call(order_id, card).asubmit(connection=session)


@router.get("/{order_id}")
async def show(order_id: UUID, session: Database) -> dict[str, object]:
    order = await session.get(Order, order_id)
    if order is None:
        raise HTTPException(404, "there is no such order")
    messages = await session.scalars(select(Message).where(Message.order_id == order_id).order_by(Message.text))
    return {"state": order.state, "messages": {message.text: message.request_id for message in messages}}


async def lock_reserved(session: AsyncSession, order_id: UUID, state: str) -> None:
    """Locks a reserved order, and gives it a state."""
    change = update(Order).where(Order.id == order_id, Order.state == "reserved").values(state=state)
    if await session.scalar(change.returning(Order.id)) is None:
        raise HTTPException(409, "the order is not reserved")
