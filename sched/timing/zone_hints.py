"""Suggests a zone for a name that is none. Pure.

People paste a suggestion without checking it, so it has to have the offset that they meant. A similar spelling does not ensure
that: `Etc/GMT+2` is four hours away from `GMT+2`, and `Asia/Beirut` six from `Asia/Beijing`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from rota.sched.base.time_syntax import ABBREVIATIONS, AMBIGUOUS, read_offset

if TYPE_CHECKING:
    from collections.abc import Collection

_ANY = "use an IANA name such as 'Europe/Paris' or 'UTC'"
_BY_MINUTES = {0: "UTC", 210: "Asia/Tehran", 270: "Asia/Kabul", 330: "Asia/Kolkata", 345: "Asia/Kathmandu"}
"""Zones that have one offset all year, where `Etc/` has none."""


def hint(name: str, known: Collection[str]) -> str:
    """Returns the remedy for a name that is not among the `known` zones."""
    word = name.strip().upper()
    if (offset := read_offset(word)) is not None:
        hours, minutes = divmod(int(offset.total_seconds()) // 60, 60)
        fixed = _BY_MINUTES.get(hours * 60 + minutes) or ("" if minutes else f"Etc/GMT{-hours:+}")
        if fixed not in known:
            return _ANY
        sign = "The sign of such names is reversed. " if fixed.startswith("Etc/") else ""
        return f"did you mean {fixed!r}? {sign}To follow summer time, name a city, such as 'Europe/Paris'"
    if word in AMBIGUOUS:
        return f"it stands for several zones, so name one, such as {' or '.join(map(repr, AMBIGUOUS[word]))}"
    meant = ABBREVIATIONS[word][1] if word in ABBREVIATIONS else _by_city(name, known)
    return f"did you mean {meant!r}?" if meant else _ANY


def _by_city(name: str, known: Collection[str]) -> str | None:
    """The zone of the same city, or of a city in the same region whose name differs by a slip."""
    from difflib import get_close_matches  # noqa: PLC0415 - rarely needed

    *regions, city = re.split(r"\s*[/\\]\s*", name.strip().casefold())
    city = city.replace(" ", "_")
    cities = {each.casefold().rpartition("/")[2]: each for each in sorted(known, reverse=True)}
    if city in cities:
        return cities[city]
    if len(city) < 4 or re.search(r"\d", city):
        return None
    near = {
        each.casefold().rpartition("/")[2]: each
        for each in sorted(known)
        if "/" in each and (not regions or get_close_matches(regions[0], [each.casefold().partition("/")[0]], 1, 0.8))
    }
    found = get_close_matches(city.partition("-")[0], [each for each in near if each[0] == city[0]], 1, 0.8)
    return near[found[0]] if found and (regions or (abs(len(found[0]) - len(city)) < 2 and len(city) > 4)) else None
