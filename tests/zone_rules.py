"""Fake releases of the time zone database: copies of `tzdata` in which some zones have the rules of others."""

from __future__ import annotations

import importlib.resources
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from rota.sched.model import planning
from rota.sched.timing import rules, ticks, zones

if TYPE_CHECKING:
    import pytest

CACHES = (
    zones.zone_source,
    zones.zone_names,
    zones.zone,
    zones._periods,
    ticks._next_of_rule,
    ticks._met,
    rules._rules,
    planning._ticks,
)


def release(folder: Path, iana: str, rules: dict[str, str]) -> Path:
    """Writes the release `iana` into a folder for PYTHONPATH. `rules` maps a zone to the zone whose rules it gets."""
    package = folder / "tzdata"
    shutil.copytree(str(importlib.resources.files("tzdata")), package, dirs_exist_ok=True)
    found = package / "zoneinfo"
    texts = {zone: (found / like).read_bytes() for zone, like in rules.items()}
    for zone, text in texts.items():
        (found / zone).write_bytes(text)
    (found / "tzdata.zi").write_text(f"# version {iana}\n", encoding="ascii")
    return folder


def use(monkeypatch: pytest.MonkeyPatch, folder: Path | None) -> None:
    """Makes this process use the release in a folder, or the installed one if `folder` is None."""
    path = [entry for entry in sys.path if not (Path(entry) / "tzdata.release").exists()]
    if folder is not None:
        (folder / "tzdata.release").touch()
        path.insert(0, str(folder))
    monkeypatch.setattr(sys, "path", path)
    for name in [name for name in sys.modules if name.partition(".")[0] == "tzdata"]:
        monkeypatch.delitem(sys.modules, name)
    for cache in CACHES:
        cache.cache_clear()
