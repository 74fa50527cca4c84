"""Finds the stores and brokers that installed packages register as entry points."""

from __future__ import annotations

from importlib.metadata import EntryPoint, entry_points
from typing import Any

_FOUND: dict[tuple[str, str], EntryPoint] = {}


def find_plugin(group: str, name: str) -> Any:
    """The object of an entry point, or None. Remembers each hit, because a search reads a file of every installed package."""
    if (group, name) not in _FOUND:
        if (entry := next(iter(entry_points(group=group, name=name)), None)) is None:
            return None
        _FOUND[group, name] = entry
    return _FOUND[group, name].load()
