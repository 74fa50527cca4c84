"""Explains the runs of a job that have ended. Pure.

History has only one row for a series of consecutive skipped ticks.
"""

from collections.abc import Iterator

from rota.sched.base.durations import seconds_between, shifted
from rota.sched.base.stored_words import Skip
from rota.sched.client.explain.findings import Fact, Facts, Finding, do, job_name, run_id, say
from rota.sched.model.backfill import is_ruled_out, pause_at
from rota.sched.model.declared_schedules import owner, stored_schedule
from rota.sched.model.former_times import is_passed_tick
from rota.sched.model.hosted_tasks import ENVELOPES, reader, reader_of
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import JobView, Row

PLAIN = ""
"""Stands for a redrive without `--from-step`."""
LATE = 10.0
"""A run was late if it began more than this many seconds after its due time."""
RECENT = 86_400.0
"""An explanation mentions a skipped tick for this many seconds, even if later ticks have run."""
_CATCHING_UP = 60.0
"""A scheduler claims the jobs that have waited for it within this many seconds of its start."""


def final_step(run: Row) -> str | None:
    """Returns the name of the step whose stored error, or of the wait whose timeout, has killed a run.

    That is the step's outcome, so a redrive without `--from-step` would die again.
    """
    match run.get("errors"):
        case [
            *_,
            {"step": str(step), "stored": True} | {"step": str(step), "type": "NoSignal"} | {"missed": str(step)},
        ]:
            return step
    return None


def has_acted(run: Row) -> bool:
    """Whether a handler has acted on the error that has killed its run. Only a person can then tell which redrive is safe."""
    return any(isinstance(error, dict) and "then" in error for error in (run.get("errors") or [])[-1:])


def redrive_of(run: Row) -> str | None:
    """The step from which to redrive a dead run, or PLAIN. None unless a redrive is safe and can help (`redrives.py`)."""
    return None if run.get("refusal") or has_acted(run) else run.get("redrive", final_step(run) or PLAIN)


def dead(run: Row) -> Finding:
    facts, target = say("dead", run=run), run_id(run)
    if recovered := run.get("recovered"):
        facts = say("child_succeeded" if recovered == "succeeded" else "child_is_live") + facts
    if not run.get("refusal"):
        if (host := reader_of(run.get("args"))) and (text := host.about_redrive(run["args"])):
            facts += say("of_host", text=text)
        if run.get("old_steps"):
            facts += say("old_steps")
        if run.get("redrive", PLAIN) is None:
            facts += say("no_safe_redrive", job=run["job_id"])
        if step := redrive_of(run):
            return Finding("dead", facts, do("redrive_from", target=target, step=step))
        return Finding("dead", facts, do("show" if step is None else "redrive", target=target))
    if run.get("replaced_by"):
        facts += say("dead_and_replaced", job=run["replaced_by"])
    elif run["refusal_kind"] == "took_effect":
        facts += say("took_effect")
    elif step := run.get("redrive"):
        facts += say("refused_from", step=step, refusal=run["refusal"])
    else:
        facts += say("refused", refusal=run["refusal"])
    unsure = run["refusal_kind"] in {"being_handled", "risky", "left_half_done"}
    return Finding("dead", facts, do("show", target=target) if unsure else do("discard", run=run))


def past(view: JobView, status: StatusView, job: Row | None) -> Iterator[Finding]:
    """Explains the latest ended run, and the latest skipped one if that was recent. `job` is the job's row, if it has one."""
    history = _without_backfilled(view)
    last = next(iter(history), None)
    skipped = next((run for run in history if run["outcome"] == "skipped"), None)
    if skipped and (skipped is last or seconds_between(skipped["ended_at"], status.now) < RECENT):
        yield _skipped(skipped, view, job)
        yield from _missed(skipped, job)
    if last and last is not skipped:
        yield _ended(last, status, final=not (job or view.runs))
        unread = (each for each in view.signals if each["scheduled_for"] in {None, last["scheduled_for"]})
        if names := sorted({each["signal_name"] for each in unread if not each["taken_by"]}):
            yield Finding("unread_signal", say("unread_signal", run=last, names=names))
        if last["outcome"] == "expired" or (last["outcome"] != "succeeded" and view.job is None):
            yield from _missed(last, job)
    if view.clean_up:
        yield Finding("clean_up", say("clean_up", job=view.clean_up), do("show", target=view.clean_up))


def with_clean_up(finding: Finding, clean_up: JobView) -> Finding:
    """Adds the state of a clean-up to the finding that names it. A dead one comes with its error and its remedy."""
    if not clean_up.dead:
        return finding._replace(facts=finding.facts + say("clean_up_state", state=clean_up.state))
    death = dead(clean_up.dead[0])
    return Finding("dead_clean_up", finding.facts + say("dead_clean_up") + death.facts, death.remedy)


def _without_backfilled(view: JobView) -> list[Row]:
    """The ended runs, without those whose tick a backfill has run again."""
    seen, found = {run["scheduled_for"] for run in (*view.runs, *view.dead) if run.get("backfill")}, []
    for run in view.history:
        if run["scheduled_for"] not in seen:
            found.append(run)
        if run.get("backfill"):
            seen.add(run["scheduled_for"])
    return found


def _missed(run: Row, job: Row | None) -> Iterator[Finding]:
    """Suggests the backfill for a missed tick, or for the skipped series that begins there, if it would work."""
    first, reason = run["scheduled_for"], run["reason"] or ""
    if job and is_passed_tick(job, first) and not is_ruled_out(run["outcome"], reason):
        last = Skip.of(reason).last or first
        remedy = do("backfill", target=job_name(job), first=first, last=last)
        yield Finding("missed", say("missed_tick" if first == last else "missed_ticks"), remedy)


def _skipped(run: Row, view: JobView, job: Row | None) -> Finding:
    policy, why, *_ = Skip.of(run["reason"])
    facts, at = say("skipped", run=run, why=why or policy), run["ended_at"]
    other = next((each for each in view.history if each["begun_at"] and each["begun_at"] < at < each["ended_at"]), None)
    if other and policy == "overlap":
        facts += say("ended", run=other)
    if job and policy == "misfire" and (pause := pause_at(job["changes"], run["scheduled_for"])):
        facts += say("had_paused", by=pause["by"], at=pause["at"])
    if (remedy := _skip_less(job, policy)) and job and owner(job["policy"]):
        facts += say("declared")
    return Finding("skipped", facts, remedy)


def _skip_less(job: Row | None, policy: str) -> Fact | None:
    """The update that keeps a schedule from skipping ticks under this policy, if there is one."""
    schedule = job and stored_schedule(job["schedule"])
    if not (job and schedule):
        return None
    if policy == "overlap" and schedule.overlap != "wait":
        return do("wait_at_overlap", target=job_name(job))
    if policy == "misfire" and schedule.misfire != "run_all":
        return do("run_all", target=job_name(job))
    if policy == "misfire" and schedule.catchup_window is not None:
        return do("no_window", target=job_name(job))
    return None


def _ended(run: Row, status: StatusView, *, final: bool) -> Finding:
    end = say("last_run") if final else ()
    if run["outcome"] != "succeeded":
        facts = say("ended_because" if run["reason"] else "ended", run=run)
        return Finding(run["outcome"], facts + (say("discarded") if run["outcome"] == "discarded" else ()) + end)
    facts = say("succeeded", run=run, took=(run["begun_at"], run["ended_at"]))
    if run.get("errors"):
        facts += say("last_attempt")
    known = run["claimed_at"] and run["begun_at"]  # a row that someone has edited may lack them
    if not known or seconds_between(run["due_at"], run["begun_at"]) < LATE:
        return Finding("succeeded", facts + end)
    return Finding("ran_late", facts + _delay(run, status) + end)


def _delay(run: Row, status: StatusView) -> Facts:
    """Says what a late run waited for. History does not record the cause, so this names the likely ones."""
    if run["errors"]:
        return say("late_restarted", run=run)
    claim, begin = (run["due_at"], run["claimed_at"]), (run["claimed_at"], run["begun_at"])
    names = {f"queue:{run['queue']}", f"tenant:{run['tenant']}"}
    limits = [each["name"] for each in status.limits if each["name"] in names or run["handler"] in each["handlers"]]
    if not limits and _lacked_scheduler(run, status):
        return say("late_no_scheduler", run=run, claim=claim, begin=begin)
    facts = say("late", run=run, claim=claim, begin=begin)
    if seconds_between(*claim) < LATE:
        return facts
    return facts + (say("passed_limits", limits=limits) if limits else say("possible_causes"))


def _lacked_scheduler(run: Row, status: StatusView) -> bool:
    """Whether the oldest scheduler started after the run was due, and claimed it at once."""
    started = min((each["started_at"] for each in status.members if each["kind"] == "scheduler"), default=None)
    return started is not None and run["due_at"] < started <= run["claimed_at"] < shifted(started, _CATCHING_UP)


def forgotten(status: StatusView, target: str) -> Finding:
    facts = say("forgotten", keep=keep) if (keep := status.history.get("keep_s")) else say("unknown")
    for text in filter(None, (reader(name).about_unknown(target) for name in ENVELOPES)):
        facts += say("of_host", text=text)
    return Finding("unknown", facts, do("exports"))
