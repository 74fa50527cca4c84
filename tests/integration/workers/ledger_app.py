"""Handlers that note in a table what they have done, and in which order."""

from rota import App, Context

app = App("ledger")
TABLE = "create table entry (n serial, text text)"


def note(ctx: Context, text: str) -> None:
    ctx.write("insert into entry (text) values (:text)", {"text": text})


@app.handler
def approved_payment(ctx: Context, name: str) -> None:
    ctx.step("reserve", note, ctx, f"{name} reserved")
    note(ctx, f"{name} approved by {ctx.wait_for('approved')}")


@app.handler
def payment(ctx: Context, name: str) -> None:
    note(ctx, f"{name} paid")


@app.handler
def yearly(ctx: Context) -> None:
    note(ctx, f"{ctx.scheduled_for:%F}")
