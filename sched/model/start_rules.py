"""The ways in which a run can start, such as a claim, a retry or a redrive, and the rules that each may skip. Pure.

Each `Rule`, such as a pause or a limit, can keep a run from starting. It applies to every way, unless the way lists it
in `skips`. When a worker asks to start runs, the store's `begin` uses the table WAYS to decide which of them it has to
check against the rules again. `tests/store/limits/test_start_rules_table.py` tests each pair of a way and a rule, and
docs/reference/rules.md shows the table.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple

Rule = Literal["pause", "cancel", "key", "overlap", "limits", "expiry"]


class Way(NamedTuple):
    """One way in which a run can start.

    column: a column that is set in each run that starts this way. None for a new run, which is checked when it is
        stored.
    skips: the rules that do not apply, each with the reason.
    """

    column: str | None
    skips: Mapping[Rule, str] = {}


_ASKED = "you have asked for this run although its job is paused"
WAYS = {
    "claim": Way(None),
    "trigger": Way(None, {"pause": _ASKED}),
    "backfill": Way("backfill"),
    "redrive": Way("lineage", {"pause": _ASKED, "cancel": "a cancel skips dead runs, and you chose to redrive"}),
    **dict.fromkeys(("retry", "snooze", "retry now", "hand-back", "lost worker"), Way("begun_at")),
}


CHECKED_AGAIN = sorted({way.column for way in WAYS.values() if way.column})
"""The columns that mark the runs for which `begin` checks pauses, cancels and keys. A change finds all other runs itself."""
