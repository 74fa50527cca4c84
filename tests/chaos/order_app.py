"""The handler of the jobs with an order key in a chaos run.

Each job writes one row into `demo_ordered`, whose serial number shows the order of the effects. The submitters write the other two
tables (ordering.py).
"""

import time

import sqlalchemy as sa
from rota import App, Context, NoRetry, Retry

TABLES = (
    "create table if not exists demo_ordered (number bigserial, key text not null, token text not null)",
    "create table if not exists demo_counter (key text primary key, number bigint not null)",
    "create table if not exists demo_submitted (number bigint not null, key text not null, token text not null, job uuid not null)",
)
INSERT = "insert into demo_ordered (key, token) values (:key, :token)"


def ordered(ctx: Context, key: str, token: str, *, block: bool, hold: float, fails: int, fixed: bool) -> None:
    """With `block`, it writes in a `ctx.transaction()`. The first `fails` attempts fail after the write. It dies unless it is `fixed`."""

    def finish() -> None:
        if not fixed:
            raise NoRetry("broken until it is redriven")
        if ctx.attempt <= fails:
            raise RuntimeError(f"attempt {ctx.attempt} fails")

    time.sleep(hold)  # before the write, so that a job that starts too early overtakes this one
    if block:
        with ctx.transaction() as connection:
            connection.execute(sa.text(INSERT), {"key": key, "token": token})
            finish()
    else:
        ctx.write(INSERT, {"key": key, "token": token})
        finish()


def with_order(app: App) -> App:
    """Add the handler to an app."""
    app.handler(retry=Retry(attempts=8, base=0.1, cap="2s"))(ordered)
    return app
