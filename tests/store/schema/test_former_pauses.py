"""The migration moves each kind of pause that 0.7.0 has stored into the table `pause`."""

import json
from contextlib import closing
from datetime import datetime

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.store import open_store
from rota.sched.store.postgres import migrate

JOB, BROKEN, HELD, RUNNING = (f"0199c1d2-7b31-7c0e-8000-00000000000{n}" for n in range(4))
AT, LATER, NEVER = "2026-01-01T00:00:00.000000Z", "2100-01-01T00:00:00.000000Z", "9999-12-31T00:00:00.000000Z"
KEY = "key:" + "0" * 32
LIMITS = {
    "bank": {"until": NEVER, "since": AT, "by": "eve", "why": None},
    KEY: {"until": LATER, "since": AT, "by": "worker", "why": "its breaker is open", "opened": 1},
    "queue:mail": {"until": NEVER, "since": LATER, "by": "dan", "why": "down"},
    "open": {"last": "01"},
}
MOVED = {
    ("job", JOB, "ann", AT, "audit", None),
    ("job", BROKEN, None, None, "never fires", None),
    ("run", f"{HELD}@{AT}", "bob", AT, None, None),
    ("run", f"{RUNNING}@{AT}", "cy", AT, "wait", None),
    ("limit", "queue:mail", "dan", AT, "down", None),
    ("limit", "queue:old", "dan", AT, None, None),
    ("limit", "bank", "eve", AT, None, None),
    ("limit", KEY, "worker", AT, "its breaker is open", LATER),
}
RESTS = {"bank": {}, KEY: {"opened": 1}, "queue:mail": {}, "queue:old": {}, "open": {"last": "01"}}
GATES = '["mail", ["bank", ""]]'


def pause(by, reason=None):
    return {"paused_by": by, "paused_at": by and AT, "paused_reason": reason}


def insert(connection, table, **row):
    connection.execute(sa.text(f"insert into {table} ({', '.join(row)}) values (:{', :'.join(row)})"), row)


def add_rows(connection, prefix, *, job, run, held, queue):
    """Stores the rows that both stores have. The keywords give the columns of only one."""
    call = {"queue": "mail", "handler": "send", "args": "{}", "scheduled_for": AT}
    job |= {**call, "next_run_at": AT, "created_at": AT, "paused": True}
    insert(connection, f"{prefix}job", id=JOB, **job, **pause("ann", "audit"))
    insert(connection, f"{prefix}job", id=BROKEN, **job, **pause(None, "never fires"))
    run |= {**call, "due_at": AT, "claimed_at": AT, "dispatch": 0}
    held |= {"state": "held", "limits": GATES.replace('"mail"', '""'), **pause("bob")}
    insert(connection, f"{prefix}run", job_id=HELD, **run, **held)
    insert(connection, f"{prefix}run", job_id=RUNNING, **run, state="running", owner=1, fence=1)
    for name, reason in (("mail", "down"), ("old", None)):
        insert(connection, f"{prefix}queue", **{queue: name}, cap=1, paused=True, **pause("dan", reason))


def test_postgres_moves_its_pauses(empty_store_url):
    with closing(open_store(empty_store_url)) as store:
        engine = store.engine("migrate", 1)
        with engine.begin() as connection:
            connection.exec_driver_sql(
                "".join(migrate.migrations("", "0904")), execution_options={"no_parameters": True}
            )
            add_rows(connection, "rota.", job={"part": 0}, run={"part": 0}, held={"ready_at": NEVER}, queue="name")
            for job, by, reason in ((HELD, "bob", None), (RUNNING, "cy", "wait")):
                insert(connection, "rota.paused_run", job_id=job, scheduled_for=AT, **pause(by, reason))
            for name, state in LIMITS.items():
                insert(connection, "rota.limits", name=name, state=json.dumps(state))
        store.migrate()
        with engine.begin() as connection:
            rows = connection.exec_driver_sql("select * from rota.pause")
            assert {
                tuple(rfc3339(each) if isinstance(each, datetime) else each for each in row) for row in rows
            } == MOVED
            assert dict(connection.exec_driver_sql("select name, gauge_state from rota.limits").all()) == RESTS
            held = connection.exec_driver_sql("select waits_for, limit_group from rota.run where state = 'held'")
            assert held.all() == [("pause", GATES)]
        engine.dispose()
