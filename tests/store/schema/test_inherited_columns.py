"""The columns that a job hands on are listed once, in `INHERITED`. Every table and every type of row has to agree with that list."""

import json
from dataclasses import replace

import psycopg
import pytest
from rota.sched.base.ids import new_job_id
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Trigger, Update
from rota.sched.model.job import INHERITED, INHERITED_BY_HISTORY, SUBMITTED, NewJob
from rota.sched.model.retry_and_policy import Policy
from rota.sched.model.run import Run
from rota.sched.store.postgres import ends
from rota.sched.store.postgres.store import PostgresStore
from rota.sched.store.sql import tables
from rota.sched.store.views import COLUMNS, JobRow, RunRow
from rota.sched.timing.schedule import after, every

from tests.store.stores import on_every_store

REMEDY = "add the column to INHERITED in sched/model/job.py, and to every table: docs/contributing/changes.md"
NOT_COPIED = {"scheduled_for", "part", "missed", "waits_for", "urgency"}
"""Jobs and runs both have these columns, but each run has values of its own."""
TIED = Policy(timeout=7.0, app="shop", dead="a run", meta={"needs": "nothing"})


def test_the_tables_of_postgres_have_the_listed_columns(store_url):
    query = (
        "select column_name, data_type from information_schema.columns where table_schema = 'rota' and table_name = %s"
    )
    with psycopg.connect(store_url) as db:
        job, run, dead, history = (dict(db.execute(query, [name])) for name in ("job", "run", "dead", "history"))
    for table, listed in ((run, INHERITED), (dead, INHERITED), (history, INHERITED_BY_HISTORY)):
        assert (job.keys() & table.keys()) - NOT_COPIED == {*listed, "json_order"}, REMEDY
        assert {(name, kind[name]) for name in listed for kind in (job, table)} <= INHERITED.items()
    assert dead.keys() == {*ends.DEAD_COLUMNS, "died_at", "reason"}
    assert history.keys() == {
        *ends.HISTORY_COLUMNS,
        "ended_at",
        "outcome",
        "reason",
        "result",
        "result_order",
    }


def test_the_tables_of_the_sql_store_have_the_listed_columns():
    assert {*tables.job.c.keys()} & {*tables.run.c.keys()} - NOT_COPIED == INHERITED.keys(), REMEDY


def test_both_stores_have_the_same_columns_for_a_job(store_url):
    with psycopg.connect(store_url) as db:
        postgres = {column.name for column in db.execute("select * from rota.job").description}
    assert postgres ^ {*tables.job.c.keys()} == {
        "part",
        "is_schedule",
        "json_order",
        "name_scope",
        "calendar",
        "urgency",
    }, REMEDY


def test_the_types_of_rows_have_the_listed_columns():
    assert {*NewJob._fields} & {*Run._fields} == SUBMITTED.keys(), REMEDY
    assert INHERITED.keys() <= {*Run._fields}, REMEDY
    for kind, row, listed in (
        ("job", JobRow, SUBMITTED),
        ("run", RunRow, SUBMITTED),
        ("dead", RunRow, INHERITED_BY_HISTORY),
        ("history", RunRow, INHERITED_BY_HISTORY),
    ):
        assert {*listed} <= {*COLUMNS[kind].split()} <= row.__annotations__.keys(), "add it to sched/store/views.py"


def submitted(cluster, **fields):
    """Submits a job with its own value in each text column. Returns its id and the values that the list of jobs shows.

    A schedule cannot have an order key, so test_order.py follows that column.
    """
    texts = {name: f"my-{name}" for name, kind in SUBMITTED.items() if kind == "text" and name != "order_key"}
    job = cluster.job(**texts | {"submitter": None, "policy": TIED} | fields)
    cluster.submit(job)
    row = cluster.future(job.id)
    assert {name: row[name] for name in texts} == {name: getattr(job, name) for name in texts}
    return job.id, {name: row[name] for name in SUBMITTED}


def has(row, values):
    return all(row[name] == values[name] for name in SUBMITTED if name in row or name in INHERITED_BY_HISTORY)


@on_every_store
@pytest.mark.parametrize("origin", ["job", "tick", "trigger"])
def test_a_run_keeps_the_columns_of_its_job_through_death_and_redrive(user_store, origin):
    cluster = user_store.cluster
    job_id, values = submitted(cluster, **{} if origin == "job" else {"when": every("1h", max_runs=1)})
    if origin == "tick":
        cluster.testbed.pass_time(3601)
    elif origin == "trigger":
        cluster.change(job_id, Trigger("ann"))
    scheduler, worker = cluster.join(), cluster.join("worker")
    for end, kind in (("dead", "dead"), ("succeeded", "history")):
        (dispatch,) = cluster.claim(scheduler)
        assert has(*cluster.find("run"), values)
        (begun,) = cluster.begin(worker, dispatch)
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, end)]))
        assert has(*cluster.find(kind), values)
        cluster.run(cluster.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann")))


@on_every_store
def test_each_tie_of_a_job_has_its_own_column_and_shows_in_its_policy(user_store):
    cluster, before = user_store.cluster, new_job_id()
    tied = replace(TIED, after=before, needs="end")
    cluster.submit(job := cluster.job(policy=tied))
    cluster.change(job.id, Update("ann", parts={"timeout": 8}))
    assert cluster.future(job.id)["policy"] == replace(tied, timeout=8).to_json()
    with cluster.store.engine("test", 1).connect() as connection:
        table = "rota.job" if isinstance(cluster.store, PostgresStore) else "rota_job"
        *ties, rest = connection.exec_driver_sql(
            f"select app, needs, predecessor, reported_death, policy from {table}"
        ).one()
        connection.invalidate()
    assert [*map(str, ties)] == ["shop", "end", before, "a run"]
    assert (json.loads(rest) if isinstance(rest, str) else rest) == {"timeout": 8, "meta": {"needs": "nothing"}}


@on_every_store
def test_a_tick_that_never_runs_keeps_the_columns_of_its_job(user_store):
    cluster = user_store.cluster
    cancelled, values = submitted(cluster, when=after("1d"))
    cluster.cancel(cancelled)
    submitted(cluster, when=every("1h", misfire="skip"))
    cluster.testbed.pass_time(3 * 3600)
    cluster.claim(cluster.join())
    rows = cluster.find("history")
    assert {row["outcome"] for row in rows} == {"cancelled", "skipped"}
    assert all(has(row, values) for row in rows)
