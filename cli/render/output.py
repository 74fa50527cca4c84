"""Prints the output of commands: JSON for scripts, text and tables for people.

Names, reasons and errors can contain text from anyone who may submit or cancel jobs. So all text passes through
`shown`, `shown_line` or `json_line`, which keep it from controlling the terminal. In a text with several lines, each
line after the first begins with `CONTINUED`, so that it cannot pose as Rota's own output, such as a remedy.
"""

import json
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout, suppress
from contextvars import ContextVar
from itertools import zip_longest
from shutil import get_terminal_size
from textwrap import wrap
from typing import Any, TextIO

from rota.sched.base.durations import rough_text
from rota.sched.base.ids import short
from rota.sched.base.masks import mask_json
lazy from rich import console, progress
lazy from rich.console import Console
lazy from rich.table import Table
lazy from rich.text import Text
lazy from rota.sched.store.views import Row

type Columns = Mapping[str, str | Callable[[Row], object]]
"""The columns of a table: the title of each, with a key of the rows or a function of a row."""

scripted: ContextVar[bool] = ContextVar("scripted", default=False)
"""Whether the command was called with --json. In this case, `say` and `table` print nothing."""
results: ContextVar[TextIO | None] = ContextVar("results", default=None)
"""With --json, the command's stdout, to which only `emit` writes."""

NARROW = 20
"""The smallest width of wrapped text, and of a table's columns, except for the first, which is never cut."""

TASK_ID = "TASK ID"
"""The title of the column with the ids of hosted tasks. It is never cut, so that people can copy the ids."""

CONTINUED = "    | "

# The last two ranges are separators of lines, and embeddings, overrides and isolates, which change the order of displayed text.
_CONTROLS = (*range(0x20), *range(0x7F, 0xA0), *range(0x2028, 0x202F), *range(0x2066, 0x206A))
_IN_JSON = {code: f"\\u{code:04x}" for code in _CONTROLS}
_as_json = json.JSONEncoder(ensure_ascii=False).encode
# Each character becomes one character, so that columns stay aligned. Newline and tab stay the same.
_FOR_PEOPLE = {
    code: chr(0x2400 + code) if code < 0x20 else "\N{REPLACEMENT CHARACTER}"
    for code in _CONTROLS
    if code not in {9, 10}
}


def shown(text: str) -> str:
    """Replaces control characters with visible ones, except newline and tab."""
    return text if text.isprintable() else text.translate(_FOR_PEOPLE)


def shown_line(line: Text) -> Text:
    """Does the same for a styled line, in place. Newlines become spaces."""
    line.plain = shown(line.plain).replace("\n", " ")
    return line


def json_line(value: Any) -> str:
    """Returns JSON on one line, with all control characters escaped. `json` itself does not escape DEL and U+0080 to U+009F."""
    return text if (text := _as_json(value)).isprintable() else text.translate(_IN_JSON)


@contextmanager
def only_json(*, restore: bool) -> Iterator[TextIO]:
    """Yields stdout, and sends to stderr whatever else is printed: by an app, a handler, a library or a child process.

    restore: whether stdout works again afterwards. Otherwise this also covers threads and hooks that print at the exit.
    """
    former, is_real = sys.stdout, False
    with suppress(OSError, AttributeError):
        is_real = former.fileno() == 1
    with ExitStack() as stack:
        if is_real:
            former.flush()
            own = stack.enter_context(
                os.fdopen(os.dup(1), "w", buffering=1, encoding=former.encoding, errors=former.errors)
            )
            os.dup2(2, 1)
            if restore:
                stack.callback(os.dup2, own.fileno(), 1)
                stack.callback(former.flush)
            yield own
        else:  # a program calls the command, and collects its output
            stack.enter_context(redirect_stdout(sys.stderr))
            yield former


def stdout() -> TextIO:
    """The stream for the results of a command."""
    return results.get() or sys.stdout


def emit(value: Any, stream: TextIO | None = None) -> None:
    """Prints a JSON object on one line, by default to stdout."""
    (stream or stdout()).write(json_line(value) + "\n")


def _as_line(text: str) -> str:
    return shown(text.rstrip("\n")).replace("\n", f"\n{CONTINUED}") + "\n"


def say(*lines: str) -> None:
    """Prints lines for people."""
    if not scripted.get():
        sys.stdout.write("".join(map(_as_line, lines)))


def complain(text: str) -> None:
    """Prints a line to stderr."""
    sys.stderr.write(_as_line(f"rota: {text}"))


def width() -> int:
    """Returns the width of the terminal, but at least NARROW. For a file or pipe, returns 200."""
    return max(get_terminal_size().columns, NARROW) if sys.stdout.isatty() else 200


def wrapped(text: str, most: int) -> list[str]:
    """Breaks a line, and indents its further parts. `textwrap` alone raises or hangs if the indent leaves no room."""
    return wrap(text, max(most, NARROW), subsequent_indent="    ")


def report(value: Any, *lines: str | Text, write: Callable[[str], object] = say) -> None:
    """Prints a result: `value` for scripts, or `lines` for people."""
    if scripted.get():
        emit(value)
        return
    for line in lines:
        if isinstance(line, str):
            write(line)
        else:
            draw(shown_line(line))


def draw(*picture: Table | Text) -> None:
    """Prints styled lines or a table for people. The output has colours only on a terminal."""
    console = Console(markup=False, highlight=False, emoji=False, width=width())
    with console.capture() as captured:
        for each in picture:
            console.print(each)
    lines = (line.rstrip() for line in captured.get().rstrip("\n").split("\n"))
    sys.stdout.write("\n".join(lines) + "\n")


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], empty: str) -> None:
    """Prints a table, or the line `empty` if there are no rows. The first column is never cut, so that people can copy it.

    If the terminal is too narrow, the other cells of each row are printed below the first one.
    """
    if scripted.get():
        return
    cells = [["" if cell is None else shown(str(cell)).replace("\n", " ") for cell in row] for row in rows]
    if not cells:
        say(empty)
        return
    first, *others = (max(map(len, column)) for column in zip_longest(columns, *cells, fillvalue=""))
    narrowest = [
        each if title == TASK_ID else min(each, NARROW) for title, each in zip(columns[1:], others, strict=True)
    ]
    if first + sum(narrowest) + 2 * len(others) > width():
        for row in cells:
            _stacked(columns, row)
        return
    made = Table(box=None, pad_edge=False, header_style="bold")
    for n, (column, least) in enumerate(zip(columns, [first, *narrowest], strict=True)):
        made.add_column(column, no_wrap=n == 0 or column == TASK_ID, overflow="fold", min_width=least)
    for row in cells:
        made.add_row(*row)
    draw(made)


def _stacked(columns: Sequence[str], row: Sequence[str]) -> None:
    """Prints a row as several lines: the first cell, and below it the others with their titles. Wraps only long cells."""
    others = [f"{title} {cell}" for title, cell in zip(columns[1:], row[1:], strict=False) if cell]
    text = "   ".join(
        each.replace(" ", "\xa0") if len(each) < 2 * NARROW or each.startswith(TASK_ID) else each for each in others
    )
    lines = wrap(text, width(), initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)
    say(*(line.replace("\xa0", " ") for line in [row[0], *lines]))


def listing(rows: Sequence[Row], columns: Columns, empty: str) -> None:
    """Prints rows as JSON lines for scripts, or as a table for people."""

    def cell(row: Row, column: str | Callable[[Row], object]) -> object:
        if not isinstance(column, str):
            return column(row)
        return when(row[column]) if column.endswith("_at") else row[column]

    for row in rows if scripted.get() else ():
        emit(row)
    table(list(columns), ([cell(row, column) for column in columns.values()] for row in rows), empty)


class Progress:
    """A progress bar on stderr, if that is a terminal. It appears with the first step, and disappears at the end."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._bar: Any = None

    def advance(self, done: int, total: int | None) -> None:
        if self._bar is None:
            if not sys.stderr.isatty():  # once the bar is there, rich has put its own stream in that place
                return
            columns = (progress.BarColumn(), progress.MofNCompleteColumn(), progress.TimeRemainingColumn())
            self._bar = progress.Progress(self._what, *columns, console=console.Console(stderr=True), transient=True)
            self._bar.add_task("", total=total)
            self._bar.start()
        self._bar.advance(self._bar.task_ids[0], done)

    def close(self) -> None:
        if self._bar is not None:
            self._bar.stop()


def cut(text: str, most: int) -> str:
    """The beginning of a text that is too long, with an ellipsis."""
    return text if len(text) <= most else f"{text[: most - 1]}…"


def brief(value: object, most: int = 200) -> str:
    """The beginning of a JSON value, without its secrets."""
    return mask_json(own_first(value), most)


def own_first(value: Any) -> Any:
    """Moves the keys that begin with an underscore to the end of a dict. Adapters add such arguments, so the user's come first."""
    return dict(sorted(value.items(), key=lambda item: str(item[0]).startswith("_"))) if type(value) is dict else value


def run_id(job_id: str, scheduled_for: str) -> str:
    """Formats the name of a run with a shortened job id, for people."""
    return f"{short(job_id)}@{scheduled_for}"


def when(text: str | None) -> str:
    """Formats a time in seconds precision, for people."""
    return "" if text is None else text.replace("T", " ")[:19]


def duration(seconds: float | None) -> str:
    """Formats a duration for people. `-` stands for None."""
    return "-" if seconds is None else rough_text(seconds)


def by_state(counts: Mapping[str, int]) -> str:
    """Formats numbers of jobs or runs by state, such as `1 dead, 9,999 succeeded`."""
    return ", ".join(f"{number:,} {state}" for state, number in counts.items())


def closed_text(limit: Mapping[str, Any]) -> str:
    """Says until when a limit is closed."""
    until = limit["closed_until"]
    return f"closed until {when(until)} UTC" if until else f"closed, because {limit['closed_reason']}"


def paused_text(by: str | None, at: str | None, reason: str | None) -> str:
    """Describes a pause: who paused it, when and why. There is no name if a scheduler paused the job."""
    named = f"paused by {by} since {when(at)} UTC" if by else "paused"
    return f"{named}: {reason}" if reason else named
