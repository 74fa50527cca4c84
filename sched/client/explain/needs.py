"""Explains a job (the *waiter*) that waits for other jobs (its *members*). Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.ids import short
from rota.sched.client.explain.ended import PLAIN, redrive_of
from rota.sched.client.explain.ended import dead as of_dead
from rota.sched.client.explain.reasons import Reason, action_of, command

if TYPE_CHECKING:
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView


def waits_text(view: JobView) -> str:
    """The progress of a job that has `needs`, such as `waits for 3 of 10,000 jobs; one is dead`."""
    assert view.needs is not None
    members, left, dead = view.needs["members"], view.needs["left"], view.needs["blocking"]
    text = f"waits for {left:,} of {members:,} job{'s' * (members != 1)}"
    return f"{text}; {'one is' if dead == 1 else f'{dead:,} are'} dead" if dead else text


def of_waiter(view: JobView, status: StatusView) -> Reason:
    assert view.needs is not None
    dead, job = view.needs["blocking"], short(view.id)
    if dead:
        remedy = command("redrive", view.needs["dead"][0] if dead == 1 else f"--members-of {job}")
        return Reason("dead_member", f"It {waits_text(view)}.", remedy)
    if view.needs["left"]:
        deep = view.needs["members"] > view.needs["direct"]["members"]
        return Reason("needs", f"It {waits_text(view)}.", f"rota members {job}{' --deep' * deep}")
    text = "All jobs that it needs have ended."
    if "no_scheduler" in status.degraded:
        return Reason("no_scheduler", f"{text} No scheduler is running.", "rota scheduler")
    more = "Once their results are stored, a scheduler will start or cancel it."
    return Reason("needs", f"{text} {more}", "rota status")


def of_member(view: JobView, member: str, reason: Reason) -> Reason:
    """Rewords the reason that explains a member, so that it explains why the waiter waits."""
    assert view.needs is not None
    if (reason.code, action_of(reason)) == ("paused", "resume") and view.needs["states"].get("paused", 0) > 1:
        reason = reason._replace(remedy=f"rota resume {short(view.id)} --members")
    return reason._replace(text=f"It needs job {short(member)}: {reason.text}")


def with_dead_member(reason: Reason, member: JobView) -> Reason:
    """If a plain redrive cannot help a dead member, replaces the waiter's remedy with the member's own."""
    refused = next((run for run in member.dead if redrive_of(run) != PLAIN), None)
    if reason.code != "dead_member" or refused is None or action_of(reason) != "redrive":
        return reason
    own = of_dead(refused)
    return Reason(reason.code, f"{reason.text} {own.text}", own.remedy)
