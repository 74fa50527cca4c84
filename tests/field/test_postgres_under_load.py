"""Postgres under load: dead rows, and the sessions that keep them."""

from __future__ import annotations

import psycopg
from rota.cli.commands.doctor import examine
from rota.sched.node.settings import Settings
from rota.sched.store.postgres.reading.doctor import _dead_rows


def test_pgp_01_doctor_reports_dead_rows_and_the_session_that_keeps_them(cluster, store_url, monkeypatch):
    """Without the first select of HOLDERS (sched/store/postgres/reading/doctor.py), the session is not named. Without `old or` in
    `_bloat` (in the same file), the check passes, because a vacuum has just run, although it could not remove the rows.
    """
    monkeypatch.setattr("rota.sched.store.postgres.reading.doctor.OLD_SECONDS", 0.0)
    with psycopg.connect(store_url, application_name="pg_dump") as dump:
        dump.execute("begin isolation level repeatable read; select 1")
        for _ in range(200):
            cluster.sql("update rota.duty set ran_at = ran_at")
        cluster.sql("select pg_stat_force_next_flush()")
        cluster.sql("vacuum rota.duty")
        checks = {check.name: check for check in examine(Settings(store=store_url))}
        assert checks["snapshot"].text.startswith(f"session {dump.info.backend_pid} (pg_dump, user ")
        assert checks["snapshot"].figures["since"]
        assert checks["bloat"].state == "warning"
        assert "duty has " in checks["bloat"].text
        assert "see `snapshot`" in checks["bloat"].remedy
    figures = {each["name"]: each for each in checks["bloat"].figures}
    assert set(figures) == {"job", "run", "dead", "key", "member", "duty", "event", "broker_message", "broker_consumer"}
    assert figures["duty"]["limit"] == 50
    assert "last vacuumed" in _dead_rows(figures["duty"])
    cluster.sql("select pg_stat_reset_single_table_counters('rota.dead'::regclass)")
    (bloat,) = (check for check in examine(Settings(store=store_url)) if check.name == "bloat")
    (fresh,) = (table for table in bloat.figures if table["name"] == "dead")
    assert _dead_rows(fresh).endswith("no vacuum on record")
