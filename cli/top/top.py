"""The state of `rota top`, and what its keys do. This module returns lines of text, and does not touch the terminal."""

import shlex
import subprocess
from collections.abc import Mapping
from typing import Any

from rich.text import Text
from rota.cli.actions import ACTIONS, command, invocation, subject_of
from rota.cli.options import option, options_for
from rota.cli.render import output
from rota.cli.render.status import Rates, picture
from rota.cli.top.panes import PANES, WIDE, Page, line_of, with_tasks
from rota.sched.base.errors import Refused, UsageError
from rota.sched.model.filters import checked
lazy from rota.sched.client.client import Client
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Row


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
        self._starts: tuple[str | None, ...] = (None,)
        """Where each page begins, up to the one that is shown."""
        self._search = ""
        """The text that the store searches for, because the list has more rows than a page."""
        self._after: str | None = None
        self._extent = ""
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
        pane, asked = PANES[self._pane], self._asked_for()
        if pane is None:
            return
        found = Page([])
        if pane.read is None:
            found = Page(self.view.queues)
        elif all(name in pane.filters for name in self._filters):
            try:
                found = pane.read(self._client, self._which(), self._starts[-1])
            except (Refused, UsageError) as error:  # for example, the job of a filter does not exist
                self.note = str(error)
        if asked == self._asked_for():  # the user has not changed it meanwhile
            self._rows, self._loaded = [dict(row) for row in found.rows], True
            self._after, self._extent = found.after, found.extent

    def _asked_for(self) -> object:
        return self._pane, self._starts, self._search

    def _which(self) -> dict[str, Any]:
        return {**self._filters, **({"search": self._search} if self._search else {})}

    def _go_to_page(self, starts: tuple[str | None, ...], text: str) -> None:
        """Shows another page of a list, or of the store's search for a text."""
        self._starts, self._search, self._filter = starts, text, ""
        self._rows, self._loaded, self._cursor, self._after, self._extent = [], False, 0, None, ""

    def _shown(self) -> list[Row]:
        """The rows that match the filter."""
        pane = PANES[self._pane]
        if pane is None or not self._filter:
            return self._rows
        word, columns = self._filter.lower(), with_tasks(pane, self._rows, WIDE).columns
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
            if self._search and not self._page:
                self._go_to_page((None,), "")
            self._page, self._filter = [], ""
        elif key in "123456":
            self._pane, self._page, self.note = int(key) - 1, [], ""
            self._go_to_page((None,), "")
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
            if key == "enter" and self._filter.strip() and (self._extent or self._search):
                self._go_to_page((None,), self._filter.strip())
        elif key == "backspace":
            self._filter = self._filter[:-1]
        elif len(key) == 1:
            self._filter, self._cursor = self._filter + key, 0

    def _act(self, key: str) -> None:
        """Turns the page, opens the chosen row, or asks before an action on it."""
        starts = {"n": (*self._starts, self._after) if self._after else (), "b": self._starts[:-1]}.get(key)
        if starts and not self._page:
            self._go_to_page(starts, self._search)
        pane, found = PANES[self._pane], self._shown()
        if pane is None or not found or self._page:
            return
        row = found[min(self._cursor, len(found) - 1)]
        target = pane.target(row)
        # A row that groups runs, such as a cause of death, counts only the runs that match the filters. So its command
        # needs the same filters.
        narrow = {name: value for name, value in self._which().items() if name in pane.filters and name not in target}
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
        pane, found, room = with_tasks(pane, self._rows, width), self._shown(), height - 2
        reach = [Text(self._reach()[:width], "bold")] * bool(self._extent or self._search)
        room = max(1, room - len(reach))
        self._cursor = max(0, min(self._cursor, len(found) - 1))
        first = max(0, self._cursor - room + 1)
        drawn = [Text(line_of(pane, [title for title, _, _ in pane.columns], width), "bold")]
        for number, row in enumerate(found[first : first + room], first):
            cells = [" ".join(str(value(row)).split()) for _, _, value in pane.columns]
            style = "red" if row.get("overdue") or ("hour" in row and row["changes"]) else ""
            drawn.append(Text(line_of(pane, cells, width), "reverse" if number == self._cursor else style))
        drawn += [] if found else [Text("nothing here" if self._loaded else "loading")]
        return [*drawn, *[Text()] * (height - 1 - len(drawn) - len(reach)), *reach, foot]

    def _reach(self) -> str:
        """Says how much of its list a page has, and how to get to the rest."""
        parts = [
            self._search and f"matches of {self._search!r}, Esc shows all",
            self._extent and f"page {len(self._starts)}: {self._extent}",
            self._after and "n goes on",
            self._starts[1:] and "b goes back",
            self._typing and "Enter searches all pages",
        ]
        return "   ".join(str(each) for each in parts if each)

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
