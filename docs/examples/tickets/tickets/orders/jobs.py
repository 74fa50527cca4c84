"""The jobs of orders."""

from uuid import UUID

from rota import Context, DeadRun, Retry
from sqlalchemy import update

from tickets.background import app
from tickets.database import Order
from tickets.mail import jobs as mail
from tickets.sms import jobs as sms


class DeclinedError(Exception):
    """The bank refuses a card, so a retry would not help."""


async def ask_bank(card: str, _idempotency_key: str) -> None:
    """Stands for the request to a bank. `card` is the bank's token for a card, because Rota stores arguments as they are."""
    if card == "declined":
        raise DeclinedError(card)


@app.handler
async def expire(ctx: Context, order_id: UUID) -> None:
    reserved = update(Order).where(Order.id == order_id, Order.state == "reserved")
    ctx.write(reserved.values(state="expired", seat=None))


@app.handler
async def give_up(ctx: Context, dead: DeadRun) -> None:
    order_id = UUID(dead.args["order_id"])
    async with ctx.transaction() as connection:
        await connection.execute(update(Order).where(Order.id == order_id).values(state="declined", seat=None))
        await mail.send.call(order_id, "the payment has failed").asubmit()


@app.handler(retry=Retry(on=(ConnectionError,), attempts=8), on_dead=give_up)
async def charge(ctx: Context, order_id: UUID, card: str) -> None:
    await ask_bank(card, ctx.idempotency_key)
    async with ctx.transaction() as connection:
        await connection.execute(update(Order).where(Order.id == order_id).values(state="paid"))
        await sms.send.call(order_id, "here is your ticket").asubmit()
