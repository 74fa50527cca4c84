"""The rows, locks and rights of mailboxes, and the notes of starts. The conformance suite has the rules of mailboxes."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import sqlalchemy as sa
from rota import Unreachable
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.store import open_store
from rota.sched.store.postgres.hosted import mailboxes as in_postgres

from tests import roles
from tests.store.stores import POSTGRES, on, on_every_store, on_servers

EVENTS = [("events", "task.#"), ("events", "worker.#")]
TICK = "2030-01-01T00:00:00.000000Z"


class Calls:
    """Runs the calls of a store on a connection."""

    def __init__(self, store, run):
        self._store, self._run = store, run

    def __getattr__(self, name):
        return lambda *args: self._run(getattr(self._store, name)(*args))


@pytest.fixture
def mail(user_store):
    return Calls(user_store.store, user_store.cluster.run)


def table(user_store, name):
    return f"rota{'.' if user_store.store.dialect == 'postgresql' else '_'}{name}"


def running(user_store):
    dispatch = user_store.cluster.started()[2]
    return RunKey(dispatch.job_id, dispatch.scheduled_for)


def stored(user_store):
    names = ("mailbox_lease", "mailbox_binding", "mailbox_message", "run_start")
    return [user_store.sql(f"select count(*) from {table(user_store, name)}")[0] for name in names]


@on_every_store
def test_expired_mail_leaves_no_rows(user_store, mail):
    for name, seconds in ("long", 600), ("short", 60), ("again", 60):
        mail.keep_mailbox(name, EVENTS, seconds)
    mail.post("events", "task.#", "lasting", 600)
    mail.post("events", "task.#", "brief", 60)
    user_store.cluster.testbed.pass_time(100)
    mail.keep_mailbox("again", [], 600)
    user_store.cluster.run_housekeeping()
    assert stored(user_store) == [2, 2, 1, 0]


@on_every_store
def test_no_two_takers_get_the_same_message(user_store, mail):
    def take(_):
        with closing(user_store.store.connection("taker")) as connection:
            return [
                int(body)
                for got in iter(lambda: connection.run(user_store.store.take_messages(["a"], 3)), [])
                for _, body in got
            ]

    mail.keep_mailbox("a", [], 60)
    for n in range(60):
        mail.post("", "a", str(n), 60)
    with ThreadPoolExecutor(3) as threads:
        assert sorted(n for got in threads.map(take, range(3)) for n in got) == list(range(60))


@on("sqlite", POSTGRES)
def test_an_empty_take_and_a_post_to_nobody_write_nothing(user_store, mail):
    mail.keep_mailbox("a", EVENTS, 60)
    idle = user_store.store.take_messages(["a"], 9), user_store.store.post("events", "other", "1", 60)
    with user_store.engine.connect() as other, closing(user_store.store.connection("idle", 2)) as connection:
        if user_store.store.dialect == "sqlite":
            other.exec_driver_sql("delete from charge")  # takes the lock of the writers
            assert [connection.run(txn) for txn in idle] == [[], 0]
        else:
            assert [user_store.store.drive(other, txn) for txn in idle] == [[], 0]
            assert other.scalar(sa.text("select pg_current_xact_id_if_assigned()")) is None


@on_every_store
def test_the_latest_start_is_kept_while_its_run_is_live(user_store, mail):
    key = running(user_store)
    gone = [(RunKey(new_job_id(), TICK), 1) for _ in range(in_postgres.AT_ONCE + 1)]
    mail.note_starts([])
    assert not mail.has_started(key, 1)
    mail.note_starts([(key, 1), *gone, (key, 2)])
    assert [mail.has_started(key, n) for n in (1, 2)] == [False, True]
    mail.note_starts([(key, 1)])  # as after a redrive
    user_store.cluster.run_housekeeping()
    assert [mail.has_started(key, n) for n in (1, 2)] == [True, False]
    assert stored(user_store)[3] == 1


@on_servers
def test_a_locked_run_keeps_its_note_and_does_not_hold_it_up(user_store, mail):
    key = running(user_store)
    with user_store.engine.begin() as other:
        other.exec_driver_sql(f"select * from {table(user_store, 'run')} for update")
        mail.note_starts([(key, 1)])
        user_store.cluster.run_housekeeping()
    assert mail.has_started(key, 1)


def test_a_worker_can_use_all_of_it_behind_a_pooler(store_url, make_pgbouncer):
    use_all(make_pgbouncer(store=store_url).url)


def test_only_the_role_of_the_workers_may_send_mail(store_url):
    use_all(roles.as_role("worker", store_url))
    with (
        closing(open_store(roles.as_role("client", store_url))) as store,
        closing(store.connection("test")) as connection,
    ):
        assert connection.run(store.queue_length("default")) == 0
        for txn in store.keep_mailbox("b", [], 60), store.post("", "a", "1", 60), store.take_messages(["a"], 1):
            with pytest.raises(Unreachable, match="may not do this"):
                connection.run(txn)


def use_all(url):
    with closing(open_store(url)) as store, closing(store.connection("test")) as connection:
        mail, key = Calls(store, connection.run), RunKey(new_job_id(), TICK)
        mail.keep_mailbox("a", EVENTS, 60)
        assert mail.post("events", "task.#", "1", 60) == mail.count_messages("a") == 1
        assert mail.take_messages(["a"], 9) == [("a", "1")]
        mail.drop_mailbox("a")
        mail.note_starts([(key, 1)])
        assert (mail.has_started(key, 1), mail.queue_length("default")) == (True, 0)
