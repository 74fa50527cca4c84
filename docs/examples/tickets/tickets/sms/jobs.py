"""The jobs of messages by SMS."""

from uuid import UUID

from rota import Context
from sqlalchemy import insert

from tickets.background import app
from tickets.database import Message


@app.handler(queue="sms")
async def send(ctx: Context, order_id: UUID, text: str) -> None:
    ctx.write(insert(Message).values(order_id=order_id, text=f"SMS: {text}", request_id=ctx.meta.get("request_id")))
