"""Arguments that are not plain JSON, from each way to submit a job to the handler."""

from __future__ import annotations

import json
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from rota import Client, RunFailed, UsageError, every
from rota.sched.model.job import Call
from rota.testing import Sandbox

from tests.conftest import BOUND
from tests.integration.conftest import fleet_on
from tests.typecheck import mypy

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE))  # for typed_app, here and in the nodes

import typed_app  # noqa: E402 - needs the path above
from typed_app import HANDLERS, ID, VALUES, remind  # noqa: E402

ARRIVED = {name: type(value).__name__ for name, value in VALUES.items()}
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env |= {"ROTA_APP": "typed_app:app", "PYTHONPATH": str(HERE), "ROTA_UNKNOWN_AFTER": "2"}
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        yield fleet


def result(fleet, job):
    """The result of a job that runs once."""
    with Client.open(fleet.store) as client:
        fleet.until("the end of a run", lambda: client.get(job).state == "succeeded")
        return client.get(job).history[0]["result"]


@pytest.mark.tier("long")
def test_each_type_arrives_in_sync_async_and_isolated_handlers(fleet):
    with Client.open(fleet.store) as client:
        jobs = [client.submit(handler.call(**VALUES)).id for handler in HANDLERS]
    for job in jobs:
        assert result(fleet, job) == ARRIVED


@pytest.mark.tier("long")
def test_a_result_that_follows_a_block_arrives_with_its_type(fleet):
    with Client.open(fleet.store) as client:
        jobs = client.submit_many(handler.call() for handler in typed_app.ORDERS)
        assert [client.wait(job, BOUND) for job in jobs] == [VALUES["order"]] * 3


def test_arguments_from_sql_have_the_annotated_type_or_the_run_is_dead(fleet):
    submit = "select rota.submit('repeat', %s)::text"
    with Client.open(fleet.store) as client:
        assert client.wait(fleet.value(submit, '{"times": 1.0, "price": 3}'), BOUND) == "3.0"
        with pytest.raises(RunFailed, match=r"argument repeat\.times is '1': give a whole number"):
            client.wait(fleet.value(submit, '{"times": "1"}'), BOUND)


def test_the_command_line_fails_if_the_result_cannot_be_stored(fleet):
    said = fleet.rota("submit", "repeat", "--args", '{"times": 400000}', "--wait", "60s", code=1)
    assert "the result cannot be stored, because it has 1200002 bytes" in said


def test_the_command_line_checks_and_submits_text(fleet):
    args = {"customer": str(ID), "at": "2026-01-01T13:00:00+01:00"}
    job = fleet.rota("submit", "remind", "--args", json.dumps(args)).strip()
    assert result(fleet, job) == f"{ID.hex} {NOON.timestamp():.0f}"
    for wrong, why in (
        ({"at": "2026-01-01T13:00:00"}, "argument remind.at is '2026-01-01T13:00:00': give a time with its offset"),
        ({"customer": "7"}, "argument remind.customer is '7': give a UUID"),
    ):
        assert why in fleet.rota("submit", "remind", "--args", json.dumps(args | wrong), code=2)
    line = {"product": str(ID), "price": True}
    order = {"order": {"placed": "2026-01-01T00:00:00Z", "lines": [line]}}
    args = HANDLERS[0].call(**VALUES).args | order
    why = "argument sync.order.lines[0].price is True: give a number as text"
    assert why in fleet.rota("submit", "sync", "--args", json.dumps(args), code=2)
    job = fleet.rota(
        "submit", "sync", "--in", "1h", "--args", json.dumps(args).replace('"price": true', '"price": 19.90')
    )
    assert '"19.90"' in fleet.rota("show", job.strip(), "--json")
    fleet.rota(
        "update", job.strip(), "--args", json.dumps(args).replace('"price": true', '"price": 0.10000000000000000001')
    )
    assert '"0.10000000000000000001"' in fleet.rota("show", job.strip(), "--json")


def test_arguments_that_no_longer_fit_are_dead_after_a_while_and_can_be_replaced(fleet):
    with Client.open(fleet.store) as client:
        old = client.submit(Call("remind", {"customer": 7, "at": "2026-01-01T12:00:00Z"}, "typed")).id
        fleet.until("the end of a run", lambda: client.get(old).state == "dead")
        (dead,) = client.get(old).dead
        assert dead["attempt"] == 1
        assert "argument remind.customer is 7: give a UUID" in dead["reason"]
        assert dead["reason"].endswith("no worker has accepted it for 2s")
        with pytest.raises(UsageError, match=r"remind\.at is '2026-01-01T12:00:00': give a time with its offset"):
            client.redrive(old, args={"customer": ID, "at": NOON.replace(tzinfo=None)})
        assert len(client.redrive(old, args={"customer": ID, "at": NOON}).runs) == 1
        assert result(fleet, old) == f"{ID.hex} {NOON.timestamp():.0f}"


def test_an_update_checks_and_converts_arguments(fleet):
    with Client.open(fleet.store) as client:
        client.submit(remind.call(ID, NOON), every("1d"), name="daily")
        with pytest.raises(UsageError, match=r"remind\.customer is 'x': give a UUID"):
            client.update("daily", args={"customer": "x", "at": NOON})
        client.update("daily", args={"customer": ID, "at": NOON + timedelta(seconds=5)})
        assert client.get("daily").job["args"] == remind.call(ID, NOON + timedelta(seconds=5)).args


def test_a_sandbox_converts_arguments_too():
    with Sandbox(typed_app.app) as sandbox:
        sandbox.client.submit_many([handler.call(**VALUES) for handler in HANDLERS])
        assert [run.result for run in sandbox.run_due()] == [ARRIVED] * 3


CALLS = """
from datetime import UTC, datetime
from uuid import UUID

from rota import App, Context

app = App("billing")


@app.handler(queue="mail")
def remind(ctx: Context, customer: UUID, at: datetime | None = None) -> None: ...


remind.call(UUID(int=1), at=datetime.now(UTC))
remind.call("7")
remind.call(UUID(int=1), at="soon")
remind.call()
"""


def test_type_checkers_find_wrong_arguments_of_a_call(tmp_path):
    pytest.importorskip("mypy")
    (tmp_path / "calls.py").write_text(CALLS)
    done = mypy("calls.py", cwd=tmp_path)
    first = CALLS.splitlines().index('remind.call("7")') + 1
    found = [line.partition(" error: ") for line in done.stdout.splitlines()]
    assert [place for place, _, _ in found] == [f"calls.py:{first + n}:" for n in range(3)], done.stdout + done.stderr
    assert 'incompatible type "str"; expected "UUID"' in found[0][2]
    assert 'Missing positional argument "customer"' in found[2][2]
