"""A schedule that stops succeeding is overdue everywhere, until a run succeeds."""

from __future__ import annotations

import pytest
from rota import Client, every
from rota.sched.model.job import Call

from tests.integration.console.test_console import console_of
from tests.integration.monitoring.test_metrics_and_health import read


@pytest.mark.tier("long")
def test_a_schedule_that_fails_is_overdue_until_a_run_succeeds(fleet):
    def overdue():
        return [each["name"] for each in fleet.status()["overdue"]]

    def logged(text):
        return sum(path.read_text(errors="replace").count(text) for path in fleet.logs.glob("scheduler*.log"))

    with Client.open(fleet.store, "ann@web-1") as client:
        failing = Call("fail", {"times": 1}, "demo")
        client.submit(failing, every("1d"), name="nightly", expect="26h", retry={"attempts": 1})
        fleet.run_housekeeping()
        fleet.until("the first check", lambda: fleet.value("select count(*) from rota.expected"))
        client.trigger("nightly")
        fleet.until("the failure", lambda: client.get("nightly").dead)
        assert overdue() == []

        fleet.db.execute("update rota.expected set since = since - interval '26 hours'")
        fleet.run_housekeeping()
        fleet.until("the schedule to be overdue", overdue)
        client.pause("nightly", reason="it fails")
        assert [reason.code for reason in client.explain("nightly")][:2] == ["overdue", "paused"]
        why = " UTC, but one is expected every 26h"
        headline = "schedules are overdue   schedulers cover 100% of jobs"
        fleet.until("the new scheduler to report its connection", lambda: headline in fleet.rota("status"))
        assert "\noverdue nightly (paused): no run has succeeded since 20" in fleet.rota("status")
        assert "\n  Overdue. No run has succeeded since 20" in fleet.rota("show", "nightly")
        assert "\nPaused. ann@web-1 paused it at " in fleet.rota("explain", "nightly")
        assert fleet.doctor()[1]["overdue"]["text"] == "1 schedule is overdue: nightly"
        with console_of(fleet) as console:
            assert 'rota_schedule_overdue_seconds{schedule="nightly"} ' in read(f"{console.url}/metrics")[1]
            for screen in ("/", "/schedules", "/job?id=nightly"):
                status, page = read(f"{console.url}{screen}")
                assert (status, page.count(why)) == (200, 1), screen

        client.update("nightly", args={"times": 0})
        client.trigger("nightly")
        fleet.until("the success", lambda: client.get("nightly").history)
        fleet.run_housekeeping()
        fleet.until("the schedule to recover", lambda: not overdue())
        assert "overdue" not in fleet.rota("status")
        fleet.until("the log", lambda: logged("schedule nightly is no longer overdue"))
        assert logged("schedule nightly is overdue: no run has succeeded since") == 1
