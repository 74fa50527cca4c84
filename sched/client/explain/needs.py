"""Explains a job that waits for its members. Pure."""

from rota.sched.client.explain.ended import PLAIN, redrive_of
from rota.sched.client.explain.ended import dead as of_dead
from rota.sched.client.explain.findings import Finding, do, no_scheduler, say
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import JobView


def of_waiter(view: JobView, status: StatusView) -> Finding:
    needs = view.needs
    assert needs is not None
    if dead := needs["blocking"]:
        one = dead == 1 and needs["dead"]  # a tenant's client lacks the ids of other tenants
        remedy = do("redrive", target=needs["dead"][0]) if one else do("redrive_members", job=view.id)
        return Finding("dead_member", say("needs", needs=needs), remedy)
    if needs["left"]:
        deep = needs["members"] > needs["direct"]["members"]
        return Finding("needs", say("needs", needs=needs), do("list_members", job=view.id, deep=deep))
    if "no_scheduler" in status.degraded:
        return no_scheduler(say("needs_ended"))
    return Finding("needs", say("needs_ended") + say("settled_next"), do("status"))


def of_member(view: JobView, member: str, its: Finding) -> Finding:
    """Turns the finding that explains a member into one that explains why the job that needs it waits."""
    assert view.needs is not None
    if (its.code, its.action) == ("paused", "resume") and view.needs["states"].get("paused", 0) > 1:
        its = its._replace(remedy=do("resume_members", job=view.id))
    return its.after(say("the_member", job=member))


def with_dead_member(finding: Finding, member: JobView) -> Finding:
    """If a plain redrive cannot help a dead member, replaces the waiting job's remedy with the member's own."""
    refused = next((run for run in member.dead if redrive_of(run) != PLAIN), None)
    if finding.code != "dead_member" or refused is None or not finding.offers_redrive:
        return finding
    own = of_dead(refused)
    return Finding(finding.code, finding.facts + own.facts, own.remedy)
