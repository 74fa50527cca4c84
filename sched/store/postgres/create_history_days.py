"""Creates and lists the daily tables of history.

Runs end all the time and insert into `rota.history`, while people may read it for a long time. An exclusive lock on
`rota.history` would wait for all readers, and all inserts would wait behind the lock. A day is therefore created as a separate
table and then attached, which needs no such lock. `upkeep/drop_old_history.py` drops old days.
"""

from rota.sched.store.transaction import Queries, Query, transaction

AHEAD = 8
"""The number of days that are created in advance, without today."""

# The tables are append-only. If the first vacuum freezes all rows, no later vacuum has to read them before the table is dropped.
_STORAGE = "autovacuum_freeze_min_age = 0, autovacuum_vacuum_insert_threshold = 10000"

# The lock makes concurrent callers wait. They then find the table.
# If an operator has detached the table of a day that is needed again, the table is renamed. Attaching it again would
# let retention drop it.
_MAKE = """
do $make$ begin
  lock table only rota.history in share update exclusive mode;
  if not (select relispartition from pg_class where oid = to_regclass('rota.history_{day}')) then
    execute 'alter table rota.history_{day} rename to history_{day}_kept_' || 'rota.history_{day}'::regclass::oid;
  end if;
  if to_regclass('rota.history_{day}') is null then
    create table rota.history_{day} (like rota.history including defaults including constraints) with ({storage});
    alter table rota.history_{day} replica identity full;
    alter table rota.history attach partition rota.history_{day} for values from ('{start}') to ('{end}');
  end if;
end $make$
"""

_TODAY = "date_trunc('day', clock_timestamp() at time zone 'utc')"

TODAY_TABLE = f"select to_regclass('rota.history_' || to_char({_TODAY}, 'YYYYMMDD'))::text"
"""The table for runs that end today (UTC). Null if it does not exist."""

MISSING = f"""
select to_char(d, 'YYYYMMDD'), d::text || '+00', (d + interval '1 day')::text || '+00'
from generate_series({_TODAY} + make_interval(days => %s), {_TODAY} + make_interval(days => %s), interval '1 day') d
where not exists (select from pg_inherits where inhrelid = to_regclass('rota.history_' || to_char(d, 'YYYYMMDD')))
"""

TABLES = """pg_class c left join pg_inherits i on i.inhrelid = c.oid and i.inhparent = 'rota.history'::regclass
where c.relnamespace = 'rota'::regnamespace and c.relkind = 'r' and c.relname ~ '^history_[0-9]{4}(0[1-9]|1[0-2])(0[1-9]|[12][0-9]|3[01])$'"""
"""All daily tables `c`. `i` is null for tables that are detached from history."""

ATTACHED = "i.inhdetachpending is false"
"""SQL that is true if a table is part of history, and no detach of it has begun.

Rota never detaches a table. So if this is not true, an operator has detached the table in order to keep it.
"""

DAY = "right(c.relname, 8)"
"""The day of a table as YYYYMMDD."""


def older_than(seconds: str) -> str:
    """SQL that is true if a day ended more than this long ago. No rows have been added to its table since."""
    return f"{DAY} < to_char((clock_timestamp() at time zone 'utc') - make_interval(secs => {seconds}), 'YYYYMMDD')"


def make_days(first: int, last: int) -> Queries[None]:
    """Creates missing tables for the days `first` to `last`, counted from today (UTC) by the store's clock."""
    for day, start, end in (yield Query(MISSING, [first, last])):
        yield Query(_MAKE.format(day=day, start=start, end=end, storage=_STORAGE))


@transaction()
def make_history() -> Queries[None]:
    """Creates the tables for today and the next days."""
    yield from make_days(0, AHEAD)


@transaction()
def prepare_history() -> Queries[None]:
    """`make_history` for a migration. A role that may not create tables leaves the next days to the schedulers."""
    ((needed,),) = yield Query(f"select has_schema_privilege('rota', 'create') or ({TODAY_TABLE}) is null")
    if needed:
        yield from make_days(0, AHEAD)
