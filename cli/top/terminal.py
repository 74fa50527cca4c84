"""`rota top` shows the live status. A thread reads the store, so that keys work even while the store is unreachable."""

import os
import select
import sys
import termios
import threading
import time
import tty
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from rich.console import Console, Group
from rich.live import Live
from rich.text import Text
from rota.cli.options import options_for
from rota.cli.render import output
from rota.cli.top.top import Top
from rota.sched.base.errors import RotaError, Unreachable, UsageError
from rota.sched.base.masks import mask
from rota.sched.client.client import Client

KEYS = {
    b"\x1b[A": "up",
    b"\x1b[B": "down",
    b"\x1b[C": "right",
    b"\x1b[D": "left",
    b"\x1b": "escape",
    b"\r": "enter",
    b"\n": "enter",
    b"\x7f": "backspace",
    b"\x03": "ctrl-c",
    b"\x04": "ctrl-c",
    b"": "ctrl-c",
}
"""The names of the keys that send no printable character."""


class Feed:
    """Reads the store again and again, and keeps the time since its last answer."""

    def __init__(self, top: Top, interval: float) -> None:
        self._top = top
        self._interval = interval
        self._error = ""
        self._answered = time.monotonic()
        self.hurry = threading.Event()
        """Set when the user has changed the view."""

    def run(self) -> None:
        """Reads the status and the list forever."""
        while True:
            try:
                self._top.refresh()
            except RotaError as error:
                self._error = str(error)
            else:
                self._error, self._answered = "", time.monotonic()
            self.hurry.wait(self._interval)
            self.hurry.clear()

    def lines(self, title: str, width: int, height: int) -> list[Text]:
        head = [Text.assemble(self._top.tabs(), (f"   {title}", "dim"))]
        if self._error:
            away = output.duration(time.monotonic() - self._answered)
            head.append(Text(f"store unavailable for {away}, retrying: {self._error}", "bold red"))
        if self._top.view is None:
            return head if self._error else [*head, Text("reading the store")]
        body = self._top.lines(width, height - len(head))
        for line in body if self._error else ():
            line.stylize("dim")
        return [*[*head, *body[:-1]][: max(height - 1, 0)], body[-1]]  # the last line may be a question


def run_top(store_url: str, interval: float, broker: str | None, filters: Mapping[str, Any]) -> None:
    """Shows the status until the user presses q or Ctrl-C. Raises UsageError without a terminal."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise UsageError("rota top needs a terminal: use `rota top --json` in scripts")
    client = Client.open(store_url)
    client.brief = True
    top = Top(client, store_url, filters)
    feed = Feed(top, interval)
    title = f"{client.store.masked_url}   {mask(broker)}" if broker else client.store.masked_url
    title = " ".join([*options_for(filters), title])
    console = Console(highlight=False, markup=False, emoji=False)
    threading.Thread(target=feed.run, name="status", daemon=True).start()
    with suppress(KeyboardInterrupt), _keys() as keys, Live(console=console, screen=True, auto_refresh=False) as live:
        while True:
            live.update(screen(feed.lines(title, *console.size)), refresh=True)
            pressed = keys(0.2)
            if not all(map(top.press, pressed)):
                break
            if pressed:
                feed.hurry.set()


def follow(store_url: str, interval: float) -> None:
    """Prints the status as a JSON line every `interval` seconds. While the store is unreachable, the lines have only `error`."""
    with Client.open(store_url) as client:
        while True:
            try:
                output.emit(client.status().to_json())
            except Unreachable as error:
                output.emit({"error": str(error)})
            time.sleep(interval)


def screen(lines: list[Text]) -> Group:
    """Prepares lines for the screen. Long lines are cut, not wrapped."""
    for line in map(output.shown_line, lines):
        line.no_wrap, line.overflow = True, "ellipsis"
    return Group(*lines)


@contextmanager
def _keys() -> Iterator[Callable[[float], list[str]]]:
    """Reads keys without echo, and restores the terminal at the end.

    Yields a function that waits for keys, and returns their names.
    """
    fd = sys.stdin.fileno()
    before = termios.tcgetattr(fd)

    def read(seconds: float) -> list[str]:
        ready, _, _ = select.select([fd], [], [], seconds)
        if not ready:
            return []
        data = os.read(fd, 64)
        return (
            [KEYS[data]] if data in KEYS else [KEYS.get(each.encode(), each) for each in data.decode(errors="replace")]
        )

    try:
        tty.setcbreak(fd)
        yield read
    finally:
        termios.tcsetattr(fd, termios.TCSADRAIN, before)
