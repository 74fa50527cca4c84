"""A plugin that ends a run with where its time went, if pytest gets `--time-report`."""

from __future__ import annotations

import time
from collections import Counter
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

SHOWN = 10


class TimeReport:
    """The process of a test times its fixtures, and the process with the terminal adds up the reports."""

    def __init__(self) -> None:
        self._fixtures: list[tuple[str, float]] = []
        """The fixtures that were set up since the last report, with their seconds."""
        self._seconds: dict[str, Counter[str]] = {kind: Counter() for kind in ("folder", "file", "test", "fixture")}
        self._counts: Counter[tuple[str, str]] = Counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[object]) -> Generator[None, object, object]:
        began, earlier = time.monotonic(), len(self._fixtures)
        try:
            return (yield)
        finally:
            inner = sum(seconds for _, seconds in self._fixtures[earlier:])  # by `getfixturevalue`
            self._fixtures.append((fixturedef.argname, time.monotonic() - began - inner))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        report.fixtures, self._fixtures = self._fixtures, []  # xdist sends all attributes of a report
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = report.nodeid.partition("::")[0]
        for kind, name in (("folder", file.rpartition("/")[0]), ("file", file), ("test", report.nodeid)):
            self._add(kind, name, report.duration, report.when == "setup")
        for name, seconds in getattr(report, "fixtures", ()):
            self._add("fixture", name, seconds, 1)
        if report.when == "teardown":
            self._add("fixture", "(the teardown of all)", report.duration, 1)

    def _add(self, kind: str, name: str, seconds: float, count: int) -> None:
        self._seconds[kind][name] += seconds
        self._counts[kind, name] += count

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not (whole := self._seconds["folder"].total()):
            return
        terminalreporter.section(f"where the time went: {whole:,.0f} s, summed over parallel tests")
        for kind, seconds in self._seconds.items():
            terminalreporter.line(f"seconds  share  count  {kind}", bold=True)
            for name, spent in seconds.most_common(None if kind == "folder" else SHOWN):
                terminalreporter.line(f"{spent:7.1f}  {spent / whole:5.0%}  {self._counts[kind, name]:5}  {name}")
            terminalreporter.line("")
