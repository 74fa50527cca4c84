"""Handlers that give the page of a job something to tell."""

from rota import App, CancelledRun, Context, Retry

app = App("shop")
once = Retry(attempts=1)


@app.handler
def ship(order: str) -> None:
    pass


@app.handler(retry=once)
def release(cancelled: CancelledRun) -> None:
    raise OSError("the hotel does not answer")


@app.handler(on_cancel=release)
def book(ctx: Context) -> None:
    for rooms in (1, 2, 3):
        ctx.emit(rooms)
    ctx.wait_for("approved")


@app.handler(retry=once)
def part(n: int) -> None:
    if n == 2:
        raise KeyError(n)


@app.handler(retry=once)
def whole(ctx: Context) -> None:
    ctx.call_all("parts", [part.call(n) for n in range(3)])
