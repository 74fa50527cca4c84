"""The background jobs of an online shop: one of each kind that most applications have.

README.md in this folder says how to run them.
"""

import json
import os
from datetime import timedelta
from urllib.error import URLError
from urllib.request import Request, urlopen
from zoneinfo import ZoneInfo

from rota import App, Breaker, Context, Limit, NoRetry, Retry, cron, every
from sqlalchemy import text

app = App("shop")


def post(path: str, body: object, key: str) -> None:
    """Calls another service. By the key, it recognizes a request that it has seen before."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    with urlopen(Request(os.environ["SHOP_SERVICES"] + path, json.dumps(body).encode(), headers), timeout=10):
        pass


# A report at 2:00 in Paris. If no scheduler ran at 2:00, the report runs as soon as one is back. After 26 hours without a report,
# Rota reports the schedule as overdue.
@app.handler(queue="reports")
def nightly_report(ctx: Context) -> str:
    day = ctx.scheduled_for.astimezone(ZoneInfo("Europe/Paris")).date() - timedelta(days=1)
    with ctx.transaction() as connection:
        cents = connection.scalar(text("select coalesce(sum(cents), 0) from purchase where state <> 'new'"))
        connection.execute(text("insert into report values (:day, :cents)"), {"day": str(day), "cents": cents})
    return f"{cents} cents by the end of {day}"


app.schedule("nightly-report", nightly_report.call(), cron("0 2 * * *", tz="Europe/Paris"), expect="26h")


# A poll every five minutes. A late poll is useless, and so is a second one while the first is still running.
@app.handler(timeout="4m")
def poll_returns(ctx: Context) -> None:
    post("/returns", {"until": str(ctx.scheduled_for)}, ctx.idempotency_key)


app.schedule("poll-returns", poll_returns.call(), every("5m", misfire="skip", overlap="skip"))


# A chain of two: the payment, then the invoice. The transaction stores the payment and the next job, or neither.
@app.handler(queue="payments")
def charge(ctx: Context, order: int, cents: int) -> None:
    if cents <= 0:
        raise NoRetry(f"order {order} costs nothing")
    post("/payments", {"order": order, "cents": cents}, ctx.idempotency_key)
    with ctx.transaction() as connection:
        connection.execute(text("update purchase set state = 'paid' where id = :id"), {"id": order})
        ctx.submit(send_invoice.call(order))


# An invoice. While the mail service fails, Rota repeats it for many hours, at longer and longer intervals.
@app.handler(queue="mail", retry=Retry(attempts=30, base="2s", cap="1h", retry_for="1d"))
def send_invoice(ctx: Context, order: int) -> None:
    post("/mail", {"order": order}, ctx.idempotency_key)
    with ctx.transaction() as connection:
        connection.execute(text("update purchase set state = 'invoiced' where id = :id"), {"id": order})


# Webhooks: at most 20 at a time and 10 a second, on all workers together. While most of them fail, none starts.
webhooks = Limit("webhooks", running=20, rate="10/s", breaker=Breaker(on=(URLError,), pause="30s"))


@app.handler(limit=webhooks, timeout="15s")
def notify(ctx: Context, customer: str, event: str) -> None:
    post(f"/hooks/{customer}", {"event": event}, ctx.idempotency_key)


# An import that takes an hour. If its worker stops or dies, another worker continues after the last checkpoint.
@app.handler(queue="imports")
def import_products(ctx: Context, count: int) -> str:
    for start in range(ctx.last_checkpoint or 0, count, 100):
        end = min(start + 100, count)
        post("/products", {"from": start, "to": end}, f"{ctx.idempotency_key}/{start}")
        ctx.checkpoint(end)
        ctx.progress(end / count, f"{end} of {count} products")
    return f"{count} products"
