"""Counts what an action on one job or queue will change, for its confirmation page."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from rota.cli.actions import counted, subject_of
from rota.cli.render.output import by_state
from rota.cli.render.steps import awaited_text
from rota.cli.web.formats import plain
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import RunKey, short
from rota.sched.model.declared_schedules import undone_by_deploy
from rota.sched.model.needs import OPEN
from rota.sched.model.step_redrives import repeated
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.dead_children import callers_above
from rota.sched.store.common.redrive_rules import with_refusals
from rota.sched.store.transaction import Queries, transaction
lazy from rota.cli.web.connections import Desk, Query
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import JobView, Row

NAMED = 10
"""The most steps or parents that a page names."""


async def effects(desk: Desk, query: Query, view: JobView, row: Row) -> dict[str, str]:
    """The fields `subject` and `effects` of an action on one job or run. `row` is its described row."""
    do, subject = query["do"], subject_of(query, schedule=bool(row.get("schedule")))
    lines = [f"It is the run of {plain(row['scheduled_for'])}."] if "@" in query["id"] else []
    if do in {"redrive", "discard"}:
        subject = counted(sum(run["died_at"] <= (query.get("until") or "9") for run in view.dead), "run")
    if do == "backfill":
        subject = counted(int(count), "tick") if (count := query.get("count", ""))[:9].isdecimal() else "these ticks"
        lines.append(f"The range is from {plain(query.get('from'))} to {plain(query.get('to'))}.")
    elif do == "redrive-from" and view.dead:
        lines += await desk.client.run(_from_step(desk.client.store, view.dead[0], query.get("from-step", "")))
    elif do == "resume" and (resume := row.get("at_resume")):
        lines.append(f"{counted(resume.runs, 'run starts', 'runs start')} at once.")
        lines += [f"The next tick is due at {plain(resume.then)}."] if resume.then else []
    elif do in {"cancel", "pause", "redrive", "discard"}:
        lines += _of_family(view, do)
    elif do == "signal":
        lines.append(f"The run {awaited_text(view)}.")
    if do in {"redrive", "redrive-from"} and view.parents:
        lines += parents_warning(await desk.client.run(dead_parents(desk.client.store, [view.id])))
    if do in {"cancel", "update"} and view.job and "@" not in query["id"]:
        lines += declared_warnings([view.job], do)
    return {"subject": subject, "effects": "\n".join(lines)}


@transaction(reads=True)
def dead_parents(store: Store, ids: Collection[str]) -> Queries[dict[str, str]]:
    """The handlers of the dead runs that wait for these jobs at any depth, by job id."""
    above = {run for runs in (yield from callers_above(store, ids)).values() for run in runs}
    rows = yield from rows_of(store, "dead", sorted({run.job_id for run in above}))
    return {row["job_id"]: row["handler"] for row in rows if RunKey(row["job_id"], row["scheduled_for"]) in above}


def parents_warning(parents: Mapping[str, str]) -> list[str]:
    """Says that a redrive of their children leaves these `dead_parents` dead."""
    if not parents:
        return []
    names = ", ".join(f"{parents[job]} {short(job)}" for job in sorted(parents)[:NAMED]) + ", …" * (
        len(parents) > NAMED
    )
    stay = counted(len(parents), "dead parent stays", "dead parents stay")
    return [f"{stay} dead: {names}. To continue a parent, redrive the parent itself, which includes its dead children."]


def declared_warnings(rows: Iterable[Mapping[str, Any]], do: str) -> list[str]:
    """Says of each declared schedule among these jobs that a deploy undoes the action `do`, a cancel or an update."""
    texts = (undone_by_deploy(row["name"], row["policy"], cancel=do == "cancel") for row in rows if row.get("name"))
    return [f"{text[0].upper()}{text[1:]}." for text in texts if text]


def _of_family(view: JobView, do: str) -> Iterator[str]:
    """Counts the live runs, the members and the children of a job."""
    if view.runs and do in {"cancel", "pause"}:
        yield f"Its live runs: {by_state(Counter(run['state'] for run in view.runs))}."
    if view.needs:
        yield f"The jobs that it needs: {by_state(view.needs['states'])}."
    ticks = {run["scheduled_for"] for run in (view.runs if do in {"cancel", "pause"} else view.dead)}
    calls = (step for step in view.steps if "children" in step and not step["ended_at"])
    states = sum(
        (Counter(step["children"]["states"]) for step in calls if step["scheduled_for"] in ticks), Counter[str]()
    )
    if states:
        kept = " Those that have succeeded do not run again." if do == "redrive" and states["succeeded"] else ""
        yield f"The children that it waits for: {by_state(states)}.{kept}"


@transaction(reads=True)
def _from_step(store: Store, run: Row, name: str) -> Queries[list[str]]:
    """Says which steps and children a redrive from a step repeats. Raises UsageError if the run has no such step."""
    rows = yield from store.steps_of(RunKey(run["job_id"], run["scheduled_for"]))
    if not (names := {*repeated(rows, name)}):
        raise UsageError(f"this run has no step {name!r}")
    again = sorted((row for row in rows if row.step_name in names), key=lambda row: row.number)
    steps = [*dict.fromkeys(repr(row.name) for row in again if not (row.is_timer or row.is_note))]
    lines = [
        f"{counted(len(steps), 'step runs', 'steps run')} again: {', '.join(steps[:NAMED])}{', …' * (len(steps) > NAMED)}."
    ]
    states = Counter[str]()
    for call_id in (row.call_id for row in again if row.call_id):
        states.update({state: count for state, (count, _) in (yield from store.member_states(call_id, 1)).items()})
    if finished := states["succeeded"]:
        lines.append(
            f"{counted(finished, 'finished child', 'finished children')} would run again, of {states.total():,} in all. "
            "A plain Redrive keeps their results."
        )
    elif states:
        lines.append(f"{counted(states.total(), 'child', 'children')} would run again.")
    if live := sum(states[state] for state in OPEN):
        lines.append(f"This cancels {counted(live, 'child that has', 'children that have')} not ended.")
    (judged,) = yield from with_refusals(store, [run], name)
    if judged["refusal_kind"] == "risky":
        return [*lines, "This may do work twice, so Rota refuses it unless you tick the box below."]
    return lines + ([f"Rota refuses this: {judged['refusal']}."] if judged["refusal"] else [])


def of_queue(status: StatusView, name: str) -> str:
    """Says how much waits in a queue."""
    backlogs = (queue["backlog"] for queue in status.queues if queue["name"] == name)
    return "".join(
        f"{counted(each, 'due job waits', 'due jobs wait')} in this queue." for each in backlogs if each is not None
    )
