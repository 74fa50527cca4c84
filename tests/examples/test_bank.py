"""docs/examples/bank, a Django project, from the installed wheel."""

from __future__ import annotations

import json
import signal

import psycopg
import pytest

from tests.schedule import repeat

pytestmark = pytest.mark.xdist_group("examples")

CRASH = '''
"""The worker kills itself once, after it has credited the account: before the commit, or right after it."""
import os, signal
from django.db import transaction
from django.db.models.signals import post_save

def kill():
    if not os.path.exists("killed"):
        open("killed", "x").close()
        os.kill(os.getpid(), signal.SIGKILL)

def saved(instance, **_):
    if getattr(instance, "credited", False):
        transaction.on_commit(kill) if os.environ["CRASH"] == "after the commit" else kill()

post_save.connect(saved)
from bank.settings import *
'''
REQUESTS = """
import json
from django.test import Client
browser = Client(headers={"host": "localhost"})
"""


@pytest.fixture(params=["dev", "servers"])
def bank(request, example):
    if request.param == "dev":
        return example("bank", ROTA_WEB="127.0.0.1:0")
    database, broker = request.getfixturevalue("empty_store_url"), request.getfixturevalue("broker_url")
    return example("bank", DATABASE_URL=database, ROTA_BROKER=broker, ROTA_LEASE="60", ROTA_BEAT="1")


def shell(bank, code):
    return json.loads(bank.run("python", "manage.py", "shell", "-v0", "-c", REQUESTS + code).stdout)


@pytest.mark.tier("long")
def test_its_own_tests_pass(bank):
    assert "5 passed" in bank.run("python", "-m", "pytest", "-q", "-W", "error::RuntimeWarning").stdout
    assert "Ran 3 tests" in bank.run("python", "manage.py", "test", "--noinput").stderr
    bank.run("python", "manage.py", "check", "--fail-level", "WARNING")


@pytest.mark.parametrize(
    ("bank", "moment"),
    [
        ("servers", "before the commit"),
        ("dev", "after the commit"),
        repeat("servers", "after the commit"),
        repeat("dev", "before the commit"),
    ],
    indirect=["bank"],
)
def test_a_worker_that_is_killed_after_its_write_credits_the_account_once(bank, moment):
    database = bank.env.get("DATABASE_URL")
    worker = ("python", "manage.py", "rota", "worker" if database else "dev")
    (bank.folder / "crashing.py").write_text(CRASH)
    bank.run("python", "manage.py", "migrate")
    if database:
        bank.start("python", "manage.py", "rota", "scheduler")
    first = bank.start(*worker, DJANGO_SETTINGS_MODULE="crashing", CRASH=moment)
    shell(
        bank,
        'browser.post("/accounts/", {"email": "ada@example.com"})\n'
        'print(browser.post("/accounts/1/deposits/", {"cents": 700}).text)',
    )
    assert bank.until(first.poll, "the death of the worker") == -signal.SIGKILL
    if database:  # spares the wait for the end of its lease
        with psycopg.connect(database) as connection:
            connection.execute("update rota.member set beat_at = beat_at - interval '1 day' where kind = 'worker'")
    bank.start(*worker)
    bank.until(lambda: "We have credited 700 cents." in bank.log(), "the receipt")

    ordered = shell(bank, 'print(browser.post("/accounts/1/statements/").text)')
    show = f'print(browser.get("/statements/{ordered["id"]}/").text)'
    assert bank.until(lambda: shell(bank, show)["deposits"], "the statement") == [700]
    bank.until(lambda: not bank.run("python", "manage.py", "rota", "runs", "--json").stdout, "the end of all runs")
    assert shell(bank, "print(Account.objects.get().cents)") == 700
    history = bank.run("python", "manage.py", "rota", "runs", "--history", "--json").stdout
    assert [json.loads(line)["handler"] for line in history.splitlines()].count("statements-jobs-send_receipt") == 1
