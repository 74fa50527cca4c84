"""Explains a job that waits for its turn, and a dead job that blocks its order key. Pure."""

from rota.sched.client.explain.findings import Facts, Finding, do, no_scheduler, say
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import JobView, Row


def of_turn(order: Row, status: StatusView) -> Finding:
    """Explains a job that waits for its turn among the jobs of its order key."""
    key, ahead = order["order_key"], order["ahead"]
    if ahead:
        return Finding("order", say("behind", ahead=ahead, key=key), do("list_line", key=key))
    first = say("first_in_line", key=key)
    if "no_scheduler" in status.degraded:
        return no_scheduler(first)
    return Finding("order", first + say("released_next"), do("status"))


def with_first(own: Finding, first: JobView, its: Finding) -> Finding:
    """Extends a waiting job's finding, `own`, with `its`, the main finding of the first job of the same order key."""
    facts = own.facts + say("the_first", job=first.id) + its.facts
    if first.dead:
        return Finding("order_blocked", facts + _way_out(first, its), its.remedy)
    if not (first.job or first.runs):
        return own._replace(facts=facts + say("after_its_code"))
    return Finding(own.code, facts, its.remedy or own.remedy)


def of_blocker(view: JobView, its: Finding) -> Finding:
    """Explains a dead job that blocks the later jobs of its order key. `its` explains its death."""
    assert view.order is not None
    key = view.order["order_key"]
    facts = say("blocks", key=key, behind=view.order["behind"]) + _way_out(view, its)
    return Finding("order_blocked", facts, do("list_line", key=key))


def _way_out(dead: JobView, its: Finding) -> Facts:
    return say("way_out", job=dead.id) if its.offers_redrive else ()
