"""The form that edits a job or schedule."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from rota.cli.actions import ACTIONS, TIMING, Input, command, counted, is_edited, subject_of
from rota.cli.options import RECURRING, exact, given
from rota.cli.web.action_counts import declared_warnings
from rota.cli.web.argument_fields import Argument, arguments_of, text_of
from rota.cli.web.form import Form, with_values
from rota.cli.web.formats import FILTERS, described, label
from rota.cli.web.preview_schedule import TICKS, Timing, edited_timing, timing_of
from rota.sched.base import user_warnings
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import has_secret
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON
from rota.sched.handlers.signature import check_args
from rota.sched.model.declared_schedules import stored_schedule
from rota.sched.model.edits import Definition, Update, change_text, revised
from rota.sched.model.hosted_tasks import find_task, handler_text, is_editable
from rota.sched.model.limits.held_runs import is_untouched
from rota.sched.model.retry_and_policy import Policy
from rota.sched.model.waits import waits_for
from rota.sched.store.transaction import transaction
from rota.sched.timing.calendars import meanings
from rota.sched.timing.schedule import Schedule
lazy from rota.cli.web.connections import Desk, Query
lazy from rota.sched.model.names import HandlerRow


@dataclass(kw_only=True)
class EditForm(Form):
    """row: the job, or its only run.

    arguments: those that have a field each, because one field for all would show their secrets.
    """

    row: Mapping[str, Any]
    handler: HandlerRow | None
    arguments: Sequence[Argument]

    def words(self, typed: Query) -> list[str]:
        first, *rest = command(ACTIONS["update"], _with_one_kind(typed))
        new = {}
        for each in self.arguments:
            if each.text(typed) if each.schema.has_secrets else is_edited(typed, each.name):
                new[each.path[0]] = each.value(typed)
        if new and self.handler:
            new = exact(new, self.handler.name, {self.handler.name: self.handler})
            check_args(self.handler.schema, {**self.row["args"], **new}, self.handler.name)
        return [
            first,
            *(f"--arg={name}:={json.dumps(value, ensure_ascii=False)}" for name, value in new.items()),
            *rest,
        ]

    async def timing(self, desk: Desk, typed: Query) -> Timing | None:
        """The ticks come from a dry run of the edit, so they include a tick that the edit keeps from the former times."""
        if not self.previews:
            return None
        self.words(typed)
        client, job, old = desk.client, self.row["id"], stored_schedule(self.row["schedule"])
        notes = ["it is paused, so these ticks run only after a resume."] if self.row["paused"] else []
        if not (parts := given(edited_timing(typed))):
            return timing_of(old, await client.next_ticks(job, TICKS), notes, is_new=False) if old else None
        now, warnings = await client.run(transaction(reads=True)(client.store.clock)()), list[str]()
        before = Definition(self.row["handler"], self.row["queue"], None, "{}", old, Policy())
        with user_warnings.outlet.set(warnings.append):
            new = revised(job, before, Update(client.name, parts=parts), now, now).when
        with user_warnings.outlet.set(lambda _: None):  # the page has them already
            done = await client.update(job, dry_run=True, **parts)
        assert isinstance(new, Schedule)
        if done.runs:
            notes.append(
                f"{counted(done.runs, 'tick that is already due runs', 'ticks that are already due run')} first."
            )
        if done.skipped:
            notes.append("it skips ticks whose period has had its run, or that it has missed.")
        return timing_of(new, map(datetime.fromisoformat, done.next_ticks), [*notes, *warnings], is_new=True)

    def changes(self, version: str) -> Sequence[str]:
        seen = int(version) if version.isdecimal() and len(version) < 10 else 0
        later = (each for each in self.row.get("changes") or () if each["did"] == "changed" and each["version"] > seen)
        return [FILTERS["sentence"](change_text(each)) for each in later]


def _with_one_kind(typed: Query) -> Query:
    """Lets the user empty the cron expression, interval or rule that another one replaces."""
    if not any(typed.get(kind, "").strip() for kind in RECURRING):
        return typed
    return {**typed, **{f"was:{kind}": "" for kind in RECURRING if not typed.get(kind, "").strip()}}


async def edit_form(desk: Desk, query: Query) -> Form:
    client, target = desk.client, query.get("id", "")
    view = await client.get(target)
    row: Any = view.job or next(filter(is_untouched, view.runs), None)
    if row is None:
        raise UsageError("this job was sent to a worker or has ended, so it cannot be changed")
    values, notes = {"queue": row["queue"], "reason": ""}, declared_warnings([view.job] if view.job else [], "update")
    handler = (await client.run(client.store.handlers([row["handler"]]))).get(row["handler"])
    arguments: list[Argument] = []
    if is_editable(row):
        args = json.dumps(row["args"], ensure_ascii=False)
        values["args"] = args if len(args) <= LARGE else LEFT_OUT_JSON
    elif handler and not handler.rivals and not find_task(row["args"]):
        arguments = [each for each in arguments_of(handler.schema, depth=1) if each.path]
    if "args" not in values and not arguments:
        notes.append("Its arguments have hidden parts. To change one, use `rota update --arg`.")
    if recurs := isinstance(row.get("schedule"), dict) and bool(row["schedule"]):
        values |= _of_schedule(row["schedule"])
    elif waits_for(row) != "jobs":
        values["at"] = row["scheduled_for"]
    stored = await client.calendars() if recurs else []
    calendars = [each.name for each in stored if meanings(each.name, row["tenant"])]
    action = with_values(ACTIONS["update"], values, queue=handler.queues if handler else (), calendar=calendars)
    *inputs, reason = _kind_first(action.inputs)
    (named,) = await described(client, [row])
    return EditForm(
        action=action._replace(inputs=[*inputs, *_fields(arguments, row["args"], query), reason]),
        question=action.of(subject_of(query, schedule=recurs)),
        hidden={"id": target, "names": f"{handler_text(named)} {label(named)}", "effects": "\n".join(notes)},
        version=str(row.get("version") or ""),
        previews=recurs,
        row=row,
        handler=handler,
        arguments=arguments,
    )


def _kind_first(inputs: Sequence[Input]) -> Iterator[Input]:
    """Shows the kind of timing that the schedule has, and collapses the other kinds."""
    others = next(each.group for each in TIMING if each.name == "every")
    return (each._replace(group="" if each.value else others) if each.name in RECURRING else each for each in inputs)


def _fields(arguments: Sequence[Argument], args: Mapping[str, Any], typed: Query) -> Iterator[Input]:
    for each in arguments:
        field, name = each._replace(required=False).field(typed), each.path[0]
        text = text_of(args[name]) if name in args else ""
        if each.schema.has_secrets or has_secret({name: args.get(name)}) or len(text) > LARGE:
            yield field._replace(hint=f"{field.hint}; leave empty to keep the stored value")
        else:
            text = text.replace("\r\n", "\n").replace("\r", "\n")  # as the browser returns it
            yield field._replace(value=text, kind="textarea" if "\n" in text else field.kind)


def _of_schedule(stored: dict[str, Any]) -> dict[str, str]:
    """The fields of a schedule as a user would type them. The row may be invalid, and the form then serves to correct it."""
    known = {"tz": "UTC", "misfire": "run_latest", "overlap": "allow", **stored}
    if isinstance(known.get("cron"), list):
        known["cron"] = "; ".join(map(str, known["cron"]))
    for name in ("every", "jitter"):
        with suppress(KeyError, TypeError, ValueError):
            known[name] = duration_text(known[name])
    if "months" in known:
        known["every"] = f"{known['months']}mo"
    values = {each.name: known.get(each.name.replace("-", "_")) for each in TIMING}
    return {name: "" if value is None else str(value) for name, value in values.items()}
