"""Reads the objects of a Postgres store, so that tests can compare two schemas."""

import psycopg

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
