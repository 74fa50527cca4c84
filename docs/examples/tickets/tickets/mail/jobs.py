"""The jobs of messages by mail."""

from uuid import UUID

from rota import Context
from sqlalchemy import insert

from tickets.background import app
from tickets.database import Message


@app.handler(queue="mail")
async def send(ctx: Context, order_id: UUID, text: str) -> None:
    ctx.write(insert(Message).values(order_id=order_id, text=f"mail: {text}", request_id=ctx.meta.get("request_id")))
