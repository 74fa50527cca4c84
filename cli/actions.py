"""The actions of `rota web` and `rota top`, each with the `rota` command that carries it out.

Both run the command itself. So they can do nothing that the command line cannot, and people see what they could type.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from rota.cli.options import option
from rota.sched.base.arguments import check_filled
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import RUN_FILTERS


class Input(NamedTuple):
    """A field of an action's page. Its name is that of the command's option."""

    name: str
    label: str
    value: str = ""
    hint: str = ""
    kind: str = "text"


REASON = Input("reason", "Reason", hint="saved with the change")
RATE = Input("rate", "Rate", "10/s", "runs per second; leave empty to start all at once")
STILL_WANTED = Input("still-wanted", "Also if that may do work twice, or work that was undone", kind="checkbox")


class Action(NamedTuple):
    """An action.

    command: the command, with its fixed options.
    title: the text of the button.
    says: the description of what will happen.
    inputs: the options that the user can give.
    scope: the options that the page with the button supplies, such as its filters.
    arguments: the inputs that are positional arguments. They follow the job in this order. All are required, and
        the button can fill in the first.
    on: the words for the action on a subject, such as `Cancel 100 jobs`. Default: the title and the subject.
    ends: whether the action ends work for good.
    """

    command: str
    title: str
    says: str
    inputs: Sequence[Input] = (REASON,)
    scope: Sequence[str] = ()
    arguments: Sequence[str] = ()
    on: str = ""
    ends: bool = False

    def of(self, subject: str) -> str:
        """Says what the action does to a subject, such as `100 jobs`."""
        return self.on.format(subject) if self.on else f"{self.title} {subject}"


_WITH_DEFAULT = ("tz", "misfire", "overlap", "calendar", "roll", "business-day")
_DEAD = (*RUN_FILTERS, "limit")
ACTIONS: dict[str, Action] = {
    "pause": Action(
        "pause",
        "Pause",
        "Nothing new starts until you resume it, nor do its own members and children. Runs that have started continue.",
        [Input("members", "Also pause the members and children that other jobs share", kind="checkbox"), REASON],
        ["queue"],
    ),
    "resume": Action(
        "resume",
        "Resume",
        "One-off jobs that are late start now. Each schedule's misfire policy decides which missed ticks run. "
        "The members and children that were paused with a job are resumed with it.",
        [
            Input(
                "members",
                "Also resume the jobs that it needs or has called, even if paused separately",
                kind="checkbox",
            ),
            REASON,
        ],
        ["queue"],
    ),
    "trigger": Action(
        "trigger",
        "Run now",
        "An extra run starts as soon as its queue and its limits allow it. The schedule does not change.",
        on="Run {} now",
    ),
    "start": Action("update --in=0s", "Run now", "The job runs now instead of later.", on="Run {} now"),
    "cancel": Action(
        "cancel",
        "Cancel",
        "Runs that wait, retry or sleep end at once, with their own members and children. Running ones get no further attempt. "
        "Cancelling a schedule ends it, but cancelling one of its runs does not.",
        [
            Input("future-only", "Only end the schedule, and let its current runs go on", kind="checkbox"),
            Input("running", "Also stop running attempts", kind="checkbox"),
            Input("members", "Also cancel the members and children that other jobs share", kind="checkbox"),
            REASON,
        ],
        ends=True,
    ),
    "retry": Action(
        "retry",
        "Retry now",
        "The wait for the next attempt ends. Limits and paused queues still apply.",
        (),
        on="Retry {} now",
    ),
    "update": Action(
        "update",
        "Edit",
        "Only the fields that you edit are changed. If you move the time, the current day, week or month keeps its one run.",
        [
            Input("cron", "Cron expression", hint="separate several with ;"),
            Input("every", "Interval", hint="such as 30s, 5m, 26h or 1mo"),
            Input("rrule", "Recurrence rule", kind="textarea"),
            Input("tz", "Time zone"),
            Input("calendar", "Calendar", hint="a code such as DE-BE, or your own calendar"),
            Input("roll", "Ticks on closed days", hint="previous, next or skip"),
            Input("business-day", "Business day of the month", hint="such as 3, or -1 for the last"),
            Input("at", "Time", hint="such as 2026-12-01T09:00:00+01:00"),
            Input("misfire", "Missed ticks", hint="run_latest, run_all or skip"),
            Input("overlap", "Overlap", hint="allow, skip, wait or cancel_other"),
            Input("queue", "Queue"),
            Input("args", "Arguments", kind="textarea"),
            REASON,
        ],
        ["version"],
    ),
    "redrive": Action(
        "redrive",
        "Redrive",
        "These dead runs and their dead children run again, with a fresh set of attempts.",
        [RATE, STILL_WANTED],
        _DEAD,
    ),
    "redrive-from": Action(
        "redrive",
        "Redrive from here",
        "This dead run repeats this step and those that began after its end, including their writes. Their waits need new signals, and new children replace theirs. Nothing is undone.",
        [STILL_WANTED],
        ["from-step"],
        on="Redrive {} from this step",
    ),
    "signal": Action(
        "signal",
        "Send signal",
        "If the run is waiting for this signal, it continues with the value. Otherwise Rota stores the signal.",
        [Input("name", "Signal"), Input("value", "Value", hint='JSON, such as true, 7, "text" or null')],
        arguments=["name", "value"],
        on="Send a signal to {}",
    ),
    "discard": Action(
        "discard",
        "Discard",
        "These dead runs move to history, and never run again. If one blocks an order key, the next job in that line starts.",
        scope=_DEAD,
        ends=True,
    ),
    "redrive-members": Action(
        "redrive",
        "Redrive dead members",
        "All dead members of this batch run again, with a fresh set of attempts.",
        [RATE],
        ["members-of"],
        on="Redrive {}",
    ),
    "backfill": Action(
        "backfill",
        "Backfill",
        "The missed ticks of this range run, each with its original time and the schedule's current arguments.",
        [RATE],
        ["from", "to"],
    ),
    "pause-limit": Action(
        "limits pause",
        "Pause",
        "No run with this limit starts. Runs that have started continue.",
        [Input("for", "Duration", "10m", "leave empty to pause until you resume it"), REASON],
    ),
    "resume-limit": Action(
        "limits resume", "Resume", "The pauses of the limit and of all its limit keys end, and its breaker closes.", ()
    ),
}


def runs_of(cause: Mapping[str, Any], filters: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns the options that select exactly the dead runs of one row of `rota dead --causes`, under the screen's filters.

    The times of the row's first and last death exclude runs that die later, and older runs that the screen has not
    searched.
    """
    options = {**(filters or {}), **{name: cause[name] for name in ("queue", "handler", "cause")}}
    return options | {"since": cause["first_at"], "until": cause["last_at"], "limit": str(cause["runs"])}


def subject_of(fields: Mapping[str, str], *, schedule: bool = False) -> str:
    """Names what the fields of an action select: a number of runs, a queue, or one run, job or `schedule`."""
    if (limit := fields.get("limit", "")).isdecimal():
        return counted(int(limit), "run")
    if target := fields.get("id"):
        return "this run" if "@" in target else "this schedule" if schedule else "this job"
    return f"queue {fields['queue']}" if fields.get("queue") else "these runs"


def counted(number: int, one: str, many: str = "") -> str:
    return f"{number:,} {one if number == 1 else many or f'{one}s'}"


def command(action: Action, form: Mapping[str, str]) -> list[str]:
    """Returns the words of the command for a submitted form, without `rota`.

    The hidden field `was:NAME` has the value that the field NAME had at first. Unchanged fields are left out.

    The command applies to the field `targets`, which has the ids of several jobs or runs. Without it, the command
    applies to `id`, or else to what the action's scope selects. Raises UsageError if the user has emptied a field that
    had a value, or if a field of the scope is empty.
    """
    words = action.command.split()
    targets = form.get("targets", "").split() or ([form["id"]] if form.get("id") else [])
    flags = {each.name for each in action.inputs if each.kind == "checkbox"}
    for name in () if targets else action.scope:
        check_filled(form.get(name), name)
    for name in (*action.scope, *(each.name for each in action.inputs if each.name not in action.arguments)):
        value, before = form.get(name, ""), form.get(f"was:{name}", "")
        if value.strip() == before.strip():
            continue
        if not value.strip():
            default = ", or none for the default" if name in _WITH_DEFAULT else ""
            raise UsageError(f"the field {name} is empty: give a value{default}")
        if name == "cron":
            words += (option(name, each.strip()) for each in value.strip().removesuffix(";").split(";"))
        else:
            words.append(f"--{name}" if name in flags else option(name, value))
    for name in action.arguments:
        if not form.get(name, "").strip():
            raise UsageError(f"the field {name} is empty: give a value")
    if targets:
        targets += (form[name].strip() for name in action.arguments)
        words += ["--", *targets] if any(each.startswith("-") for each in targets) else targets
    elif not any(form.get(name) for name in action.scope if name != "limit"):
        raise UsageError(f"{action.title}: the request names no job, run or queue")
    return words


def invocation(words: Sequence[str], store: str, **variables: str) -> tuple[list[str], dict[str, str]]:
    """The arguments and the environment of the process that runs a command."""
    env = {**os.environ, "ROTA_STORE": store, "ROTA_DEBUG": "", **variables}
    return [sys.executable, "-m", "rota.cli", *words], env
