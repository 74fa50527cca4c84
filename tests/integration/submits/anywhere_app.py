"""The app of test_submit_anywhere.py."""

import os
from concurrent.futures import ThreadPoolExecutor

from rota import App, Context, DeadRun, Retry

app = App("anywhere", inherit_tenant=True)


@app.on_dead
def heard(ctx: Context, dead: DeadRun) -> None:
    row = {"handler": dead.handler, "said": f"{ctx.tenant} {ctx.meta} {dead.args}"}
    ctx.write("insert into heard values (:handler, :said)", row)


@app.handler(isolate="process", retry=Retry(attempts=1))
def crash(n: int) -> None:
    os._exit(9)


@app.handler
def child(ctx: Context) -> list:
    return [ctx.tenant, ctx.meta]


def _children(ctx):
    with ThreadPoolExecutor() as thread:
        return [child.call().submit().id, thread.submit(child.call().submit).result().id, ctx.is_last_attempt]


@app.handler
def in_thread(ctx: Context) -> list:
    return _children(ctx)


@app.handler(isolate="process")
def in_process(ctx: Context) -> list:
    return _children(ctx)
