"""The endpoints of orders, with the jobs that they cause."""

from unittest.mock import AsyncMock

import pytest
from fastapi.testclient import TestClient
from rota.testing import Sandbox
from tickets.orders import jobs


@pytest.fixture
def order(http: TestClient) -> str:
    """The path of a new order."""
    return f"/orders/{http.post('/orders', json={'seat': 7}).json()['id']}"


def test_a_reservation_is_confirmed_by_mail(http: TestClient, rota_sandbox: Sandbox, order: str) -> None:
    rota_sandbox.run_due()
    assert http.get(order).json() == {"state": "reserved", "messages": {"mail: seat 7 is reserved": "r1"}}


@pytest.mark.usefixtures("order")
def test_a_seat_that_is_taken_causes_no_job(http: TestClient, rota_sandbox: Sandbox) -> None:
    rota_sandbox.run_due()
    assert http.post("/orders", json={"seat": 7}).status_code == 409
    assert rota_sandbox.run_due() == []


def test_a_reservation_expires_later_if_it_is_extended(http: TestClient, rota_sandbox: Sandbox, order: str) -> None:
    rota_sandbox.advance("10m")
    assert http.post(f"{order}/extend").status_code == 204
    rota_sandbox.advance("10m")
    assert http.get(order).json()["state"] == "reserved"
    rota_sandbox.advance("10m")
    assert http.get(order).json()["state"] == "expired"


def test_a_payment_outlasts_an_outage_of_the_bank(
    http: TestClient, rota_sandbox: Sandbox, order: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "ask_bank", AsyncMock(side_effect=[ConnectionError, None]))
    http.post(f"{order}/pay", json={"card": "good"})
    handlers = [run.handler for run in rota_sandbox.advance("1d")]
    assert (handlers.count(jobs.charge.name), handlers.count(jobs.expire.name)) == (2, 0)
    assert http.get(order).json()["messages"]["SMS: here is your ticket"] == "r1"


def test_a_declined_card_frees_the_seat(http: TestClient, rota_sandbox: Sandbox, order: str) -> None:
    http.post(f"{order}/pay", json={"card": "declined"})
    rota_sandbox.run_due()
    assert http.get(order).json()["state"] == "declined"
    assert http.post("/orders", json={"seat": 7}).status_code == 201
