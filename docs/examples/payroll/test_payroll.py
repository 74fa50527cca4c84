"""Runs the payroll on the simulated clock of Rota's sandbox."""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from payroll import app
from rota.testing import Sandbox


@pytest.fixture
def sandbox() -> Iterator[Sandbox]:
    with Sandbox(app, start=datetime(2030, 10, 1, tzinfo=UTC)) as found:
        found.client.apply(app)
        yield found


def days_of(sandbox: Sandbox, schedule: str, count: int) -> list[str]:
    return [f"{tick:%a %d %b}" for tick in sandbox.client.next_ticks(schedule, count)]


def test_salaries_are_paid_on_the_last_business_day(sandbox: Sandbox) -> None:
    assert days_of(sandbox, "salaries", 3) == ["Thu 31 Oct", "Fri 29 Nov", "Mon 23 Dec"]


def test_the_day_of_german_unity_delays_the_timesheets(sandbox: Sandbox) -> None:
    assert days_of(sandbox, "timesheets", 2) == ["Fri 04 Oct", "Tue 05 Nov"]


def test_each_month_is_paid_once_if_the_office_closes_on_payday(sandbox: Sandbox) -> None:
    sandbox.advance("45d")
    sandbox.client.set_calendar("office", base="DE-BE", closed=["2030-11-29", "2030-12-24/2030-12-31"])
    assert days_of(sandbox, "salaries", 1) == ["Thu 28 Nov"]
    sandbox.advance("50d")
    paid = [run.result for run in sandbox.runs if run.handler == "pay_salaries"]
    assert paid == ["salaries up to 2030-10-31", "salaries up to 2030-11-30", "salaries up to 2030-12-31"]
