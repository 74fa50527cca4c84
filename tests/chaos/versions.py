"""The app of a chaos run: the demo app, with a handler and schedules that change in each deploy.

Each version renames the handler's limit and changes its number, takes one more value of an argument, changes one schedule, and replaces
another. Version 1 also adds an argument. Workers run the version in CHAOS_VERSION.
"""

import os
import time
from enum import IntEnum

import app as demo
from batch_app import with_batches
from family_app import with_families
from flow_app import with_flows
from order_app import with_order
from rota import App, Context, Limit, every

MOST = 3
"""No version allows more active runs of `changing_effect`."""
BONUS = "bonus"
"""The key of the effect of a schedule that has to run once, however often it is applied."""


def declare(app: App, version: int) -> App:
    """Add the parts of a version to an app."""
    known = IntEnum("known", {f"v{n}": n for n in range(version + 1)})  # type: ignore[misc]

    def first(ctx: Context, key: str, made_by: known) -> None:
        time.sleep(0.2)
        demo.effect(ctx, key)

    def later(ctx: Context, key: str, made_by: known, note: str = "") -> None:
        first(ctx, key, made_by)

    limit = Limit(f"bank-{version}", running=MOST - version % 2)
    handler = app.handler(name="changing_effect", limit=limit)(later if version else first)
    if os.environ.get("CHAOS_UNSCHEDULED"):
        return app
    app.schedule(BONUS, handler.call(BONUS, known(0)), every(1, max_runs=1))
    app.schedule("changed", handler.call("changed", known(version)), every(2 + version % 2))
    app.schedule(f"only-in-{version}", handler.call("replaced", known(version)), every(3))
    return app


app = declare(with_families(with_order(with_flows(with_batches(demo.app)))), int(os.environ.get("CHAOS_VERSION", "0")))
