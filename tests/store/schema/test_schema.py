"""`schema.sql` describes the schema that the migrations create."""

import re
from pathlib import Path

import psycopg
import pytest
from rota.sched.store import postgres, table_names
from rota.sched.store.postgres.migrate import upgrade
from rota.sched.store.postgres.search_path import OWN_TABLES
from rota.sched.store.sql.tables import metadata

pytestmark = pytest.mark.tier("core")

SCHEMA = Path(postgres.__file__).with_name("schema.sql").read_text()
OURS = "(select oid from pg_class where relnamespace = 'rota'::regnamespace)"
# The order of columns is left out, because the file groups them by their meaning.
CATALOG = {
    "relations": f"""
        select relname, relkind, relpersistence, relreplident, relacl::text, pg_get_partkeydef(oid),
          array(select unnest(reloptions) order by 1)
        from pg_class where oid in {OURS}""",
    "columns": f"""
        select attrelid::regclass, attname, format_type(atttypid, atttypmod), attcollation::regcollation, attnotnull, attidentity,
          attgenerated, attstorage, pg_get_expr(adbin, adrelid)
        from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
        where attrelid in {OURS} and attnum > 0 and not attisdropped""",
    "constraints": f"select conrelid::regclass, conname, pg_get_constraintdef(oid) from pg_constraint where conrelid in {OURS}",
    "indexes": "select indexdef from pg_indexes where schemaname = 'rota'",
    "sequences": "select * from pg_sequences where schemaname = 'rota'",
    "functions": "select pg_get_functiondef(oid), proacl::text from pg_proc where pronamespace = 'rota'::regnamespace",
    "triggers": f"select pg_get_triggerdef(oid), tgenabled from pg_trigger where tgrelid in {OURS}",
    "types": "select typname, typtype from pg_type where typnamespace = 'rota'::regnamespace",
}


def catalog(url):
    """The objects and the rows of a store, without its id."""
    with psycopg.connect(url) as db:
        tables = db.execute("select tablename from pg_tables where schemaname = 'rota'").fetchall()
        rows = {name: f"select to_jsonb(t) - 'id' from rota.{name} t" for (name,) in tables}
        return {(kind, repr(row)) for kind, query in (CATALOG | rows).items() for row in db.execute(query)}


@pytest.fixture
def loaded(make_database):
    url = make_database(migrated=False)
    with psycopg.connect(url) as db:
        db.execute(SCHEMA)
    return url


def test_the_readable_schema_equals_the_migrated_one(loaded, empty_store_url):
    upgrade(empty_store_url.replace("postgresql://", "postgresql+psycopg://"))
    described, migrated = catalog(loaded), catalog(empty_store_url)
    assert {kind for kind, _ in migrated} > CATALOG.keys()
    assert described == migrated, "repeat your migration's change in sched/store/postgres/schema.sql"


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
