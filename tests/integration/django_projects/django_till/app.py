"""The app. It imports none of its handlers."""

from contextvars import ContextVar

from rota import App

app = App("till")
REGION = ContextVar("region", default=None)


@app.on_submit
def carry(_):
    return REGION.get() and {"region": REGION.get()}
