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
    """A field of an action's page. Its name is that of the command's option.

    kind: text, textarea, password, checkbox or select.
    choices: the values of a select, or the suggestions of a text field.
    group: the title of the section that has the field. The section is collapsed while its fields are empty.
    separator: separates several values, for each of which the command gets the option.
    """

    name: str
    label: str
    value: str = ""
    hint: str = ""
    kind: str = "text"
    choices: Sequence[str] = ()
    group: str = ""
    separator: str = ""

    def options(self, value: str) -> list[str]:
        """The words of the command for a value of this field."""
        if self.kind == "checkbox":
            return [f"--{self.name}"]
        parts = [each.strip() for each in value.split(self.separator)] if self.separator else [value]
        return [option(self.name, each) for each in [*filter(None, parts)] or [value]]

    def empty(self) -> UsageError:
        """The error for this field if it needs a value."""
        default = ", or none for the default" if self.name in _WITH_DEFAULT else ""
        return UsageError(f"the field “{self.label}” is empty: give a value{default}")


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


_WITH_DEFAULT = ("tz", "misfire", "overlap", "calendar", "roll", "business-day", "jitter")
_OTHER_KIND, _DAYS, _POLICIES, _MORE = "Another kind of timing", "Business days", "Policies", "More options"
TIMING = (
    Input("cron", "Cron expression", hint="such as 0 9 * * mon-fri; separate several with ;", separator=";"),
    Input("every", "Interval", hint="such as 30s, 5m, 26h or 1mo", group=_OTHER_KIND),
    Input("rrule", "Recurrence rule", hint="such as FREQ=MONTHLY;BYDAY=2TU", kind="textarea", group=_OTHER_KIND),
    Input("tz", "Time zone", hint="such as Europe/Paris"),
    Input("calendar", "Calendar", hint="a code such as DE-BE, or your own calendar", group=_DAYS),
    Input("roll", "Ticks on closed days", hint="previous, next or skip", group=_DAYS),
    Input("business-day", "Business day of the month", hint="such as 3, or -1 for the last", group=_DAYS),
    Input("misfire", "Missed ticks", hint="run_latest, run_earliest, run_all or skip", group=_POLICIES),
    Input("overlap", "Overlap", hint="allow, skip, wait or cancel_other", group=_POLICIES),
    Input("jitter", "Jitter", hint="delays each tick by up to this time, such as 5m", group=_POLICIES),
)
"""The fields that decide when a schedule runs."""
_PLACE = (
    Input("tenant", "Tenant"),
    Input("queue", "Queue", hint="leave empty for the handler's queue", group=_MORE),
    Input("priority", "Priority", hint="from 0 to 9, the most urgent", group=_MORE),
)
_LATER, _HOURS, _A_DAY = (
    "Run later",
    "Opening hours",
    "a date or range on each line, such as 2030-08-01/2030-08-14=Summer",
)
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
            *TIMING,
            Input("at", "Time", hint="such as 2026-12-01T09:00:00+01:00"),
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
        "limits resume", "Resume", "The pauses of the limit and of all its limit keys end, and its breaker closes."
    ),
    "set-limit": Action(
        "limits set",
        "Change",
        "These rules override those in the code, and also apply to waiting runs. Empty a field to remove its rule.",
        [
            Input("id", "Limit", hint="queue:NAME, tenant:NAME, or the name of a limit in the code"),
            Input("key", "Limit key", hint="such as a customer or tenant"),
            Input("running", "Concurrent runs", hint="at most"),
            Input("rate", "Rate", hint="at most, such as 10/s, 100/m or 5/h"),
            Input("weight", "Weight", hint="the runs that this limit key starts in each round"),
            Input("open", "Open", hint="cron expressions, such as * 9-17 * * mon-fri", group=_HOURS, separator=";"),
            Input(
                "closed", "Closed", hint="such as * 2-3 * * sun; separate several with ;", group=_HOURS, separator=";"
            ),
            Input("tz", "Time zone", hint="such as Europe/Paris; UTC if empty", group=_HOURS),
            Input("calendar", "Calendar", hint="the hours apply only on its business days", group=_HOURS),
        ],
    ),
    "set-calendar": Action(
        "calendars set",
        "Edit",
        "The change reaches all schedules and limits that use this calendar at once.",
        [
            Input("id", "Name", hint="in lower case"),
            Input("base", "Holidays", hint="the code of a country, region or exchange, such as DE-BY"),
            Input("weekend", "Weekend", hint="such as fri,sat or none; leave empty for the usual one"),
            Input("closed", "Closed days", hint=_A_DAY, kind="textarea", separator="\n"),
            Input("open", "Open days", hint="open in spite of a weekend or holiday", kind="textarea", separator="\n"),
        ],
    ),
    "delete-calendar": Action(
        "calendars delete", "Delete", "Rota refuses this while a schedule or limit uses the calendar.", (), ends=True
    ),
    "submit": Action(
        "submit",
        "Submit",
        "The job is due now, unless you give a time or a delay.",
        [
            Input("in", "Delay", hint="such as 90s, 5m or 26h", group=_LATER),
            Input("at", "Time", hint="such as 2026-12-01 09:00, with a time zone below", group=_LATER),
            Input("tz", "Time zone", hint="such as Europe/Paris or UTC", group=_LATER),
            *_PLACE,
            Input("key", "Job key", hint="prevents a second job with this key", group=_MORE),
            Input("order-key", "Order key", hint="jobs with this key run one at a time, in order", group=_MORE),
        ],
    ),
    "schedule": Action(
        "submit",
        "Create",
        "The schedule runs until you cancel it. Without a time zone, its times are in UTC.",
        [Input("name", "Name"), *TIMING, *_PLACE],
    ),
    "approve": Action(
        "approve",
        "Approve",
        "The tool runs once all calls of the same model response have an answer. A decision is final.",
        (),
        arguments=["approval"],
    ),
    "deny": Action(
        "deny",
        "Deny",
        "The tool does not run, and the agent goes on without it. A decision is final.",
        [Input("reason", "Reason", hint="the model reads this")],
        arguments=["approval"],
        ends=True,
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


def is_edited(form: Mapping[str, str], name: str) -> bool:
    """Whether the user has changed a field. The hidden field `was:NAME` has the value that the field had at first."""
    return form.get(name, "").strip() != form.get(f"was:{name}", "").strip()


def command(action: Action, form: Mapping[str, str]) -> list[str]:
    """Returns the words of the command for a submitted form, without `rota`. Unchanged fields are left out.

    The command applies to the field `targets`, which has the ids of several jobs or runs. Without it, the command
    applies to `id`, or else to what the action's scope selects. Raises UsageError if the user has emptied a field that
    had a value, or if a field of the scope is empty.
    """
    words = action.command.split()
    targets = form.get("targets", "").split() or ([form["id"]] if form.get("id") else [])
    fields = {name: Input(name, name) for name in (*action.scope, *action.arguments)}
    fields |= {each.name: each for each in action.inputs}
    for name in () if targets else action.scope:
        check_filled(form.get(name), name)
    for name, each in fields.items():
        needed = name in action.arguments
        if not needed and not is_edited(form, name):
            continue
        if not form.get(name, "").strip():
            raise each.empty()
        words += () if needed else each.options(form[name])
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
