"""The handlers for batches and backfills in a chaos run. They work on Postgres and on SQLite.

Each writes one row into `demo_step` or `demo_tick`. These tables have no unique key, so a second effect shows.
"""

import time

import sqlalchemy as sa
from rota import App, Call, Context, NoRetry, Retry

TABLES = (
    "create table if not exists demo_step (key text not null, early text)",
    "create table if not exists demo_tick (key text not null, tick bigint not null, catchup integer not null)",
)
STEP = "insert into demo_step values (:key, :early)"
TICK = "insert into demo_tick values (:key, :tick, :catchup)"
WRITTEN = sa.text("select key from demo_step where key in :keys").bindparams(sa.bindparam("keys", expanding=True))
LATE = "late"
"""The result of a member that returns it some time after its block."""


def batch_member(ctx: Context, key: str, hold: float = 0.0, adds: list[str] | None = None) -> str:
    """Write the effect. With `adds`, add the first of these members, which adds the others."""
    time.sleep(hold)
    if adds:
        ctx.add_members([Call("batch_member", {"key": adds[0], "hold": 0.3, "adds": adds[1:]}, "demo")])
    ctx.write(STEP, {"key": key, "early": None})
    return key


def committing_member(ctx: Context, key: str, hold: float) -> str:
    """Write the effect in a block, and return the result `hold` seconds later, which commits both."""
    with ctx.transaction() as connection:
        connection.execute(sa.text(STEP), {"key": key, "early": None})
    time.sleep(hold)
    return LATE


def dying_member(ctx: Context, key: str) -> str:
    """Die, and succeed after a redrive."""
    if ctx.last_checkpoint is None:
        with ctx.transaction(checkpoint=1):
            pass
        raise NoRetry("planned death of a member: redrive the run")
    return batch_member(ctx, key)


def last_step(ctx: Context, key: str, results: dict[str, str]) -> None:
    """Write the effect, with all signs that it came early. `results` has the result of each member by the key of its effect."""
    early, owed = [], list(results.values())
    for member in ctx.members():
        if not member.succeeded:
            early.append(f"job {member.job_id} is {member.state}")
        elif member.result in owed:
            owed.remove(member.result)
        else:
            early.append(f"job {member.job_id} has the result {member.result!r}")
    if owed:
        early.append(f"the results {owed} are missing")
    with ctx.transaction() as connection:
        if missing := results.keys() - set(connection.scalars(WRITTEN, {"keys": list(results)})):
            early.append(f"{sorted(missing)} have no effect")
        connection.execute(sa.text(STEP), {"key": key, "early": "; ".join(early) or None})
        ctx.result(key)


def missed_tick(ctx: Context, key: str, hold: float) -> None:
    """Write the effect of a tick. Every fourth one takes `hold` seconds, unless it is a catch-up."""
    time.sleep(0.05 if ctx.is_catchup or ctx.scheduled_for.second % 4 else hold)
    ctx.write(TICK, {"key": key, "tick": round(ctx.scheduled_for.timestamp()), "catchup": int(ctx.is_catchup)})


def with_batches(app: App) -> App:
    """Add the handlers to an app."""
    for function in (batch_member, committing_member, dying_member, last_step, missed_tick):
        app.handler(retry=Retry(attempts=8, base=0.2, cap="5s"))(function)
    return app
