"""Postgres stores plain jobs with a shorter statement if they are alike. The rows and the promises are those of any submit."""

from __future__ import annotations

from contextlib import closing
from datetime import UTC, datetime

import psycopg
import pytest
from rota import Client, Submission, after, at
from rota.sched.base.errors import UsageError
from rota.sched.model.job import Call
from rota.sched.model.request import new_job
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.timing.schedule import Once

from tests.store.stores import drive

ARGS = [{}, {"text": 'a "b" \\ {c}, NULL\r\n\x1e Łódź', "large": 1e22}, {"\x1e": ["\x1e", None], "share": "100%s"}]
CALL = Call("send", {}, "mail")
ROW = """
select queue, handler, tenant, submitter, args::text, policy, part = get_byte(uuid_send(id), 15) %% 64,
  case when scheduled_for < '2001-01-01' then scheduled_for end,
  round(extract(epoch from next_run_at - created_at) / 86400)
from rota.job where id = %s
"""


@pytest.fixture
def client(store_url):
    with Client.open(store_url) as client:
        client.submit(CALL)  # creates the queue
        yield client


@pytest.fixture
def db(store_url):
    with closing(psycopg.connect(store_url, autocommit=True)) as connection:
        yield connection


def rows(db, refs):
    return [db.execute(ROW, [ref.id]).fetchone() for ref in refs]


@pytest.mark.parametrize(
    "options",
    [{}, {"when": after("2d"), "tenant": "acme"}, {"when": at(datetime(2000, 1, 1, tzinfo=UTC)), "timeout": 5}],
)
def test_the_rows_are_the_same_alone_among_alike_jobs_and_among_others(client, db, options):
    jobs = [Submission(Call("send", args, "mail"), **options) for args in ARGS]
    mixed = rows(db, client.submit_many([*jobs, Submission(CALL, key="other")]))[:-1]
    assert len(set(map(str, mixed))) == len(ARGS)
    assert rows(db, client.submit_many(jobs)) == mixed
    assert rows(db, [client.submit_many([job])[0] for job in jobs]) == mixed


@pytest.mark.parametrize(
    "other",
    [
        Submission(Call("print", {}, "mail")),
        Submission(CALL, queue="slow"),
        Submission(CALL, tenant="acme"),
        Submission(CALL, timeout=5),
        Submission(CALL, after("2d")),
    ],
)
def test_a_job_that_differs_from_its_neighbours_keeps_its_own_values(client, db, other):
    usual, own = rows(db, [client.submit(CALL), *client.submit_many([other])])
    assert usual != own
    assert rows(db, client.submit_many([CALL, other, CALL])) == [usual, own, usual]


@pytest.mark.parametrize("repeated", [False, True])
def test_a_batch_of_which_a_part_is_stored_already_names_the_duplicates(client, db, repeated):
    jobs = [new_job(CALL, Once()) for _ in range(3)]
    client.run(client.store.submit(jobs[1:2]))
    refs = client.run(client.store.submit(jobs, repeated=repeated))
    assert [(ref.id, ref.duplicate) for ref in refs] == [(job.id, job is jobs[1]) for job in jobs]
    assert None not in rows(db, refs)


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("own_transaction", [False, True])
def test_a_submit_is_one_statement_with_a_plan_that_postgres_keeps(client, db, size, own_transaction):
    for _ in range(15):
        jobs = [new_job(CALL, Once()) for _ in range(size)]
        drive(db, client.store.submit(jobs, own_transaction=own_transaction).queries())
    assert db.execute("select generic_plans > 0 from pg_prepared_statements").fetchall() == [(True,)]


@pytest.mark.parametrize("size", [1, 3])
def test_a_submit_that_commits_late_tells_the_schedulers_from_where_to_read(client, db, store_url, size):
    db.execute(f"listen {WAKE_CHANNEL}")
    with psycopg.connect(store_url) as connection:
        refs = client.submit_many([CALL] * size, connection=connection)
        first = (
            "select floor(extract(epoch from min(next_run_at)))::bigint::text from rota.job where id = any(%s::uuid[])"
        )
        (due,) = connection.execute(first, [[ref.id for ref in refs]]).fetchone()
        connection.execute("select pg_sleep(1)")
    assert [note.payload for note in db.notifies(timeout=60, stop_after=1)] == [due]


def test_a_failed_submit_leaves_the_transaction_usable_and_no_savepoint(client, db):
    with db.transaction():
        kept = client.submit(CALL, connection=db)
        with pytest.raises(UsageError, match="rejected a value"):
            client.store.run_on(db, client.store.submit([new_job(CALL, Once())._replace(args="{")]))
        with pytest.raises(psycopg.errors.InvalidSavepointSpecification), db.transaction():
            db.execute("release savepoint rota_step")
    assert None not in rows(db, [kept])


def test_a_connection_that_was_lost_in_the_transaction_raises_the_error_of_the_driver(client, db, store_url):
    with closing(psycopg.connect(store_url)) as connection:
        connection.execute("select 1")
        db.execute("select pg_terminate_backend(%s, 60000)", [connection.info.backend_pid])
        with pytest.raises(psycopg.OperationalError):
            client.submit(CALL, connection=connection)
