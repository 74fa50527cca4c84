"""The versions of four apps. Deploys start their workers in any order.

The handlers only record writes, if anything: the machine decides when and how each attempt ends. `n` identifies the data of a job.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from rota import App, Breaker, Call, Context, DeadRun, Each, Limit, Retry, after, cron, every

START = datetime(2041, 1, 1, 0, 10, tzinfo=UTC)
CAMPAIGN_END = START + timedelta(days=2)
CUSTOMERS = ("ann", "CORP\\Łódź", f"{'x' * 70}1", f"{'x' * 70}2")
RETRY = Retry(attempts=2, base="20s")
BREAKER = Breaker(on=(ConnectionError,), failures=0.75, of=4, within="10m", pause="1m", cap="4m")
WRITERS = ("sync", "mail", "fetch")
"""The handlers that take effect through `ctx.write` and `ctx.follow`."""


def plain(n: int, customer: str) -> None: ...


def with_memo(n: int, customer: str, memo: str = "") -> None: ...


def hearing(dead: DeadRun) -> None: ...


def writing(ctx: Context, n: int, customer: str) -> None:
    """The job that follows never becomes due, so the machine only has to count it."""
    ctx.write("insert into effect (job, fence) values (:job, :fence)", {"job": ctx.job_id, "fence": ctx.fence})
    ctx.follow(Call("receipt", {}, "receipts"), after("3000d"))


def pay(version: int) -> App:
    """Version 1 adds a limit, version 2 tightens it and adds a handler, and version 3 renames it."""
    app = App("pay")
    bank = (
        None,
        Limit("bank", running=3, key="customer"),
        Limit("bank", running=2, key="customer", each=Each(running=1)),
        Limit("bank-eu", running=2),
    )[version]
    app.handler(with_memo if version >= 2 else plain, name="transfer", retry=RETRY, limit=bank)
    if version >= 2:
        app.handler(plain, name="refund", retry=RETRY, limit=bank)
    sync = app.handler(writing, name="sync", retry=RETRY, limit=Limit("ledger", running=1))
    index = app.handler(with_memo if version >= 1 else plain, name="index", retry=RETRY)
    app.schedule("bonus", index.call(0, "ann"), every("5m", max_runs=1))
    app.schedule("campaign", index.call(0, "ann"), cron("0 9 * * *", end=CAMPAIGN_END))
    if version < 3:
        app.schedule("report", (sync if version else index).call(0, "ann"), cron(f"0 {version + 1} * * *"))
    return app


def crm(version: int) -> App:
    """Version 1 adds a rate. Version 2 tightens it, and limits `sync`, whose name the other app uses as well."""
    app = App("crm")
    smtp = Limit("smtp", running=4, key="customer", breaker=BREAKER)
    app.handler(writing, name="mail", retry=RETRY, limit=smtp)
    hooks = Limit("hooks", running=4, key="customer", breaker=replace(BREAKER, per_key=True))
    app.handler(plain, name="notify", retry=RETRY, limit=hooks)
    api = (None, Limit("api", rate="2/m"), Limit("api", rate="1/m"))[version]
    app.handler(writing, name="fetch", retry=RETRY, limit=api)
    app.handler(writing, name="sync", retry=RETRY, limit=Limit("contacts", running=2) if version == 2 else None)
    return app


def shop(version: int) -> App:
    """Version 1 adds the app's `on_dead`. Version 2 drops `charge` and its `on_dead`, and version 3 has both, but apart."""
    app = App("shop")
    app.handler(plain, name="order", retry=RETRY, limit=Limit("ledger", running=1))
    app.handler(plain, name="quote", retry=RETRY, limit=Limit("api", rate="2/m"))
    app.handler(plain, name="poll", retry=RETRY, on_dead=app.handler(hearing, name="restart", retry=RETRY))
    if version != 2:
        undo = app.handler(hearing, name="undo", retry=RETRY)
        app.handler(plain, name="charge", retry=RETRY, on_dead=undo if version < 2 else None)
    if version >= 1:
        app.on_dead(app.handler(hearing, name="alert", retry=RETRY))
    return app


class Do(NamedTuple):
    """A step with one write. With `block`, that is in a `ctx.transaction()`."""

    name: str
    block: bool = False


class Wait(NamedTuple):
    """A wait for signals, or a sleep. `seconds` is None without a timeout."""

    name: str
    seconds: float | None
    signals: tuple[str, ...] = ()


SIGNALS = ("yes", "no", "paid")
SCRIPTS = (
    (Do("a"), Wait("answer", 120, ("yes",)), Do("b", block=True), Wait("rest", 90), Do("c")),
    (Do("new"), Do("b"), Do("a", block=True), Wait("answer", 600, ("yes", "no")), Wait("again", 45, ("yes",)), Do("c")),
    (Wait("answer", 60, ("no",)), Do("b", block=True), Wait("rest", 20 * 86_400), Do("d"), Do("a")),
    (Wait("rest", 30), Do("c"), Wait("payment", None, ("paid",)), Do("a"), Wait("peek", 0, SIGNALS)),
)
"""What the handlers of each version of `trip` do. The versions add, remove and reorder steps, and change the waits."""


def trip(version: int) -> App:
    """The machine plays the script of its handlers (flows.py). Version 2 adds a limit."""
    app = App("trip")
    app.handler(plain, name="book", retry=RETRY, limit=Limit("ledger", running=1))
    app.handler(plain, name="tour", retry=RETRY, limit=Limit("api", rate="2/m"))
    guides = Limit("guides", running=2, key="customer", each=Each(running=1))
    app.handler(plain, name="visit", retry=RETRY, limit=guides if version >= 2 else None)
    return app


VERSIONS = {
    "pay": [*map(pay, range(4))],
    "crm": [*map(crm, range(3))],
    "shop": [*map(shop, range(4))],
    "trip": [*map(trip, range(len(SCRIPTS)))],
}
"""The versions of each app, the oldest first. The latest one accepts the jobs of all others. An app's queue has its name."""
WITH_SHOP = (
    [("shop", "charge")],
    [("shop", "poll")],
    [("shop", "order"), ("pay", "sync")],
    [("shop", "quote"), ("crm", "fetch")],
)
"""The handlers of `shop` that programs submit, each with the one that shares its limit."""
WITH_TRIP = (
    [("trip", "visit")],
    [("trip", "visit")],
    [("trip", "book")],
    [("trip", "book"), ("pay", "sync")],
    [("trip", "tour"), ("crm", "fetch")],
)
"""The same for `trip`."""


def script(app: App) -> list[Do | Wait]:
    return [*SCRIPTS[VERSIONS["trip"].index(app)]] if app.name == "trip" else []


def title(app: App) -> str:
    return f"{app.name} v{VERSIONS[app.name].index(app)}"
