"""Each SQL function has one file, which `rota migrate` applies."""

import re
from contextlib import closing

import psycopg
import pytest
from rota import NotMigrated
from rota.sched.store import open_store
from rota.sched.store.postgres import versions

RIGHTS = "select proname, proacl::text from pg_proc where pronamespace = 'rota'::regnamespace order by 1"


@pytest.fixture
def db(store_url):
    with psycopg.connect(store_url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def store(store_url):
    with closing(open_store(store_url)) as store:
        yield store


@pytest.fixture
def edited(monkeypatch, tmp_path):
    """A contributor has edited one file, so that `rota.is_called_off` is true for every job."""
    path = tmp_path / "is_called_off.sql"
    path.write_text(versions.FUNCTIONS[path.stem].read_text().replace("return exists", "return true or exists"))
    monkeypatch.setitem(versions.FUNCTIONS, path.stem, path)
    monkeypatch.setattr(versions, "digest", versions.digest.__wrapped__)


def has_the_edit(db):
    return db.execute("select rota.is_called_off(gen_random_uuid())").fetchone()[0]


def test_each_file_has_the_function_of_its_name_and_no_other(db):
    for name, path in versions.FUNCTIONS.items():
        assert re.findall(r"^create (?:or replace )?function rota\.(\w+)", path.read_text(), re.MULTILINE) == [name]
    assert [name for name, _ in db.execute(RIGHTS)] == list(versions.FUNCTIONS)


def test_an_edit_stops_members_and_fails_the_doctor_until_a_migrate_applies_it(store, db, edited):
    with closing(store.connection("test")) as connection:
        with pytest.raises(NotMigrated, match="SQL functions; run `rota migrate`"):
            connection.run(store.identity())
        assert [(each.state, each.remedy) for each in connection.run(store.checkup())] == [
            ("failed", "run `rota migrate`")
        ]
        assert store.migrate() == versions.LATEST
        assert connection.run(store.identity())
    assert has_the_edit(db)


def test_a_migrate_keeps_the_rights_that_users_have_given_and_taken(store, db, edited):
    db.execute("revoke execute on function rota.submit, rota.signal, rota.is_called_off from public")
    db.execute("grant execute on function rota.submit, rota.tell_end to pg_monitor")
    before = db.execute(RIGHTS).fetchall()
    store.migrate()
    assert has_the_edit(db)
    assert db.execute(RIGHTS).fetchall() == before


def test_the_functions_of_a_later_release_are_accepted_and_kept(store, db, edited):
    db.execute("update rota.migration set release = '10.0.1'")
    store.migrate()
    with closing(store.connection("test")) as connection:
        assert connection.run(store.identity())
    assert not has_the_edit(db)


def test_a_migrate_with_nothing_to_do_needs_no_lock_on_a_table(store, db):
    with db.transaction():
        db.execute("lock rota.job, rota.dead, rota.history in row exclusive mode")
        assert store.migrate() == versions.LATEST
