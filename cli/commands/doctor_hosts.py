"""Judges the time zone rules and the clocks of all members, and of the host that runs `rota doctor`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from rota.sched.base.durations import count_text
from rota.sched.store.views import Check
from rota.sched.timing.zones import zone_source

if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import UnionType

    from rota.sched.store.views import Row

STALE_YEARS = 2
"""IANA publishes several releases a year, so one from the year before last has missed changes."""
CLOCK_SECONDS = 2.0
"""A clock may differ by this much from the store's."""
_NAMED = 5


def zones(members: Sequence[Row], year: int) -> Check:
    """Warns of zone rules that are old, or older than those of another host (docs/explanation/time.md)."""
    source = zone_source()
    releases = {"this host": source.iana, **_reported(members, "zones", str)}
    newest = max(releases.values())
    oldest_year = f"{year - STALE_YEARS + 1:04}"
    old = [f"{who} has {release}" for who, release in releases.items() if release < max(newest, oldest_year)]
    text = f"IANA {source.iana}, from the package {source.package} {source.version}"
    if old:
        text += f"; rules are older than {max(newest, oldest_year)}, so schedules can fire an hour off: {_some(old)}"
    remedy = "upgrade the package tzdata in Rota's environment there, and restart the members"
    return Check("zones", "warning" if old else "ok", text + _unknown(members, "zones"), remedy, releases)


def clocks(members: Sequence[Row], own: float) -> Check:
    """Warns of clocks that differ from the store's. `own` is the difference on this host, in seconds."""
    offsets = _reported(members, "clock_s", int | float)
    wrong = [f"{who} by {off:+.3f} s" for who, off in offsets.items() if abs(off) > CLOCK_SECONDS]
    text = f"this host's clock differs by {own:+.3f} s from the store's, which schedules follow"
    if wrong:
        text += f"; clocks of members differ: {_some(wrong)}"
    remedy = "synchronize the clocks of these hosts, and of the store's, with NTP"
    state: Literal["ok", "warning"] = "warning" if wrong or abs(own) > CLOCK_SECONDS else "ok"
    return Check("clock", state, text + _unknown(members, "clock_s"), remedy, {"this host": own, **offsets})


def _reported(members: Sequence[Row], figure: str, kind: type | UnionType) -> Row:
    return {f"{m['kind']} {m['id']} on {m['host']}": m[figure] for m in members if isinstance(m.get(figure), kind)}


def _unknown(members: Sequence[Row], figure: str) -> str:
    """Members that have just started report nothing."""
    silent = sum(member.get(figure) is None for member in members)
    return f"; not reported by {count_text(silent, 'member')}" if silent else ""


def _some(findings: Sequence[str]) -> str:
    more = f", and {len(findings) - _NAMED} more" if len(findings) > _NAMED else ""
    return ", ".join(findings[:_NAMED]) + more
