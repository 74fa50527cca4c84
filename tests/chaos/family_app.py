"""The parents, children and chats of a chaos run (families.py, start_signals.py). Their tables have no unique keys."""

import asyncio
import secrets
from typing import Any

from rota import App, Call, Context, Retry

TABLES = (
    "create table if not exists demo_family (path text not null, token text not null, below text not null, job uuid not null)",
    "create table if not exists demo_chat (token text not null, job uuid not null)",
)
BORN = "insert into demo_family values (:path, :token, :below, :job)"
HEARD = "insert into demo_chat values (:token, :job)"
LEVELS = 3
"""The levels of parents above the leaves."""


def children(path: str) -> list[str]:
    """Return the paths of a job's children. The first is called alone, and the others together."""
    level = path.count("/")
    return [f"{path}/{n}" for n in range(0 if level == LEVELS else 3 if level == LEVELS - 1 else 1 + level)]


def relative(path: str, n: int) -> Call:
    """Return the call of a job in a thread or, if `n` is odd, in a task."""
    return Call("async_family" if n % 2 else "family", {"path": path, "n": n}, "demo")


def _finish(ctx: Context, path: str, n: int, below: list[str]) -> str:
    """Write and return a new token, so that the row of the parent shows which attempt has given it the result."""
    ctx.write(
        BORN, {"path": path, "token": (token := secrets.token_hex(4)), "below": " ".join(below), "job": ctx.job_id}
    )
    if n % 5 == 0 and not below and ctx.attempt == 1:
        raise RuntimeError("the first attempt fails")
    return token


def _calls(path: str, n: int) -> list[Call]:
    return [relative(each, n + place) for place, each in enumerate(children(path), 1)]


def family(ctx: Context, path: str, n: int) -> str:
    """Calls its first child, and then the others."""
    calls = _calls(path, n)
    return _finish(ctx, path, n, [ctx.call("first", calls[0]), *ctx.call_all("rest", calls[1:])] if calls else [])


async def async_family(ctx: Context, path: str, n: int) -> str:
    """Makes both calls side by side."""
    if not (calls := _calls(path, n)):
        return _finish(ctx, path, n, [])
    first, rest = await asyncio.gather(ctx.acall("first", calls[0]), ctx.acall_all("rest", calls[1:]))
    return _finish(ctx, path, n, [first, *rest])


def chat(ctx: Context, most: int, patience: float) -> None:
    """Ends after `most` messages, or when none has come for `patience` seconds."""

    def hear(token: Any) -> None:
        ctx.write(HEARD, {"token": token, "job": ctx.job_id})

    for n in range(most):
        if (token := ctx.wait_for("message", name=f"message {n}", timeout=patience, default=None)) is None:
            return
        ctx.step(f"hear {n}", hear, token)


def with_families(app: App) -> App:
    """Add the handlers to an app."""
    retry = Retry(attempts=8, base=0.1, cap="2s")
    app.handler(retry=retry)(family)
    app.handler(retry=retry)(async_family)
    app.handler(retry=retry)(chat)
    return app
