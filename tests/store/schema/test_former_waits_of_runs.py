"""The migrations that give runs and steps their `waits_for`, on the rows of 0.7.0."""

from contextlib import closing
from datetime import datetime

import psycopg
import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.store import open_store
from rota.sched.store.postgres import migrate

from tests.store.former_names import RESTORE_FORMER_NAMES

CLAIM, BEGIN, WAKE = (f"2026-01-01T0{hour}:00:00.000000Z" for hour in (1, 2, 3))
FOREVER, BEHIND, HELD = (f"9999-12-{day}T00:00:00.000000Z" for day in ("01", "29", "31"))
OLD = "state, dispatch, due_at, claimed_at, retry_at, ready_at"
NEW = f"{OLD}, waits_for, promoted_at"


def runs(held):
    """The columns OLD of each kind of run, and its columns NEW after the migration."""
    return [
        (("waiting", 7, CLAIM, CLAIM, None, None), ("waiting", 7, CLAIM, CLAIM, None, None, None, None)),
        (("waiting", 0, CLAIM, CLAIM, None, WAKE), ("waiting", None, CLAIM, CLAIM, None, WAKE, None, None)),
        (("waiting", 0, CLAIM, CLAIM, None, BEHIND), ("waiting", None, CLAIM, CLAIM, None, None, "turn", None)),
        (("held", 0, CLAIM, CLAIM, None, held), ("held", None, CLAIM, CLAIM, None, None, "limit", None)),
        (("held", -1, CLAIM, CLAIM, None, held), ("held", None, CLAIM, CLAIM, None, None, "limit", CLAIM)),
        (("retrying", 0, CLAIM, CLAIM, WAKE, WAKE), ("retrying", None, CLAIM, CLAIM, WAKE, WAKE, None, None)),
        (("retrying", 0, *[WAKE] * 4), ("sleeping", None, WAKE, BEGIN, WAKE, WAKE, "time", None)),
        (("retrying", 0, *[FOREVER] * 4), ("sleeping", None, BEGIN, BEGIN, None, None, "signal", None)),
    ]


STEPS = [(None, (None, None)), (WAKE, (WAKE, None)), (FOREVER, (None, "signal"))]


def job(n):
    return f"00000000-0000-0000-0000-{n:012}"


def inserts(prefix, held, more):
    """The statements that store the old rows. `more` has the other required columns of a run in this store."""
    for n, (old, _) in enumerate(runs(held)):
        own = {"job_id": job(n), "scheduled_for": CLAIM, "begun_at": BEGIN, "queue": "q", "handler": "h", "args": "{}"}
        yield f"{prefix}run", own | more | dict(zip(OLD.split(", "), old, strict=True))
    for n, (until, _) in enumerate(STEPS):
        times = dict.fromkeys(("scheduled_for", "begun_at", "checked_at"), CLAIM)
        yield f"{prefix}step", {"job_id": job(n), "step_name": "s", "number": 1, "until": until, **times}


def check(query, prefix):
    def read(columns, table):
        rows = query(f"select {columns} from {prefix}{table} order by job_id")
        return [tuple(rfc3339(each) if isinstance(each, datetime) else each for each in row) for row in rows]

    assert read(NEW, "run") == [new for _, new in runs(None)]
    assert read("until, waits_for", "step") == [new for _, new in STEPS]


def check_sql_store(store):
    """Repeats the migration on old rows, as after a failure halfway."""
    more = dict.fromkeys(("audits", "attempt", "losses"), 0) | dict.fromkeys(("catchup", "cancel_requested"), False)
    with store._engine.begin() as connection:
        for table, row in inserts("rota_", None, more):
            connection.execute(sa.table(table, *map(sa.column, row)).insert(), row)
        connection.exec_driver_sql("update rota_migration set version_num = '0026'")
        for statement in RESTORE_FORMER_NAMES:
            connection.exec_driver_sql(statement)
    store.migrate()
    with store._engine.begin() as connection:
        check(connection.exec_driver_sql, "rota_")


def test_old_runs_and_steps_say_what_they_wait_for(empty_store_url):
    with psycopg.connect(empty_store_url, autocommit=True) as connection:
        connection.execute("".join(migrate.migrations("", "0904")))
        for table, row in inserts("rota.", HELD, {"part": 0}):
            values = ", ".join(["%s"] * len(row))
            connection.execute(f"insert into {table} ({', '.join(row)}) values ({values})", [*row.values()])
        with closing(open_store(empty_store_url)) as store:
            store.migrate()
        check(connection.execute, "rota.")
