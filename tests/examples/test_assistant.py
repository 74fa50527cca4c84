"""The agent in docs/examples/assistant, from Rota's wheel, in a real browser."""

from __future__ import annotations

import socket

import psycopg
import pytest
from selenium.webdriver.common.by import By

from tests.browser import open_browser

pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it
pytestmark = pytest.mark.xdist_group("examples")
KEY = "a-key-that-only-this-test-uses-0123456789"
ANSWER = "Order 7 is refunded. Is there anything else that I can do for you?"
STUCK = {"SECONDS_PER_WORD": "3600"}
"""With these variables, a worker's model writes only the first word of its answer."""


@pytest.mark.tier("long")
def test_its_own_tests_pass(example):
    assert "2 passed" in example("assistant").run("python", "-m", "pytest", "-W", "error").stdout


@pytest.fixture
def project(example, empty_store_url):
    settings = {"ROTA_BROKER": "store", "ROTA_SECRET_KEYS": KEY, "SECONDS_PER_WORD": "0"}
    project = example("assistant", ROTA_STORE=empty_store_url, **settings)
    project.run("rota", "migrate")
    project.run("python", "tables.py")
    project.start("rota", "scheduler")
    return project


@pytest.fixture
def browser(project):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, port = listener.fileno(), listener.getsockname()[1]
        project.start("python", "-m", "uvicorn", "web:api", "--fd", str(fd), pass_fds=(fd,))
    with open_browser() as browser:
        project.until(lambda: "startup complete" in project.log())
        browser.open(f"http://127.0.0.1:{port}/")
        yield browser


def rows(project, query):
    with psycopg.connect(project.env["ROTA_STORE"]) as connection:
        return [value for (value,) in connection.execute(query)]


def shown(browser):
    return browser.driver.find_element(By.ID, "answer").text.strip()


def ask_and_approve(browser):
    """Goes on until the page has the first word of the answer."""
    browser.press("Ask")
    browser.sees('Refund [{"order_id":7}]?')
    browser.press("Approve")
    browser.until("the first word", lambda: shown(browser) == "Order")


@pytest.mark.tier("long")
def test_the_page_shows_the_answer_once_although_its_worker_is_killed_and_a_stop_cleans_up(project, browser):
    worker = project.start("rota", "worker", "assistant:app", ROTA_LEASE="5", ROTA_BEAT="1", **STUCK)
    ask_and_approve(browser)
    browser.press("Stop")
    browser.sees("cancelled")
    mail = project.until(lambda: rows(project, "select text from mail"))
    assert mail == ["We have made the refund for: Please refund order 7"]

    ask_and_approve(browser)
    finished = "select step_name, ended_at from rota.step where call_of is null and result is not null"
    before = rows(project, f"select row(s.*)::text from ({finished}) s")
    project.kill(worker)
    project.start("rota", "worker", "assistant:app")
    browser.sees("succeeded")
    assert shown(browser) == ANSWER
    assert rows(project, "select order_id from refund") == [7, 7]  # one for each question
    new = {*rows(project, f"select row(s.*)::text from ({finished}) s")} - {*before}
    assert [each.partition(",")[0] for each in new] == ["(helper/1/model/2"]

    browser.driver.refresh()
    browser.sees("succeeded")
    assert shown(browser) == ANSWER
    assert browser.complaints() == []
    assert "sk-example" not in project.log()
