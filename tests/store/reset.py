"""Takes a Postgres store back to its state after the migration."""

import psycopg

TABLES = "select relname from pg_class where relnamespace = 'rota'::regnamespace and relkind = 'r'"
TRIGGERS = """
select format('drop trigger %I on rota.%I', tgname, relname) from pg_trigger join pg_class c on c.oid = tgrelid
where relnamespace = 'rota'::regnamespace and not tgisinternal and tgparentid = 0
"""
PARTITIONS = """
select relname, pg_get_expr(relpartbound, oid) from pg_class
where relnamespace = 'rota'::regnamespace and relkind = 'r' and relispartition
"""


class Reset:
    """Remembers the rows, days of history and triggers of a new store. A call restores them."""

    def __init__(self, url):
        self._db = psycopg.connect(url, autocommit=True)
        self._days = dict(self._db.execute(PARTITIONS))
        self._always_on = {drop for (drop,) in self._db.execute(TRIGGERS)}
        tables = [name for (name,) in self._db.execute(TABLES)]
        filled = [name for name in tables if self._db.execute(f"select from rota.{name}").rowcount]
        self._db.execute("".join(f"create temporary table new_{name} as table rota.{name};" for name in filled))
        self._rows = [f"delete from rota.{name}" for name in tables]
        self._rows += [f"insert into rota.{name} table new_{name}" for name in filled]

    def __call__(self):
        days = dict(self._db.execute(PARTITIONS))
        statements = [drop for (drop,) in self._db.execute(TRIGGERS) if drop not in self._always_on]
        statements += [f"drop table rota.{name}" for name in days.keys() - self._days.keys()]
        missing = self._days.keys() - days.keys()
        statements += [f"create table rota.{name} partition of rota.history {self._days[name]}" for name in missing]
        self._db.execute(";".join([*statements, *self._rows]))

    def close(self):
        self._db.close()
