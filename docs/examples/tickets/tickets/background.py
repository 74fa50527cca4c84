"""The app of all jobs. This module imports no handler, so every module can import it."""

from contextvars import ContextVar

from rota import App, Call

app = App("tickets", qualified=True)
app.discover("tickets", modules=["jobs"])

request_id: ContextVar[str | None] = ContextVar("request_id", default=None)


@app.on_submit
def carry_request_id(_call: Call) -> dict[str, str]:
    found = request_id.get()
    return {"request_id": found} if found else {}
