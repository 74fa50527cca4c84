"""Retention does not hold up the other work of a scheduler."""

from __future__ import annotations

import psycopg

OLD = "rota.history_20200101"
NOT_DROPPED = "day 20200101 should be dropped, but is still there"


def test_jobs_run_while_a_long_report_keeps_a_day_from_being_dropped(fleet):
    with psycopg.connect(fleet.store, application_name="a long report") as reader:
        fleet.db.execute(f"create table {OLD} partition of rota.history for values from ('20200101') to ('20200102')")
        reader.execute("select count(*) from rota.history")
        first = fleet.run_housekeeping()
        fleet.until("a failed attempt to drop the day", lambda: NOT_DROPPED in fleet.log_of(first))
        fleet.rota("submit", "noop")
        fleet.until("the run to end", lambda: fleet.value("select count(*) from rota.history") == 1)
        fleet.run_housekeeping()
        fleet.until("the reason", lambda: fleet.status()["history"]["late"])
        (late,) = fleet.status()["history"]["late"]
        fleet.until(
            "the name of the session", lambda: "a long report" in str(fleet.status()["history"]["late"][0]["why"])
        )
        assert late["since"] == "2020-01-16T00:00:00.000000Z"
        assert "a long report" in fleet.doctor()[1]["history late"]["text"]
    fleet.run_housekeeping()
    fleet.until("the day to be dropped", lambda: fleet.value(f"select to_regclass('{OLD}')") is None)
    assert "history_late" not in fleet.status()["degraded"]
