"""The handlers of test_needs.py."""

from rota import App, Context, NoRetry
from sqlalchemy import text

app = App("needs")


@app.handler
def part(ctx: Context, n: int, more: int = 0) -> int:
    with ctx.transaction() as db:
        if db.scalar(text("select count(*) from demo_effect where key = :key"), {"key": f"broken {n}"}):
            raise NoRetry("it is broken")
        if more:
            ctx.add_members([part.call(n + 1, more - 1)])
    return n


@app.handler
async def quick(n: int) -> int:
    return n


@app.handler
async def total(ctx: Context) -> int:
    return sum([member.result async for member in ctx.amembers()])


@app.handler(isolate="process")
def isolated(ctx: Context) -> list[str]:
    return [member.state for member in ctx.members()]
