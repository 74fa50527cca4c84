"""Defines what a screen is. `screens.py` lists the screens."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from rota.cli.web.connections import Context, Desk, Query


class Screen(NamedTuple):
    """A screen: its title, its template, and the function that gathers the template's values.

    form: returns the values for the template's form alone. The page of an invalid filter shows that form.
    listed: whether the navigation links to the screen.
    """

    title: str
    template: str
    gather: Callable[[Desk, Query], Awaitable[Context]]
    form: Callable[[Query], Context] | None = None
    listed: bool = True
