"""Which tests a run takes, in which order, and in which of its processes."""

from __future__ import annotations

import fcntl
import re
from argparse import ArgumentTypeError
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from xdist.scheduler import LoadGroupScheduling

if TYPE_CHECKING:
    from collections.abc import Generator

TIERS = ("core", "rest", "long", "repeat")
"""`make test` runs the first tier, `make test-rest` the second, and `make test-all` all four. CI runs the first two."""
UNIT = Path(__file__).parent / "unit"
OTHER_SERVERS = re.compile(r"mariadb|mysql|pgbouncer", re.IGNORECASE)
"""A case with one of these in its name is never in `core`, which needs only Postgres and RabbitMQ."""
FIRST = (
    "tests/integration/console/test_console",
    "tests/integration/project/test_doc_pages",
    "tests/broker/test_outages",
    "tests/store/conformance/test_mariadb",
    "tests/examples/",
    "tests/field/",
    "tests/store/conformance/test_state_machine",
    "tests/integration/",
    "tests/crossings/",
    "tests/fuzz/",
    "tests/broker/",
    "tests/store/",
)
"""Long files and groups start first, so that all processes end together."""


class ByFile(LoadGroupScheduling):
    """Runs each file in one process, so that its fixtures are made once. An `xdist_group` joins several files."""

    def _split_scope(self, nodeid: str) -> str:
        scope = super()._split_scope(nodeid)
        return nodeid.partition("::")[0] if scope == nodeid else scope


class Alone:
    """Lets the other processes of a run wait while a test with the mark `alone` runs. `folder` is the same for all of them."""

    def __init__(self, folder: Path) -> None:
        self._door, self._room = (folder / "door").open("w"), (folder / "room").open("w")

    @pytest.hookimpl(
        wrapper=True, tryfirst=True
    )  # first, so that the wait does not count towards the test's time limit
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Generator[None, object, object]:
        alone = item.get_closest_marker("alone")
        fcntl.flock(self._door, fcntl.LOCK_EX)
        fcntl.flock(self._room, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        if not alone:
            fcntl.flock(self._door, fcntl.LOCK_UN)
        try:
            return (yield)
        finally:
            fcntl.flock(self._room, fcntl.LOCK_UN)
            if not (alone and nextitem and nextitem.get_closest_marker("alone")):
                fcntl.flock(self._door, fcntl.LOCK_UN)

    def pytest_unconfigure(self) -> None:
        self._door.close()
        self._room.close()


def tiers(text: str) -> set[str]:
    """Reads the value of `--tiers`."""
    if unknown := set(text.split(",")) - set(TIERS):
        raise ArgumentTypeError(f"there is no tier {min(unknown)!r}: use some of {','.join(TIERS)}")
    return set(text.split(","))


@cache
def has_core(file: Path) -> bool:
    """Whether a file can have tests of `core`. `make test` does not import the others, and so starts sooner."""
    return file.is_relative_to(UNIT) or 'tier("core")' in file.read_text(encoding="utf-8")


def tier_of(item: pytest.Item) -> str:
    """The tier that the nearest mark of a test names. A test without a mark is in `core` or `rest`, so CI runs it."""
    # pytest's `get_closest_marker` would prefer the mark of a function to that of its case.
    marks = [mark for node in item.listchain() for mark in node.own_markers if mark.name == "tier"]
    mark = marks[-1] if marks else pytest.mark.tier("core" if item.path.is_relative_to(UNIT) else "rest")
    if mark.args not in [(name,) for name in TIERS]:
        raise pytest.UsageError(f"{item.nodeid} is marked with the tier {mark.args}: use one of {', '.join(TIERS)}")
    if mark.args == ("core",) and (OTHER_SERVERS.search(item.name) or not has_core(item.path)):
        return "rest"
    return mark.args[0]


def select(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the tests that this run is not for, and sorts the others."""

    def wanted(item: pytest.Item) -> bool:
        named = item.nodeid.endswith("]") and item.nodeid in config.args  # a case that is named runs in any tier
        return named or tier_of(item) in config.getoption("tiers")

    config.hook.pytest_deselected(items=[item for item in items if not wanted(item)])
    items[:] = filter(wanted, items)
    for item in items:
        if "node" in item.fixturenames:  # more nodes would take longer to start than the tests run
            item.add_marker(pytest.mark.xdist_group("node"))
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: [*map(item.nodeid.startswith, FIRST), True].index(True))


def repeat(*values: object, **options: object) -> object:
    """A parameter that only repeats a check, so that only `make test-all` runs it."""
    return pytest.param(*values, marks=pytest.mark.tier("repeat"), **options)
