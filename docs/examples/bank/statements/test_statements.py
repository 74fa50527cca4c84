"""Tests for pytest-django."""

import pytest
from accounts.models import Account, Deposit


def test_a_statement_lists_the_credited_deposits(client, sandbox):
    account = Account.objects.create(email="ada@example.com")
    Deposit.objects.create(account=account, cents=700, credited=True)
    Deposit.objects.create(account=account, cents=50)
    address = f"/statements/{client.post(f'/accounts/{account.id}/statements/').json()['id']}/"
    assert client.get(address).json() == {"status": "READY", "deposits": None}
    sandbox.run_due()
    assert client.get(address).json() == {"status": "SUCCESSFUL", "deposits": [700]}


@pytest.mark.django_db
def test_a_statement_waits_without_a_worker(client):
    ordered = client.post("/accounts/1/statements/").json()
    assert client.get(f"/statements/{ordered['id']}/").json()["status"] == "READY"
    assert client.get(f"/statements/{ordered['id'][:18]}/").status_code == 404
