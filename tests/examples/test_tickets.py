"""The FastAPI app in docs/examples/tickets, from Rota's wheel."""

from __future__ import annotations

import socket

import httpx2
import pytest

from tests.schedule import repeat
from tests.typecheck import mypy
from tests.waiting import BOUND

pytestmark = [pytest.mark.xdist_group("examples"), pytest.mark.empty_vhost]
APP = "tickets.background:app"


@pytest.mark.tier("long")
def test_its_own_tests_pass(example):
    assert "5 passed" in example("tickets").run("python", "-m", "pytest", "-W", "error").stdout


def test_mypy_strict_passes(example):
    project = example("tickets")
    done = mypy("tickets", "tests", cwd=project.folder, python=project.programs / "python")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.tier("long")
@pytest.mark.parametrize("stack", ["dev-sqlite", repeat("dev-postgres"), "servers"])
def test_it_sells_tickets(example, request, stack):
    store = "sqlite:///tickets.db" if stack == "dev-sqlite" else request.getfixturevalue("empty_store_url")
    project = example("tickets", ROTA_STORE=store, ROTA_WEB="127.0.0.1:0")
    project.run("rota", "migrate")
    if stack == "servers":
        project.env["ROTA_BROKER"] = request.getfixturevalue("broker_url")
        project.start("rota", "scheduler")
        project.start("rota", "worker", APP)
    else:
        project.start("rota", "dev", APP)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, port = listener.fileno(), listener.getsockname()[1]
        project.start("python", "-m", "uvicorn", "tickets.web:api", "--fd", str(fd), pass_fds=(fd,))
    project.until(lambda: "startup complete" in project.log())
    once = httpx2.Limits(max_keepalive_connections=0)  # the server closes idle connections
    with httpx2.Client(base_url=f"http://127.0.0.1:{port}", timeout=BOUND, limits=once, trust_env=False) as http:
        sell(project, http)


def sell(project, http):
    def post(path, request_id, **body):
        return http.post(path, json=body, headers={"x-request-id": request_id})

    paid, declined = (f"/orders/{post('/orders', 'reserve', seat=seat).json()['id']}" for seat in (1, 2))
    assert post("/orders", "again", seat=1).status_code == 409
    assert post(f"{paid}/extend", "extend").status_code == 204
    for order, card in ((paid, "good"), (declined, "declined")):
        assert post(f"{order}/pay", "pay", card=card).status_code == 202
    project.until(lambda: all(len(http.get(order).json()["messages"]) == 2 for order in (paid, declined)))
    assert [http.get(order).json() for order in (paid, declined)] == [
        {"state": "paid", "messages": {"mail: seat 1 is reserved": "reserve", "SMS: here is your ticket": "pay"}},
        {
            "state": "declined",
            "messages": {"mail: seat 2 is reserved": "reserve", "mail: the payment has failed": "pay"},
        },
    ]
    assert "expire" not in project.run("rota", "jobs").stdout
