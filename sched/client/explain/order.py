"""Explains a job that waits for its turn, and a dead job that blocks its order key. Pure.

Jobs with the same *order key* run one at a time. A job's *turn* comes when the earlier jobs of its key have ended.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.ids import short
from rota.sched.base.shell import word
from rota.sched.client.explain.reasons import Reason, action_of
from rota.sched.model.order import COUNTED, behind_text

if TYPE_CHECKING:
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView, Row


def of_turn(order: Row, status: StatusView) -> Reason:
    """Explains a job that waits for its turn among the jobs of its order key."""
    key, ahead = order["order_key"], order["ahead"]
    if ahead:
        jobs = "one job" if ahead == 1 else f"{'about ' * (ahead > COUNTED)}{ahead:,} jobs"
        return Reason("order", f"It waits behind {jobs} with order key {key!r}.", _listing(key))
    text = f"It is the first job with order key {key!r}."
    if "no_scheduler" in status.degraded:
        return Reason("no_scheduler", f"{text} No scheduler is running.", "rota scheduler")
    return Reason("order", f"{text} A scheduler will release it next.", "rota status")


def with_first(own: Reason, first: JobView, its: Reason) -> Reason:
    """Extends a waiting job's reason, `own`, with `its`, the main reason of the first job of the same order key."""
    text = f"{own.text} The first is job {short(first.id)}: {its.text}"
    if first.dead:
        return Reason("order_blocked", f"{text} {_way_out(first, its)}".rstrip(), its.remedy)
    if not (first.job or first.runs):
        return own._replace(text=f"{text} The next job starts once the code after its transaction has returned.")
    return Reason(own.code, text, its.remedy or own.remedy)


def of_blocker(view: JobView, its: Reason) -> Reason:
    """Explains a dead job that blocks the later jobs of its order key. `its` is the reason that explains its death."""
    assert view.order is not None
    key = view.order["order_key"]
    text = f"It blocks order key {key!r}, and {behind_text(view.order['behind'])} behind it. {_way_out(view, its)}"
    return Reason("order_blocked", text.rstrip(), _listing(key))


def _way_out(dead: JobView, its: Reason) -> str:
    redrivable = action_of(its) == "redrive"
    return f"A redrive keeps its place, and `rota discard {short(dead.id)}` lets the next job go." if redrivable else ""


def _listing(key: str) -> str:
    return f"rota jobs --order-key={word(key)}"
