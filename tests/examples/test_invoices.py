"""The Celery project in docs/examples/invoices, from Rota's wheel."""

import pytest

pytestmark = pytest.mark.xdist_group("examples")


@pytest.mark.tier("long")
def test_its_own_tests_pass(example):
    assert "2 passed" in example("invoices").run("python", "-m", "pytest").stdout


@pytest.mark.tier("long")
def test_it_bills_customers_on_rota_dev(example):
    project = example("invoices", ROTA_STORE="sqlite:///rota.db", ROTA_WEB="127.0.0.1:0")
    project.env["RESULT_BACKEND"] = "db+sqlite:///results.db?timeout=120"
    outbox = project.folder / "outbox"
    outbox.mkdir()
    project.run("rota", "migrate")
    project.run("rota", "apply", "invoices.celery:app", "--yes")
    project.start("rota", "dev", "invoices.celery:app")
    assert project.run("python", "-m", "invoices", "acme", "globex").stdout == "4600\n"
    assert (outbox / "globex.txt").read_text() == "Please pay 34.00 euros."
    assert "monthly" in project.run("rota", "jobs").stdout
