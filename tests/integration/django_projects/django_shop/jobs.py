"""Handlers that use Django's database in a thread, in a task, and in a process."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from asgiref.sync import sync_to_async
from django.db import connection, transaction
from rota import App, Context, Retry
from rota.contrib.django import atomic

from django_shop.models import Order

if TYPE_CHECKING:
    from collections.abc import Awaitable

app = App("shop")


@app.handler
def ship(order_id: int) -> int:
    return Order.objects.filter(id=order_id).update(shipped=True)


def backend() -> int:
    """The process id of the connection's server process."""
    with connection.cursor() as cursor:
        cursor.execute("select pg_backend_pid()")
        return cursor.fetchone()[0]


@app.handler
def in_thread() -> int:
    return backend()


@app.handler
async def in_task() -> int:
    return await sync_to_async(backend)()


@app.handler
def in_returned_coroutine() -> Awaitable[int]:
    return sync_to_async(backend)()


@app.handler(retry=Retry(attempts=1))
def fails() -> None:
    raise ValueError("out of stock")


@app.handler(isolate="process")
def in_process() -> int:
    return backend()


@atomic
def place_order(fails: bool) -> int:  # noqa: FBT001
    order = Order.objects.create()
    transaction.on_commit(lambda: Order.objects.filter(id=order.id).update(shipped=True))
    if fails:
        raise ValueError("out of stock")
    return order.id


@app.handler
def orders_in_steps(ctx: Context) -> list[int]:
    first = ctx.step("first", place_order, fails=False)
    with suppress(ValueError):
        ctx.step("failing", place_order, fails=True)
    ctx.sleep("rest", 0.2)
    return [first, ctx.step("second", place_order, fails=False)]


@atomic
def order_and_fail_to_tell() -> int:
    transaction.on_commit(lambda: 1 / 0)
    return Order.objects.create().id


@app.handler
def order_or_refund(ctx: Context) -> int | str:
    try:
        return ctx.step("order", order_and_fail_to_tell)
    except ZeroDivisionError:
        return ctx.step("refund", str, "refunded")


@atomic
def order_and_stop() -> int:
    transaction.on_commit(iter(()).__next__)
    return Order.objects.create().id


@app.handler
async def order_in_a_thread(ctx: Context) -> int:
    return await ctx.astep("order", sync_to_async(order_and_stop))


BLIPS = [KeyError("blip")]


@app.handler
def refund_or_order(ctx: Context) -> None:
    try:
        if BLIPS:
            raise BLIPS.pop()
    except KeyError:
        ctx.step("refund", int)
        ctx.sleep("rest", 0.1)
    else:
        with atomic():
            Order.objects.create()
