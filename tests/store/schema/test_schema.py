"""`schema.sql` describes the schema that the migrations up to its version create."""

import re
from pathlib import Path

import psycopg
import pytest
from rota.sched.store import postgres, table_names
from rota.sched.store.postgres import versions
from rota.sched.store.postgres.migrate import functions, migrations, upgrade
from rota.sched.store.postgres.search_path import OWN_TABLES
from rota.sched.store.sql.tables import metadata

from tests.catalog import CATALOG, catalog

pytestmark = pytest.mark.tier("core")

SCHEMA = Path(postgres.__file__).with_name("schema.sql").read_text()


@pytest.fixture
def loaded(make_database):
    url = make_database(migrated=False)
    with psycopg.connect(url) as db:
        db.execute(SCHEMA)
        ((version,),) = db.execute(versions.VERSION)
        db.execute("".join([*migrations(version, versions.LATEST), *functions(())]))
    return url


@pytest.mark.tier("rest")
def test_the_readable_schema_equals_the_migrated_one(loaded, empty_store_url):
    upgrade(empty_store_url.replace("postgresql://", "postgresql+psycopg://"))
    described, migrated = catalog(loaded), catalog(empty_store_url)
    assert {kind for kind, _ in migrated} > CATALOG.keys()
    assert described == migrated


def test_doctor_takes_none_of_rotas_tables_for_one_of_the_user(store_url):
    with psycopg.connect(store_url) as db:
        names = [name for (name,) in db.execute("select tablename from pg_tables where schemaname = 'rota'")]
    assert "job" in names
    assert [name for name in names if not re.fullmatch(OWN_TABLES, name)] == []


def test_the_lists_of_tables_are_those_of_the_schemas(store_url):
    with psycopg.connect(store_url) as db:
        tables = "select relname from pg_class where relnamespace = 'rota'::regnamespace and relkind in ('r', 'p') and not relispartition"
        assert {name for (name,) in db.execute(tables)} == set(table_names.POSTGRES)
    kept = {"queue", "access", "member", "store", "migration", "number"}
    assert {name.removeprefix("rota_") for name in metadata.tables} == {*table_names.SQL_CONTENT, *kept}
