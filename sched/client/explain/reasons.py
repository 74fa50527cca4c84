"""Turns findings into the words of `rota explain`. Pure.

The other modules of this package decide by kinds and data, and no word exists until they have finished. So any text here
may change. A field such as `{run[due_at]:time}` has the value before the colon, and its entry in `_FORMS` after it.
"""

from collections.abc import Callable
from string import Formatter
from typing import Any, NamedTuple

from rota.sched.base.durations import count_text, duration_text, rough_text, seconds_between
from rota.sched.base.ids import short
from rota.sched.base.masks import mask_json
from rota.sched.base.shell import argument, word
from rota.sched.client.explain.findings import Fact, Finding, run_id
from rota.sched.model.order import COUNTED, behind_text
from rota.sched.model.overdue import overdue_text
lazy from rota.sched.store.views import Row
lazy from rota.sched.timing.ticks import Fire

CODES = {
    "overdue": "a schedule has not succeeded as often as it expects. The other reasons say why",
    "too_late": "a run has passed its `expires` before its next attempt has started",
    "paused": "the job or its queue is paused",
    "worker_gone": "the worker of a running run sends no heartbeats",
    "no_scheduler": "no scheduler is running",
    "no_worker": "no worker serves the queue",
    "no_handler": "a worker has received the run, but lacks its handler",
    "unknown_argument": "a worker's code cannot read the run's arguments or steps, or a child's handler is unknown",
    "not_due": "the time of the next run has not come",
    "due": "a scheduler takes it next",
    "queue_full": "its queue has reached its cap",
    "message_lost": "the broker seems to have lost the run's message, and a scheduler will publish it again",
    "waits_for_worker": "the run is published, and no worker of its queue has started it yet",
    "suspect": "the run may have crashed workers, and waits until one can run it alone",
    "held": "a limit, its opening hours or a breaker holds the run back",
    "works_on": "the code of another run has not stopped, and still counts toward that limit",
    "overlap": "an earlier run of the schedule has not ended",
    "replaces": "the job that it replaces is finishing its attempt or its clean-up",
    "order": "it waits for its turn among the jobs of its order key",
    "order_blocked": "a dead job blocks the order key",
    "needs": "it waits for other jobs",
    "dead_member": "a job that it needs is dead",
    "running": "a worker is running it",
    "retrying": "an attempt or a step has failed or snoozed, and waits for its retry",
    "sleeping": "the run is in `ctx.sleep`",
    "waits_for_signal": "the run is in `ctx.wait_for`",
    "waits_for_approval": "an agent waits for a decision on a call of its tool",
    "left_aside": "such a wait has got a signal that does not fit, and goes on waiting",
    "waits_for_children": "the run is in `ctx.call` or `ctx.call_all`",
    "woken": "a wait has ended, and the run resumes next, unless a pause holds it up",
    "more_runs": "the job has more live runs than the explanation covers",
    "succeeded": "the latest run in history has succeeded",
    "ran_late": "the latest run in history has succeeded, but its last attempt began at least 10 seconds after the run was due. A job is due only after its own pause, its needs and its turn",
    "dead": "a run has failed for good",
    "cancelled": "the latest run in history was cancelled",
    "expired": "the latest run in history did not start an attempt or a retry before its `expires`",
    "discarded": "the latest run in history was dead, and was discarded",
    "clean_up": "a cancelled or expired run has a job for its `on_cancel`",
    "dead_clean_up": "that job is dead, so the `on_cancel` has not finished",
    "skipped": "the schedule has skipped a tick",
    "missed": "a backfill can run a tick that did not succeed",
    "unread_signal": "the run has ended without taking a signal",
    "key_used": "a hint, because you have named the job by its job key, or an ended schedule by its name. Rota does not record whether you have submitted it again. While a job lives, and for at least 7 days, a submit with its job key stores nothing, except with `keep` or `replace`",
    "unknown": "the store has no job with this id",
}
"""The meaning of each code. An explanation can also have the problems of the status that are in `TROUBLE`."""
"""The codes of reasons, from which `make reference` writes docs/reference/explain.md."""

FACTS = {
    # What jobs and runs share.
    "paused": "{row:who_paused} paused it at {row[paused_at]:time}{row:why_paused}.",
    "paused_by_rota": "Rota paused it{row:why_paused}.",
    "queue_paused": "{row:who_paused} paused queue {row[name]} at {row[paused_at]:time}{row:why_paused}.",
    "no_scheduler": "No scheduler is running.",
    "no_worker": "No worker serves queue {queue}.",
    "claimed_next": "A scheduler will claim it next.",
    "trouble": "{meaning:sentence}: {advice}.",
    "overdue": "{expected:overdue}.",
    "more_runs": "The job has {number} live runs in all.",
    "key_used": "This matters only if you have submitted {key} more than once: while the job lives, and for at least {days:count|day}, a submit with a used job key returns the first job ({job:short}) and stores no other, unless it sets on_conflict.",
    # The next run of a job.
    "job_due": "It has been due since {at:time}.",
    "job_overlaps": "A run is due, but the previous one has not ended, and `overlap` allows only one at a time.",
    "job_queue_full": "Queue {queue} is full, so it waits in the store.",
    "runs_at": "It runs at {at:time}, in {left:span}.",
    "next_run": "The next run is at {at:time}, in {left:span}{local:local}.",
    "catches_up": "A resume runs {number:count|missed tick} at once.",
    "next_tick": "The next tick is at {at:time}.",
    "own_time": "It also waits for its own time, {at:time}.",
    "not_due_until": "It is not due until {at:time}.",
    # Runs that have not started.
    "run_due": "{run:The} has been due since {at:time}.",
    "starts_at": "{run:The} starts at {run[ready_at]:time}.",
    "too_late": "{run:The} had to start by {run[expires_at]:time}. A scheduler will mark it expired.",
    "queue_full": "Queue {queue} is full, so its runs wait in the store until workers have taken more. More workers make that faster.",
    "unserved": "{run:The} was due at {at:time} and is in queue {run[queue]}, which no worker serves.",
    "no_free_worker": "{run:The} has waited {waited:span} for a free worker of queue {run[queue]}.",
    "backlog": "{number:count|job waits|jobs wait} in the queue.",
    "urgent": "With priority {priority}, it passes all jobs with a lower one.",
    "queue_empty": "{run:The} has waited {waited:span} for a worker, but queue {run[queue]} is empty.",
    "queue_passed": "{run:The} has waited {waited:span} for a worker, but runs that were published much later have begun.",
    "message_lost": "Its message seems to be lost. A scheduler publishes the run again, by default within three minutes (ROTA_RECONCILE_AFTER).",
    "suspect": "{run:The} may have crashed {run[losses]} workers, so it waits until a worker can run it alone. Each worker runs one such run at a time.",
    "unknown_argument": "A worker has deferred {run:the}, because it cannot read its data: {message}. The run needs a worker whose code accepts that data.",
    "no_handler": "{run:The} needs handler {run[handler]}. The workers of queue {run[queue]} that have received the run since {run[unknown_since]:time} did not have it. They try again at least once a minute.",
    "backfilled": "It was {how}.",
    "continues": "It continues after a sleep or a wait.",
    "starts_again": "It starts again, because {message}.",
    # Held runs.
    "job_is_paused": "{run:The} waits, because its job is paused.",
    "attempt_continues": "The running attempt continues, but no retry starts until the job is resumed.",
    "run_overlaps": "{run:The} waits until another run of this job has ended.",
    "replaced_has_ended": "{run:The} waits for its turn. The job that it replaces has ended.",
    "replaces": "{run:The} waits for the job that it replaces to finish its current attempt or its clean-up.",
    "held": "Limit {limit} holds {run:the}: {why}.",
    "all_paused": "{run:The} waits, because all queues are {why}.",
    "due_since": "The run has been due since {at:time}.",
    "resumes_keys": "A resume of the limit also ends the pauses of its limit keys.",
    "runs_ahead": "{number:count|run is|runs are} ahead of it.",
    "keeps_slot": "Run {run:id} has an outcome, but its handler or one of its threads or tasks is still running. It counts toward limit {limit} until that code stops, or its worker is restarted.",
    # Sleeping and retrying runs.
    "woken": "The wait of {run:the} has ended, and a scheduler publishes it next.",
    "woken_in_pause": "The wait of {run:the} has ended, and it continues after the resume.",
    "waits_for_child": "{run:The} waits for the child of step {wait[step_name]!r}, {wait[until]:until}.",
    "waits_for_children": "{run:The} waits for {left:,} of the {children:,} children of step {wait[step_name]!r}, {wait[until]:until}.",
    "waits_for_signal": "{run:The} waits for signal {wait[signals]:either}, {wait[until]:until}. Send the value that the handler expects, as JSON: true is only an example.",
    "waits_for_approval": "{run:The} waits for the approval of {call[tool]} {call[args]:json}, {wait[until]:until}. The command approves the call. To deny it, write deny instead of approve.",
    "waits_for_result": "{run:The} waits for the result of {call[tool]} {call[args]:json}, {wait[until]:until}. Send the JSON of the result in the place of null.",
    "left_aside": "Wait {wait[step_name]!r} has left aside the signal {reason}.",
    "backs_off": "Step {wait[step_name]!r} of {run:the} has failed with {wait[error]}, and backs off {wait[until]:until}.",
    "sleeps": "{run:The} sleeps in step {wait[step_name]!r}, {wait[until]:until}.",
    "sleeps_or_waits": "{run:The} sleeps, or waits for a signal.",
    "step_failed": "Step {error[step]!r} of {run:the} {error:failure}.",
    "attempt_failed": "Attempt {attempt} of {run:the} {error:failure}.",
    "interrupted": "{run:The} waits, because {message}.",
    "next_attempt": "The next attempt starts at {at:time}.",
    "next_attempt_in_pause": "The next attempt starts at {at:time} or after the resume.",
    "expires_first": "It expires at {run[expires_at]:time}, before its next attempt would be due at {run[retry_at]:time}.",
    "late_retry": "It is late: no worker is free, an open transaction has locked the run, or the broker has lost or delayed its message. A scheduler publishes a lost message again.",
    # Running runs.
    "running": "{run:The} began at {run[begun_at]:time}, {ago:span} ago, on {worker:worker}.",
    "began": "{run:The} began at {run[begun_at]:time}, {ago:span} ago.",
    "taken_back": "Its worker {owner} sends no heartbeats, so a scheduler will take the run back.",
    "last_loss": "It has lost {run[losses]} workers before, so it will then be dead, unless this one was shutting down.",
    "then_expires": "It will then expire, because no attempt may start after {run[expires_at]:time}.",
    "ends_cancelled": "Its worker {owner} sends no heartbeats, so it will end as cancelled.",
    "replaced": "Job {job:short} has replaced it, so it gets no further attempt.",
    "cancel_requested": "It was {reason}, so it gets no further attempt.",
    "heartbeat": "Its last heartbeat came {seconds:rough} ago.",
    "asked_to_stop": "A user has asked its handler to stop. A handler in a thread can still succeed if it does not check ctx.cancelled. To stop such a thread, restart its worker.",
    "recovers": "If that worker has died, Rota takes the run back by itself. Cancel it only to stop its work. A handler in a thread that does not check ctx.cancelled can still succeed.",
    "no_connection": "It may be waiting for a connection, because the store refuses some connections ({cause}).",
    "note": "{run:The}: {note}.",
    "works_on": "{run:The}: its handler or one of its threads or tasks is still running.",
    "keeps_key": "It keeps its order key{child:if|, and keeps its parent waiting} until that code stops, or {worker:worker} is restarted.",
    "keeps_limits": "It counts toward overlap and limits{child:if|, and keeps its parent waiting} until that code stops, or {worker:worker} is restarted.",
    "a_minute": "For a thread or task that the handler has not waited for, that takes a minute at most.",
    # Order keys, members and children. A fact that ends with a colon introduces the facts of another job.
    "behind": "It waits behind {ahead:jobs} with order key {key!r}.",
    "first_in_line": "It is the first job with order key {key!r}.",
    "released_next": "A scheduler will release it next.",
    "the_first": "The first is job {job:short}:",
    "after_its_code": "The next job starts once the code after its transaction has returned.",
    "blocks": "It blocks order key {key!r}, and {behind:behind} behind it.",
    "way_out": "A redrive keeps its place, and `rota discard {job}` lets the next job go.",
    "needs": "It {needs:needs}.",
    "needs_ended": "All jobs that it needs have ended.",
    "settled_next": "Once their results are stored, a scheduler will start or cancel it.",
    "the_member": "It needs job {job:short}:",
    "the_child": "It waits for its child {job:short} ({handler}):",
    "dead_parent": "Job {job:short} has called it or its parent, and is dead, too. A redrive of that job includes it.",
    # Dead runs.
    "dead": "{run:The} failed for good at {run[died_at]:time}: {run[reason]}.",
    "child_succeeded": "Its child has since succeeded, and this run needs a redrive.",
    "child_is_live": "Its child has since been redriven, and this run needs a redrive.",
    "declared": "An app declares this schedule, so make any change in its code, too. Otherwise the next deploy undoes it.",
    "old_steps": "Its steps are from Rota 0.5, which did not note what a handler does outside them. Before a redrive, check the handler: it may have submitted an undoing, or a job that it would submit again.",
    "no_safe_redrive": "A plain redrive may not make all its children succeed, and --from-step may repeat their work. `rota members {job} --deep` shows what has become of each.",
    "dead_and_replaced": "Job {job:short} has replaced it, so it never runs again.",
    "took_effect": "Its transaction has committed, so submit a job for the rest of its work, unless that commit was an undoing.",
    "refused_from": "A plain redrive would fail again. One with --from-step={step:word} would be refused: {refusal}.",
    "refused": "A redrive would be refused: {refusal}.",
    # History.
    "ended": "{run:The} ended at {run[ended_at]:time}.",
    "clean_up": "Its on_cancel has job {job:short}.",
    "clean_up_state": "That job's state is {state}.",
    "dead_clean_up": "That job is dead, so the clean-up has not finished.",
    "ended_because": "{run:The} ended at {run[ended_at]:time}: {run[reason]}.",
    "discarded": "A discarded run cannot be redriven.",
    "last_run": "No other run is planned.",
    "succeeded": "{run:The} began at {run[begun_at]:time} and took {took:span}.",
    "last_attempt": "That counts only its last attempt or resume.",
    "late_restarted": "It was due at {run[due_at]:time}, and had to start again: `rota show {run:id}` says why.",
    "late_no_scheduler": "It was due at {run[due_at]:time}, waited {claim:span} for a scheduler, and then {begin:span} for a worker.",
    "late": "It was due at {run[due_at]:time}, waited {claim:span} in the store, and then {begin:span} for a worker.",
    "passed_limits": "It had to pass {limits:limits}.",
    "possible_causes": "Possible causes are a pause, `overlap`, a full queue or an outage.",
    "unread_signal": "{run:The} has ended, and no wait has taken signal {names:all}.",
    "skipped": "{run:The} did not start: {why}.",
    "had_paused": "{by} had paused the job at {at:time}.",
    "missed_tick": "A backfill runs this tick under its original time.",
    "missed_ticks": "A backfill runs these ticks under their original time.",
    "forgotten": "No job or run has this id. Rota keeps ended runs for {keep:duration}, so it ended earlier, or was never submitted.",
    "unknown": "No job or run has this id. Rota deletes old history, so it ended earlier, or was never submitted.",
    "of_host": "{text}",
}
"""The sentences for each kind of fact."""

REMEDIES = {
    "status": "rota status",
    "doctor": "rota doctor",
    "exports": "rota export --list",
    "show": "rota show {target}",
    "explain": "rota explain {target}",
    "list_runs": "rota runs --job {job}",
    "list_running": "rota runs --state running",
    "list_line": "rota jobs --order-key={key:word}",
    "list_members": "rota members {job}{deep:if| --deep}",
    "list_limits": "rota limits list",
    "scheduler": "rota scheduler",
    "worker": "rota worker MODULE:app --queue {queue}",
    "larger_worker": "rota worker MODULE:app --queue {queue} --concurrency N",
    "of_host": "{command}",
    "resume": "rota resume {target}",
    "resume_members": "rota resume {job} --members",
    "resume_queue": "rota resume --queue {queue}",
    "resume_all": "rota resume --all",
    "resume_limit": "rota limits resume {cause:limit}",
    "raise_rate": "rota limits set {cause:limit} --rate N/s",
    "raise_running": "rota limits set {cause:limit} --running N",
    "signal": "rota signal {run:id} {name:argument} {value:word}",
    "approve": "rota approve {job} {approval}",
    "retry": "rota retry {target}",
    "cancel": "rota cancel {run:id} --running",
    "trigger": "rota trigger {target}",
    "run_now": "rota update {target} --in 0s",
    "correct_cron": "rota update {target} --cron EXPRESSION",
    "wait_at_overlap": "rota update {target} --overlap wait",
    "run_all": "rota update {target} --misfire run_all",
    "no_window": "rota update {target} --catchup-window none",
    "backfill": "rota backfill {target} --from {first} --to {last}",
    "redrive": "rota redrive {target}",
    "redrive_from": "rota redrive {target} --from-step={step:word}",
    "redrive_members": "rota redrive --members-of {job}",
    "discard": "rota discard {run:id}",
}
"""The command for each kind of remedy."""


class Reason(NamedTuple):
    """A reason why a job has not run, or a fact about its runs.

    code: a word for scripts, such as `no_worker`. docs/reference/explain.md lists them all.
    text: the explanation, in whole sentences.
    remedy: the command that helps. Empty if there is none.
    """

    code: str
    text: str
    remedy: str = ""

    @property
    def title(self) -> str:
        """The code as words: `No worker`."""
        return self.code.replace("_", " ").capitalize()


def in_words(finding: Finding) -> Reason:
    text = " ".join(_fill(FACTS, fact) for fact in finding.facts)
    return Reason(finding.code, text, _fill(REMEDIES, finding.remedy) if finding.remedy else "")


def _fill(templates: dict[str, str], fact: Fact) -> str:
    return _Forms().format(templates[fact.kind], **fact.data)


class _Forms(Formatter):
    def format_field(self, value: Any, format_spec: str) -> str:
        name, *words = format_spec.split("|")
        return _FORMS[name](value, *words) if name in _FORMS else format(value, format_spec)


def why_paused(row: Row) -> str:
    """The reason of a pause after a colon, for the end of a sentence. Empty if the pause has no reason."""
    return f": {row['paused_reason']}" if row["paused_reason"] else ""


def time_text(at: str | None) -> str:
    """Formats a time for people. It can be missing if someone has edited the row by hand."""
    return f"{at[:19].replace('T', ' ')} UTC" if at else "an unknown time"


def needs_text(needs: Row) -> str:
    """The progress of a job that has `needs`, such as `waits for 3 of 10,000 jobs; one is dead`."""
    members, left, dead = needs["members"], needs["left"], needs["blocking"]
    text = f"waits for {left:,} of {members:,} job{'s' * (members != 1)}"
    return f"{text}; {'one is' if dead == 1 else f'{dead:,} are'} dead" if dead else text


def _span(times: tuple[str, str]) -> str:
    try:
        return rough_text(max(0.0, seconds_between(*times)))
    except TypeError, ValueError:  # the row was edited by hand
        return "an unknown time"


def _local(local: tuple[str, Fire] | None) -> str:
    """The local time of a tick, and what a calendar or a clock change does to it."""
    if local is None:
        return ""
    zone, fire = local
    text = "" if zone == "UTC" else f" ({fire.local:%H:%M} in {zone})"
    return f"{text}, {fire.note}" if fire.note else text


def _sentence(text: str) -> str:
    return text[0].upper() + text[1:]


_FORMS: dict[str, Callable[..., str]] = {
    "The": lambda run: f"The run of {time_text(run['scheduled_for'])}",
    "the": lambda run: f"the run of {time_text(run['scheduled_for'])}",
    "id": run_id,
    "short": short,
    "word": word,
    "argument": argument,
    "json": lambda value: mask_json(value, 1000),
    "time": time_text,
    "until": lambda at: f"until {time_text(at)}" if at else "without a timeout",
    "local": _local,
    "span": _span,
    "rough": rough_text,
    "duration": duration_text,
    "count": count_text,
    "if": lambda condition, words: words if condition else "",
    "sentence": _sentence,
    "all": lambda names: ", ".join(map(repr, names)),
    "either": lambda names: " or ".join(map(repr, names)),
    "who_paused": lambda row: row["paused_by"] or "Rota",
    "why_paused": why_paused,
    "overdue": lambda expected: _sentence(overdue_text(expected)),
    "failure": lambda error: f"failed with {error['type']}: {error['message']}" if error.get("type") else "did not finish",
    "worker": lambda node: f"worker {node['id']} on {node['host']} (pid {node['pid']})",
    "limit": lambda cause: f"{cause['limit']} --key={word(cause['key'])}" if cause.get("of_key") else cause["limit"],
    "limits": lambda names: " and ".join(f"limit {name}" for name in names),
    "jobs": lambda number: "one job" if number == 1 else f"{'about ' * (number > COUNTED)}{number:,} jobs",
    "behind": behind_text,
    "needs": needs_text,
}  # fmt: skip
