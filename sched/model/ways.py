"""The ways by which a run comes to its start, and the rules that each may skip. Pure.

Every rule holds on every way that does not name it here. Each store's `begin` takes from this table which runs it has to check again,
`tests/store/test_ways.py` tries each cell, and docs/reference/rules.md shows it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

Rule = Literal["pause", "cancel", "key", "overlap", "limits", "expiry"]


class Way(NamedTuple):
    """column: is set in a run that has come this way. None for a new run, which is checked when it is stored. skips: each with why."""

    column: str | None
    skips: Mapping[Rule, str] = {}


_ASKED = "you have asked for this run although its job is paused"
WAYS = {
    "claim": Way(None),
    "trigger": Way(None, {"pause": _ASKED}),
    "backfill": Way("backfill"),
    "redrive": Way("lineage", {"pause": _ASKED, "cancel": "a cancel leaves dead runs to you, and you have chosen"}),
    **dict.fromkeys(("retry", "snooze", "retry now", "hand-back", "lost worker"), Way("begun_at")),
}


def checked_again(*rules: Rule) -> list[str]:
    """The columns that show that `begin` has to check one of these rules. A run in which none is set costs no lookup."""
    return sorted({way.column for way in WAYS.values() if way.column and not way.skips.keys() >= {*rules}})
