"""The payroll in docs/examples/payroll, from Rota's wheel."""

import pytest

pytestmark = pytest.mark.xdist_group("examples")


@pytest.mark.tier("long")
def test_its_own_tests_pass(example):
    assert "3 passed" in example("payroll").run("python", "-m", "pytest").stdout


def test_the_preview_names_the_break_that_the_app_has_stored(example):
    project = example("payroll", ROTA_STORE="sqlite:///rota.db")
    project.run("rota", "migrate")
    project.run("rota", "apply", "payroll:app", "--yes")
    options = ["--tz=Europe/Berlin", "--calendar=office", "--roll=previous", "--after=2030-12-01", "--count=1"]
    shown = project.run("rota", "preview", "0 17 L * *", *options).stdout
    assert "Mon 2030-12-23 17:00" in shown
    assert "Winter break" in shown
