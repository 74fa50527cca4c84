"""Setting up Postgres needs few rights, and harms none of the user's tables."""

from __future__ import annotations

import re
import uuid
from contextlib import closing
from urllib.parse import quote, urlsplit

import psycopg
import pytest
from rota import Client
from rota.cli.main import app
from rota.sched.model.job import Call
from rota.sched.store import open_store
from rota.sched.store.postgres.search_path import OWN_TABLES as TABLES
from typer.testing import CliRunner

FUNCTIONS = "select proname, prosrc from pg_proc where pronamespace = 'rota'::regnamespace order by 1"


def rota(url, *words):
    done = CliRunner().invoke(app, [*words, "--store", url])
    assert done.exit_code == 0, done.output
    return done


@pytest.fixture
def admin(empty_store_url):
    with psycopg.connect(empty_store_url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def role(admin):
    name = f"guest {uuid.uuid4().hex[:8]}"
    admin.execute(f"""create role "{name}" login password 'secret'""")
    yield name
    admin.execute(f'drop owned by "{name}" cascade; drop role "{name}"')


def test_the_owner_of_an_empty_schema_needs_no_other_right(empty_store_url, admin, role):
    admin.execute(
        f'create schema rota authorization "{role}"; revoke temporary on database {admin.info.dbname} from public'
    )
    parts = urlsplit(empty_store_url)
    url = parts._replace(netloc=f"{quote(role)}:secret@{parts.hostname}:{parts.port}").geturl()
    assert rota(url, "migrate").stderr == ""


def test_the_printed_schema_is_the_one_that_migrate_creates(empty_store_url, admin, store_url):
    admin.execute(rota(empty_store_url, "migrate", "--sql").stdout)
    with psycopg.connect(store_url) as migrated:
        assert admin.execute(FUNCTIONS).fetchall() == migrated.execute(FUNCTIONS).fetchall()
    tables = admin.execute("select tablename from pg_tables where schemaname = 'rota'").fetchall()
    assert [name for (name,) in tables if not re.fullmatch(TABLES, name)] == []


def test_migrate_does_not_hide_the_tables_of_a_role_named_like_the_schema(empty_store_url, admin):
    if admin.info.user != "rota":
        pytest.skip("the administrator of the tests has another name")
    admin.execute("create table job as select 'baker' as title")
    assert "set search_path = public" in rota(empty_store_url, "migrate").stderr
    assert rota(empty_store_url, "migrate").stderr == ""
    with psycopg.connect(empty_store_url) as later:
        assert later.execute("select title, current_schema() from job").fetchall() == [("baker", "public")]


def test_a_role_named_like_the_schema_gets_a_remedy_that_works(empty_store_url, admin):
    admin.execute(f"alter role current_user in database {admin.info.dbname} set search_path = rota, public")
    admin.execute("create table public.member as select 'Ada' as name")
    assert "hide yours" in rota(empty_store_url, "migrate").stderr
    admin.execute("create table rota.invoice (id integer)")
    with closing(open_store(empty_store_url)) as store, Client(store) as client:
        (warning,) = [check for check in client.run(store.checkup()) if check.name == "search_path"]
    admin.execute(warning.remedy.split("`")[1])
    assert rota(empty_store_url, "migrate").stderr == ""
    with psycopg.connect(empty_store_url) as later:
        assert later.execute("select name, (select count(*) from invoice) from member").fetchall() == [("Ada", 0)]


@pytest.mark.parametrize("mode", [None, "session", "transaction"])
def test_the_role_in_the_options_of_a_url_does_all_the_work(empty_store_url, admin, role, make_pgbouncer, mode):
    admin.execute(f'create schema rota authorization "{role}"')
    plain = make_pgbouncer(store=empty_store_url, mode=mode).url if mode else empty_store_url
    option = role.replace(" ", "\\ ")
    with closing(open_store(f"{plain}?options={quote(f'-c role={option}')}")) as store, Client(store) as client:
        store.migrate()
        client.submit(Call("send", {}, "mail"))
        engine, users = store.engine("handlers", 1), []
        for _ in range(2):
            with engine.connect() as connection, connection.begin(), store.forbid_commit(connection):
                users.append(connection.exec_driver_sql("select current_user").scalar())
        engine.dispose()
    owners = admin.execute("select distinct tableowner from pg_tables where schemaname = 'rota'").fetchall()
    assert (users, owners) == ([role] * 2, [(role,)])
    with psycopg.connect(plain) as neighbour:
        assert neighbour.execute("select current_user").fetchone() == (admin.info.user,)
