"""Which tests a run takes, in which order, and in which of its processes."""

from __future__ import annotations

import pytest
from xdist.scheduler import LoadGroupScheduling

FIRST = (
    "tests/integration/console/test_console",
    "tests/integration/project/test_doc_pages",
    "tests/broker/test_outages",
    "tests/chaos/",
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


def select(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the tests that this run is not for, and sorts the others."""
    repeats, quick = config.getoption("repeats"), config.getoption("quick")

    def wanted(item: pytest.Item) -> bool:
        named = item.nodeid.endswith("]") and item.nodeid in config.args  # as a mutation names its seed
        if repeats != "too" and not named and bool(item.get_closest_marker("repeat")) != (repeats == "only"):
            return False
        return is_quick(item) or not quick

    config.hook.pytest_deselected(items=[item for item in items if not wanted(item)])
    items[:] = filter(wanted, items)
    for item in items:
        if "node" in item.fixturenames:  # more nodes would take longer to start than the tests run
            item.add_marker(pytest.mark.xdist_group("node"))
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: [*map(item.nodeid.startswith, FIRST), True].index(True))


def is_quick(item: pytest.Item) -> bool:
    servers = {"services", "make_postgres", "mariadb_server"}
    return not (servers & {*item.fixturenames} or item.get_closest_marker("slow"))


def repeat(*values: object, **options: object) -> object:
    """A parameter that only repeats a check, so that only `make test-all` runs it."""
    return pytest.param(*values, marks=pytest.mark.repeat, **options)
