"""Runs the commands that users start in the console. Each action first shows a confirmation page that says what will happen."""

import asyncio
import json
import re
import shlex
import signal
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import DEVNULL, PIPE
from typing import Any

from rota.cli.actions import ACTIONS, Action, counted, invocation, subject_of
from rota.cli.options import CALENDAR, RECURRING
from rota.cli.render.output import by_state
from rota.cli.web.effects import declared_warnings, effects, of_queue
from rota.cli.web.filters import filled, keywords
from rota.cli.web.formats import FILTERS, described, label, of_jobs
from rota.cli.web.run_lists import MOST, job_of, selection
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask_text
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON
from rota.sched.client.members import dead_below
from rota.sched.model.filters import RUN_FILTERS, one_line
from rota.sched.model.hosted_tasks import handler_text, is_editable
from rota.sched.model.limits.held import is_untouched
from rota.sched.model.waits import waits_for
from rota.sched.store.transaction import transaction
from rota.sched.store.views import Filter, Row
lazy from rota.cli.web.connections import Context, Desk, Query

NAMED = 20
"""If the user has selected at most this many rows, the confirmation page lists them by name."""


def action_of(query: Query) -> Action:
    """The action that a request names. Raises UsageError if there is none."""
    action = ACTIONS.get(query.get("do", ""))
    if action is None:
        raise UsageError(f"there is no action {query.get('do')!r}")
    return action


async def ask(desk: Desk, query: Query) -> Context:
    """The page of an action, which says what will happen. It also has the current values of a job that the user edits."""
    action = action_of(query)
    if "rows" in query:
        return await _of_rows(desk, action, query)
    fields = {name: query[name] for name in ("do", "id", *action.scope) if name in query}
    fields["subject"] = subject_of(fields)
    names = {each.name for each in action.inputs} - {"members", "future-only"}
    if action.command.startswith("limits"):
        fields["subject"] = f"limit {query.get('id')}"
        limits = (each for each in (await desk.status()).limits if each["name"] == query.get("id"))
        fields["effects"] = "".join(
            f"It has {each['active']:,} active and {each['held']:,} held runs." for each in limits
        )
    elif query.get("id"):
        view = await desk.client.get(query["id"])
        found: list[Any] = [view.job] if view.job else [*view.runs, *view.dead, *view.history][:1]
        rows = await described(desk.client, found)
        fields |= await _named(desk, action, rows) | await effects(desk, query, view, rows[0])
        names |= {"members"} if view.needs or any("children" in step for step in view.steps) else set()
        names |= {"future-only"} if view.job and view.job["schedule"] and "@" not in query["id"] else set()
    elif "members-of" in fields:
        dead = await desk.client._do(dead_below(desk.client.store, fields["members-of"]))  # noqa: SLF001 - a plan without a method
        dead = await _redrivable(desk, dead)
        fields["subject"] = counted(len(dead), "dead member")
        fields["handlers"] = _by_handler((await of_jobs(desk.client, {"dead": dead[:MOST]} if dead else {})).values())
    elif action.command in {"redrive", "discard"}:
        fields |= await _of_dead(desk, action, fields)
    elif queue := fields.get("queue"):
        fields["effects"] = of_queue(await desk.status(), queue)
    if action.command != "update":
        fields |= {each.name: each.value for each in action.inputs if each.name in names}
        return _page(action, fields | {name: query[name] for name in action.arguments[:1] if name in query})
    version, values = await _current(desk, query.get("id", ""))
    if "args" not in values:
        hidden = "Its arguments have hidden parts. To change one, use `rota update --arg`."
        fields["effects"] = f"{fields.get('effects', '')}\n{hidden}".strip()
    before = {f"was:{name}": value for name, value in values.items()}
    return _page(action, fields | values | before | {"version": version, "reason": ""})


async def _of_dead(desk: Desk, action: Action, fields: Query) -> dict[str, str]:
    """The fields that describe the dead runs which filters select."""
    limit, filters = fields.get("limit", ""), filled(fields, RUN_FILTERS)
    most = min(int(limit), MOST) if limit.isdecimal() and len(limit) < 10 else MOST
    rows: list[Any] = [run async for run in desk.client.dead(recent=True, limit=most, **keywords(filters))]
    found = {"filters": _filters(filters), "handlers": _by_handler(rows)}
    if len(rows) < MOST:
        found["subject"] = counted(len(rows), "run")
    return found | (await _named(desk, action, await described(desk.client, rows)) if len(rows) <= NAMED else {})


def _filters(filters: Query) -> str:
    return "\n".join(one_line(f"{name.replace('_', ' ')}: {value}") for name, value in filters.items())


def _by_handler(rows: Iterable[Row]) -> str:
    counts = Counter(one_line(handler_text(row)) for row in rows).most_common()
    return "\n".join(f"{number:,} {handler}" for handler, number in counts)


async def _named(desk: Desk, action: Action, rows: Sequence[Row]) -> dict[str, str]:
    """The fields that name the jobs of an action, and the jobs that it lets go next in their order keys."""
    ids, nexts = [row.get("job_id") or row["id"] for row in rows], []
    for job_id, row in zip(ids, rows, strict=True):
        ends = action.command in {"cancel", "discard"} and row.get("order_key")
        if ends and (order := (await desk.client.get(job_id)).order) and not order["ahead"]:
            for job in await described(desk.client, await _next_in_line(desk, order["order_key"], ids)):
                unless = ", unless it ends too, because it needs a job that ends" if waits_for(job) == "jobs" else ""
                nexts.append(f"Next in order key {job['order_key']!r}, once this job has ended: {_call(job)}{unless}")
    return {"names": "\n".join(map(_call, rows)), "next": "\n".join(nexts)}


async def _next_in_line(desk: Desk, key: str, without: Sequence[str]) -> list[Row]:
    """The earliest other job of an order key, if there is one. A redriven job waits in its line as a run."""
    rows: dict[str, Any] = {job["id"]: job async for job in desk.client.jobs(order_key=key, limit=len(without) + 1)}
    rows |= {run["job_id"]: run async for run in desk.client.runs(order_key=key, state="waiting")}
    places = await desk.client.run(transaction(reads=True)(desk.client.store.places_of)(sorted(rows.keys() - without)))
    return [rows[place.job_id] for place in sorted(places, key=lambda place: place.position)[:1]]


def _call(row: Row) -> str:
    return one_line(f"{handler_text(row)} {label(row)} {FILTERS['compact'](row)}")


async def _current(desk: Desk, target: str) -> tuple[str, dict[str, str]]:
    """The version of a job, and the values that users can edit."""
    view = await desk.client.get(target)
    row = view.job or next(filter(is_untouched, view.runs), None)
    if row is None:
        raise UsageError("this job was sent to a worker or has ended, so it cannot be changed")
    args = json.dumps(row["args"], ensure_ascii=False)
    values = {"queue": row["queue"]}
    if is_editable(row):
        values["args"] = args if len(args) <= LARGE else LEFT_OUT_JSON
    if isinstance(schedule := row.get("schedule"), dict) and schedule:
        values |= _of_schedule(schedule)
    elif waits_for(row) != "jobs":
        values["at"] = row["scheduled_for"]
    return str(row.get("version") or ""), values


def _of_schedule(stored: dict[str, Any]) -> dict[str, str]:
    """The fields of a schedule as a user would type them. The row may be invalid, and the form then serves to correct it."""
    known = {"tz": "UTC", "misfire": "run_latest", "overlap": "allow", **stored}
    if isinstance(known.get("cron"), list):
        known["cron"] = "; ".join(map(str, known["cron"]))
    if isinstance(known.get("every"), int | float):
        known["every"] = duration_text(known["every"])
    if "months" in known:
        known["every"] = f"{known['months']}mo"
    kind = next((name for name in RECURRING if name in known), "every")
    names = (kind, "tz", "misfire", "overlap", *(CALENDAR if "calendar" in known else ()))
    return {name.replace("_", "-"): str(known.get(name, "")) for name in names}


async def _of_rows(desk: Desk, action: Action, query: Query) -> Context:
    """Returns the page of an action on rows of a list.

    The form names each row, so the command does not change rows that begin to match the filters later.
    """
    found = await selection(desk, query)
    targets = await _redrivable(desk, [*found.states]) if action.command == "redrive" else [*found.states]
    rows = [row for each in targets if (row := found.rows.get(job_of(each)))]
    subject = counted(len(targets), "job" if query["rows"] == "upcoming" else "run")
    fields = {"do": query["do"], "targets": " ".join(targets), "subject": subject, "handlers": _by_handler(rows)}
    if found.filters is not None:
        fields["filters"] = _filters(found.filters)
    if len(targets) <= NAMED:
        fields |= await _named(desk, action, await described(desk.client, rows))
    states = by_state(dict(Counter(found.states[each] for each in targets).most_common()))
    lines = [f"{states}. Rows that only match later are not affected."]
    if found.schedules:
        lines.append(f"This leaves out {counted(found.schedules, 'schedule')}. To end a schedule, tick it in the list.")
    if refused := len(found.states) - len(targets):
        lines.append(f"This leaves out {counted(refused, 'run')} that cannot be redriven.")
    if action.command == "cancel" and query["rows"] == "upcoming":
        lines += declared_warnings(rows, "cancel")
    if found.more:
        lines.append(f"More than {MOST:,} match: repeat this for the others.")
    fields["effects"] = "\n".join(lines)
    asked = (each for each in action.inputs if each.name not in {"members", "future-only", "still-wanted"})
    return _page(action, fields | {each.name: each.value for each in asked})


async def _redrivable(desk: Desk, targets: list[str]) -> list[str]:
    """Leaves out the jobs or runs that a redrive would refuse. Raises UsageError if that leaves none."""
    if not targets:
        return []
    which, refused = Filter(jobs=sorted({job_of(each) for each in targets}), limit=MOST), dict[str, str]()
    for run in await desk.client.judged((await desk.client.run(desk.client.store.find("dead", which))).rows):
        refused |= dict.fromkeys([run["job_id"], f"{run['job_id']}@{run['scheduled_for']}"], run["refusal"])
    if all(map(refused.get, targets)):
        raise UsageError(f"none of these runs can be redriven. {targets[0]}: {refused[targets[0]]}")
    return [each for each in targets if not refused.get(each)]


def again(form: Query, error: str) -> Context:
    """The page of a form that had a mistake, with all that the user has typed."""
    unticked = dict.fromkeys(form.get("boxes", "").split(), "")
    fields = {name: value for name, value in form.items() if name not in {"token", "back", "boxes"}}
    return _page(action_of(form), unticked | fields, error)


def _page(action: Action, fields: Query, error: str = "") -> Context:
    """Users see the fields that are inputs of the action. The others are hidden."""
    inputs = [each._replace(value=fields[each.name]) for each in action.inputs if each.name in fields]
    hidden = {name: value for name, value in fields.items() if name not in {each.name for each in inputs}}
    hidden["boxes"] = " ".join(each.name for each in inputs if each.kind == "checkbox")  # browsers omit empty ones
    question = action.of(fields.get("subject") or subject_of(fields))
    button = (
        question if action.ends or action.command in {"redrive", "backfill"} or "targets" in fields else action.title
    )
    shown = {"question": question, "button": button}
    return {"action": action._replace(inputs=inputs), "hidden": hidden, "error": error, **shown}


# Commands.

PATIENCE = 5.0
"""The console waits this long for a command, in seconds. Then it shows that the command is still running."""
KEPT = 200
"""The console remembers this many commands."""
SHOWN = 20
"""The most lines of output, and words of a command, that a page shows."""
_USAGE = 2
"""The exit code of a command that has refused a value."""


@dataclass
class Work:
    """A command that a user has started."""

    words: list[str]
    user: str
    form: dict[str, str]
    started: float = field(default_factory=time.monotonic)
    process: asyncio.subprocess.Process | None = None
    text: str = ""
    failed: bool = False
    done: bool = False
    mistyped: bool = False
    """Whether the command has refused a value, so that the user should correct the form."""

    @property
    def shown(self) -> str:
        """The command as people would type it."""
        if len(self.words) > SHOWN:
            return f"{shlex.join(['rota', *self.words[:5]])} … and {len(self.words) - 5:,} more"
        return shlex.join(["rota", *map(mask_text, self.words)])

    @property
    def seconds(self) -> float:
        """The time since its start, in seconds."""
        return time.monotonic() - self.started

    async def run(self, store: str) -> None:
        """Runs the command in the name of the user, and keeps what it prints."""
        line, env = invocation(self.words, store, LOGNAME=re.sub(r"[^\w.@+-]", "_", self.user))
        try:
            self.process = await asyncio.create_subprocess_exec(*line, env=env, stdin=DEVNULL, stdout=PIPE, stderr=PIPE)
            self._keep(*await self.process.communicate(), self.process.returncode)
        except (OSError, ValueError) as error:  # for example, the arguments are too long
            self.text, self.failed = f"the command cannot start: {error}", True
        self.done = True

    def _keep(self, out: bytes, errors: bytes, code: int | None) -> None:
        lines = (out + errors).decode(errors="replace").strip().splitlines()
        self.failed, self.mistyped = code != 0, code == _USAGE
        summary = []
        if "targets" in self.form and not self.mistyped:
            # The command prints a line for each job or run that it changes.
            summary = [f"Changed {len(out.splitlines()):,} of {self.form.get('subject', 'these rows')}."]
            lines = errors.decode(errors="replace").strip().splitlines()
        self.text = "\n".join([*summary, *(line.removeprefix("rota: ") for line in lines[-SHOWN:])])

    def stop(self) -> None:
        """Stops a long command after its current batch."""
        if self.process is not None and not self.done:
            with suppress(ProcessLookupError):
                self.process.send_signal(signal.SIGINT)


class Works:
    """The commands that users have started, by the token of their confirmation page."""

    def __init__(self, store: str) -> None:
        self._store = store
        self._works: dict[str, Work] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def get(self, token: str) -> Work | None:
        return self._works.get(token)

    async def start(self, token: str, words: list[str], user: str, form: dict[str, str]) -> Work:
        """Runs a command once, even if the user sends the page twice. Waits for it for a moment.

        A page that is sent again does run its command again if the command has failed, or if the user has changed the
        form.
        """
        if known := self._works.get(token):
            if known.words == words and not known.failed:
                return known
            if not known.done:
                raise UsageError(f"this page has started `{known.shown}`, which is still running: wait until it ends")
            del self._works[token]
        work = self._works[token] = Work(words, user, form)
        for old in list(self._works)[:-KEPT]:
            del self._works[old]
        task = asyncio.create_task(work.run(self._store))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait([task], timeout=PATIENCE)
        return work
