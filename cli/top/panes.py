"""The panes of `rota top`, and what its keys do. This module returns lines of text, and does not touch the terminal."""

import shlex
import subprocess
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, cast

from rich.text import Text
from rota.cli.actions import ACTIONS, command, invocation, runs_of, subject_of
from rota.cli.options import option, options_for
from rota.cli.render import output, rows
from rota.cli.render.status import Rates, picture
from rota.cli.render.trends import changes_text, failed_text, of_handler, rate_text
from rota.sched.base.errors import Refused
from rota.sched.base.ids import short
from rota.sched.client.explain.findings import run_id
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS, checked
from rota.sched.model.hosted_tasks import handler_text, task_of
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.trends import HandlerFigures, HandlerPeriod
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Row

LISTED = 500
"""The most rows of a pane."""
WIDE = 130
"""From this width on, a pane has room for the whole id of a task."""


class Pane(NamedTuple):
    """A list on the screen. Its last column gets the rest of the line.

    read: returns the rows, given a client and filters. None for queues, which come with the status.
    filters: the names of the filters that apply to its rows.
    columns: the title, the width and the value of each column.
    keys: for each key on the keyboard, the name of its action. On a paused row, "pause" becomes "resume".
    target: returns the fields by which an action selects a row.
    """

    title: str
    read: Callable[[Client, Mapping[str, Any]], Iterable[Mapping[str, Any]]] | None
    filters: Collection[str]
    columns: Sequence[tuple[str, int, Callable[[Row], object]]]
    keys: Mapping[str, str]
    target: Callable[[Row], dict[str, str]]


def _both(title: str, text: Callable[[HandlerPeriod], str]) -> tuple[str, int, Callable[[Row], object]]:
    """A column with a figure of the last hour, and that of the last day."""
    return title, 13, lambda row: f"{text(row['hour'])} ({text(row['day'])})".replace(" ", "").replace("(", " (")


def _remarks(row: Row) -> str:
    limit = row["limit"] and f"limit {row['limit']}"
    return "; ".join(filter(None, [changes_text(cast("HandlerFigures", row)), limit]))


PANES = (
    None,  # the status
    Pane(
        "Schedules",
        lambda client, which: rows.described(client, [*client.schedules(recent=True, limit=LISTED, **which)]),
        JOB_FILTERS,
        [
            ("NAME", 24, lambda job: job["name"] or short(job["id"])),
            ("NEXT RUN (UTC)", 19, rows.next_run),
            ("SCHEDULE", 20, rows.schedule),
            ("STATE", 0, rows.listed_state),
        ],
        {"p": "pause", "t": "trigger", "c": "cancel"},
        lambda job: {"id": job["name"] or job["id"]},
    ),
    Pane(
        "Runs",
        lambda client, which: rows.described(client, [*client.runs(recent=True, limit=LISTED, **which)]),
        LIVE_FILTERS,
        [
            ("RUN OF (UTC)", 19, lambda run: output.when(run["scheduled_for"])),
            ("STATE", 8, lambda run: run["state"]),
            ("HANDLER", 20, handler_text),
            ("QUEUE", 10, lambda run: run["queue"]),
            ("REASON", 0, rows.listed_reason),
        ],
        {"c": "cancel"},
        lambda run: {"id": run_id(run)},
    ),
    Pane(
        "Dead",
        lambda client, which: client.causes(limit=LISTED, **which),
        RUN_FILTERS,
        [
            ("RUNS", 5, lambda cause: cause["runs"]),
            ("HANDLER", 20, lambda cause: f"{cause['handler']} on {cause['queue']}"),
            ("LATEST (UTC)", 12, lambda cause: output.when(cause["last_at"])[5:16]),
            ("CAUSE", 0, lambda cause: cause["cause"]),
        ],
        {"r": "redrive", "x": "discard"},
        runs_of,
    ),
    Pane(
        "Queues",
        None,
        (),
        [
            ("QUEUE", 30, lambda queue: queue["name"]),
            ("BACKLOG", 8, lambda queue: queue["backlog"]),
            ("WORKERS", 8, lambda queue: "?" if queue["consumers"] is None else queue["consumers"]),
            ("DEAD", 6, lambda queue: queue["dead"]),
            ("STATE", 0, lambda queue: f"paused by {queue['paused_by']}" if queue["paused"] else ""),
        ],
        {"p": "pause"},
        lambda queue: {"queue": queue["name"]},
    ),
    Pane(
        "Handlers",
        lambda client, which: of_handler(client.handler_figures(), which.get("handler")),
        ("handler",),
        [
            ("HANDLER", 16, lambda row: row["handler"]),
            _both("HOUR (DAY)", lambda period: rate_text(period).replace("/min", "/m")),
            _both("FAILED", failed_text),
            _both("MEDIAN", lambda period: output.duration(period["p50_s"])),
            _both("P95", lambda period: output.duration(period["p95_s"])),
            ("NOTES", 0, _remarks),
        ],
        {},
        lambda row: {"handler": f"{row['app']}.{row['handler']}"},
    ),
)
"""The panes, by their keys 1 to 6."""


class Top:
    """The state of `rota top`, and its reactions to keys.

    store: the URL of the store, for the commands that keys start.
    filters: the filters of the lists. Raises UsageError if one is invalid.
    """

    def __init__(self, client: Client, store: str, filters: Mapping[str, Any]) -> None:
        checked(filters)
        self._client = client
        self._filters = filters
        self._store = store
        self._rates = Rates()
        self.view: StatusView | None = None
        self._rows: list[Row] = []
        self._loaded = False
        self._pane = 0
        self._cursor = 0
        self._filter = ""
        self._typing = False
        self._page: list[str] = []
        """The lines of a run or job that the user has opened."""
        self._asked: list[str] = []
        """A command that waits for a confirmation."""
        self._question: list[str] = []
        """The lines that say what this command will do."""
        self.note = ""

    def refresh(self) -> None:
        """Reads the status and the rows of the pane."""
        self.view = self._client.status()
        self._rates.add(self.view)
        pane, number = PANES[self._pane], self._pane
        if pane is None:
            return
        found: list[Row] = []
        if pane.read is None:
            found = self.view.queues
        elif all(name in pane.filters for name in self._filters):
            try:
                found = [dict(row) for row in pane.read(self._client, self._filters)]
            except Refused as error:  # for example, the job of a filter does not exist
                self.note = str(error)
        if number == self._pane:  # the user has not changed it meanwhile
            self._rows, self._loaded = found, True

    def _shown(self) -> list[Row]:
        """The rows that match the filter."""
        pane = PANES[self._pane]
        if pane is None or not self._filter:
            return self._rows
        word, columns = self._filter.lower(), _with_tasks(pane, self._rows, WIDE).columns
        dashed = word.replace(".", "-")  # the task `a.b` is the handler `a-b`, and some rows have only that name
        return [
            row
            for row in self._rows
            if any(word in str(value(row)).lower() for _, _, value in columns)
            or (dashed != word and dashed in row.get("handler", "").lower())
        ]

    def press(self, key: str) -> bool:
        """Reacts to a key. Returns False if the user quits."""
        if self._typing:
            self._type(key)
        elif self._asked:
            words, self._asked = self._asked, []
            self.note = " ".join(self._output(words).split("\n")[-3:]) if key == "y" else "nothing was changed"
        elif key in {"q", "Q", "ctrl-c"}:
            if not self._page:
                return False
            self._page = []
        elif key in {"escape", "left"}:
            self._page, self._filter = [], ""
        elif key in "123456":
            self._pane, self._cursor, self._filter, self._rows, self._page = int(key) - 1, 0, "", [], []
            self.note, self._loaded = "", False
        elif key in {"up", "down", "k", "j"}:
            self._cursor = max(0, self._cursor + (1 if key in {"down", "j"} else -1))
        elif key == "/":
            self.note = ""
            self._typing, self._filter = True, ""
        else:
            self._act(key)
        return True

    def _type(self, key: str) -> None:
        if key in {"enter", "escape"}:
            self._typing = False
        elif key == "backspace":
            self._filter = self._filter[:-1]
        elif len(key) == 1:
            self._filter, self._cursor = self._filter + key, 0

    def _act(self, key: str) -> None:
        """Opens the chosen row, or asks before an action on it."""
        pane, found = PANES[self._pane], self._shown()
        if pane is None or not found or self._page:
            return
        row = found[min(self._cursor, len(found) - 1)]
        target = pane.target(row)
        # A row that groups runs, such as a cause of death, counts only the runs that match the filters. So its command
        # needs the same filters.
        narrow = {name: value for name, value in self._filters.items() if name in pane.filters and name not in target}
        more = [] if "id" in target else options_for(narrow)
        if key in {"enter", "right"}:
            selection = [option(name, value) for name, value in target.items() if name != "limit"]
            words = ["show", target["id"]] if "id" in target else ["dead", *selection]
            self._page, self._cursor = self._output(words + more).splitlines(), 0
        elif chosen := pane.keys.get(key):
            action = ACTIONS["resume" if chosen == "pause" and row["paused"] else chosen]
            self._asked = command(action, {**{each.name: each.value for each in action.inputs}, **target}) + more
            question = action.of(subject_of(target, schedule=bool(row.get("schedule"))))
            self._question = [
                f"{question}?",
                action.says,
                shlex.join(["rota", *self._asked]),
                "Any key but y goes back.",
            ]

    def _output(self, words: list[str]) -> str:
        line, env = invocation(words, self._store, COLUMNS="200")
        done = subprocess.run(line, env=env, capture_output=True, text=True, check=False)  # noqa: S603 - Rota's own
        return (done.stdout + done.stderr).strip()

    # Drawing.

    def lines(self, width: int, height: int) -> list[Text]:
        """Returns the lines of the screen, except for the title."""
        pane, foot, height = PANES[self._pane], self._foot(), max(height, 3)
        if self._asked:
            asked = [Text(part) for line in self._question for part in output.wrapped(line, width)][: height - 1]
            return [*asked, *[Text()] * (height - 1 - len(asked)), foot]
        if self._page:
            page = [part for line in self._page for part in output.wrapped(line, width) or [""]]
            self._cursor = max(0, min(self._cursor, len(page) - height + 1))
            return [*map(Text, page[self._cursor :][: height - 1]), foot]
        if pane is None:
            assert self.view is not None
            return [*picture(self.view, self._rates, width, height - 1), foot]
        pane, found, room = _with_tasks(pane, self._rows, width), self._shown(), height - 2
        self._cursor = max(0, min(self._cursor, len(found) - 1))
        first = max(0, self._cursor - room + 1)
        drawn = [Text(_line(pane, [title for title, _, _ in pane.columns], width), "bold")]
        for number, row in enumerate(found[first : first + room], first):
            cells = [" ".join(str(value(row)).split()) for _, _, value in pane.columns]
            style = "red" if row.get("overdue") or ("hour" in row and row["changes"]) else ""
            drawn.append(Text(_line(pane, cells, width), "reverse" if number == self._cursor else style))
        drawn += [] if found else [Text("nothing here" if self._loaded else "loading")]
        return [*drawn, *[Text()] * (height - 1 - len(drawn)), foot]

    def tabs(self) -> Text:
        """The names of the panes, each with its key."""
        names = ["Status", *(pane.title for pane in PANES if pane)]
        parts = [(f" {n + 1} {name} ", "reverse" if n == self._pane else "") for n, name in enumerate(names)]
        return Text.assemble(*parts)

    def _foot(self) -> Text:
        """The last line: a question, an answer, or the keys."""
        pane = PANES[self._pane]
        if self._typing:
            return Text(f"/{self._filter}_", "bold")
        if self._asked:
            return Text(f"Press y to run: {shlex.join(['rota', *self._asked])}", "bold yellow")
        if self.note:
            return Text(self.note, "bold")
        if self._page:
            return Text("Up and Down scroll   Esc goes back", "dim")
        if self._filter:
            return Text(f"/{self._filter}   Esc shows all", "bold")
        acts = (
            "".join(
                f"   {key} {ACTIONS[name].title.lower()}{' it' * ACTIONS[name].ends}" for key, name in pane.keys.items()
            )
            if pane
            else ""
        )
        return Text(f"Enter opens   / filters{acts}   q quits" if pane else "1 to 6 change the view   q quits", "dim")


def _with_tasks(pane: Pane, found: Sequence[Row], width: int) -> Pane:
    """The pane with columns for the names and ids of hosted tasks, if its rows have any. A narrow pane has the beginning of each id."""
    tasks, wide = [task_of(row) for row in found], width >= WIDE
    *columns, last = pane.columns
    if any(task.name for task in tasks):
        name = ("HANDLER", 32 if wide else 20, handler_text)
        if all(title != "HANDLER" for title, _, _ in columns):
            columns += [name] if wide else []
        columns = [name if each[0] == "HANDLER" else each for each in columns]
    if any(task.id for task in tasks):
        columns.append((output.TASK_ID, 36 if wide else 8, lambda row: task_of(row).id))
    return pane._replace(columns=[*columns, last])


def _line(pane: Pane, cells: Sequence[str], width: int) -> str:
    """A line of a list. Only its last column is as wide as the rest of the line."""
    sizes = [size for _, size, _ in pane.columns]
    last = max(8, width - sum(sizes) - len(sizes) + 1)
    parts = [f"{cell[: size or last]:{size or last}}" for cell, size in zip(cells, sizes, strict=True)]
    return " ".join(parts)[:width]
