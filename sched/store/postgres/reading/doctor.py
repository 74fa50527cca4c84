"""The store's checks for `rota doctor`, and the repair of the sequence `rota.number`.

That sequence numbers the messages (`dispatch`) and attempts (`fence`) of runs, so that outdated ones can be rejected.
"""

from rota.sched.base.durations import count_text, rough_text, size_text
from rota.sched.store.common.doctor import NUMBER_MARGIN, clash_checks, event_check, number_check
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.reading.lists import past_days
from rota.sched.store.postgres.reading.server_checks import connection_check, unwritable
from rota.sched.store.postgres.search_path import search_path_checks
from rota.sched.store.postgres.upkeep.events import event_view
from rota.sched.store.postgres.versions import SCHEMA, Schema, mismatch
from rota.sched.store.status import late_days
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.views import Check, Row
lazy from rota.sched.store.postgres.base import Base

HOT = ("job", "run", "dead", "key", "member", "duty", "event", "broker_message", "broker_consumer")
"""Tables whose rows change constantly."""

OLD_SECONDS = 300.0
"""`rota doctor` warns about snapshots older than this, because they keep dead rows from being removed."""

OLD_TRANSACTIONS = 100_000
"""The same limit for replication slots, whose age is known only in transactions."""

UNVACUUMED_SECONDS = 600.0

WRAPAROUND = 2**31
"""The number of transaction ids, or of multixact ids, that Postgres can have in use at the same time."""

_ANY_DAY = "create table rota.history_rest partition of rota.history default"


SERVER = "select current_setting('server_version')"

LAST_DAY = """
select max(right(c.relname, 8)), max(right(c.relname, 8)) > to_char(clock_timestamp() at time zone 'utc', 'YYYYMMDD')
from pg_inherits i join pg_class c on c.oid = i.inhrelid where i.inhparent = 'rota.history'::regclass
"""

# The sequence's last value, and the highest number that a live run has, or that a scheduler or worker has reported.
# History is left out: it is slow to read and has no newer numbers.
NUMBERS = """
select (select last_value from rota.number), greatest(0,
  (select max(greatest(dispatch, fence)) from rota.run), (select max(watermark) from rota.member),
  (select max((stats->>'highest')::bigint) from rota.member))
"""


def _option(name: str) -> str:
    own = f"(select option_value from pg_options_to_table(c.reloptions) where option_name = '{name}')"
    return f"coalesce({own}, current_setting('{name}'))::float8"


# `limit` is the number of dead rows at which autovacuum starts.
TABLES = f"""
select jsonb_build_object('name', c.relname, 'live', s.n_live_tup, 'dead', s.n_dead_tup, 'bytes', pg_total_relation_size(c.oid),
  'limit', ({_option("autovacuum_vacuum_threshold")}
    + {_option("autovacuum_vacuum_scale_factor")} * greatest(c.reltuples, 0))::bigint,
  'vacuumed', coalesce(s.last_autovacuum, s.last_vacuum) is not null,
  'vacuumed_s', extract(epoch from clock_timestamp()
    - coalesce(greatest(s.last_autovacuum, s.last_vacuum), pg_postmaster_start_time()))::float8)
from pg_stat_user_tables s join pg_class c on c.oid = s.relid
where s.schemaname = 'rota' and s.relname = any(%s) order by s.n_dead_tup desc, c.relname
"""

# Sessions, prepared transactions and replication slots whose old snapshots keep vacuum from removing dead rows.
# Postgres may hide the start and name of another user's session, and its type. A standby's session has no database.
HOLDERS = f"""
select jsonb_build_object('what', what, 'since', {tick("since")},
  'age_s', extract(epoch from clock_timestamp() - since)::float8, 'transactions', transactions)
from (
  select format('session %%s (%%s, user %%s, %%s)', pid, coalesce(nullif(application_name, ''), 'unnamed'), usename,
      coalesce(state, 'state hidden')) as what,
    xact_start as since, greatest(age(backend_xmin), age(backend_xid)) as transactions
  from pg_stat_activity
  where pid <> pg_backend_pid() and (datname = current_database() or datname is null or backend_type = 'walsender')
    and coalesce(backend_xmin, backend_xid) is not null
  union all
  select format('prepared transaction %%s (user %%s)', gid, owner), prepared, age(transaction) from pg_prepared_xacts
  where database = current_database()
  union all
  select format('replication slot %%s (%%s)', slot_name, case when active then 'active' else 'not active' end), null, age(xmin)
  from pg_replication_slots where xmin is not null
) x
where extract(epoch from clock_timestamp() - since) > %s or (since is null and transactions > %s)
order by transactions desc limit 5
"""

# The age of the oldest id in use, and the age at which autovacuum freezes all tables.
COUNTERS = """
select c.* from pg_database d cross join lateral (values
  ('transaction ids', age(d.datfrozenxid), current_setting('autovacuum_freeze_max_age')::int),
  ('multixact ids', mxid_age(d.datminmxid), current_setting('autovacuum_multixact_freeze_max_age')::int)) c
where d.datname = current_database()
"""

# Each publication with history, and whether it publishes the days under their own names.
PUBLICATIONS = """
select quote_ident(p.pubname), not p.pubviaroot or bool_and(t.tablename <> 'history')
from pg_publication p join pg_publication_tables t using (pubname)
where p.pubinsert and t.schemaname = 'rota' and t.tablename ~ '^history(_[0-9]{8})?$' group by p.pubname, p.pubviaroot order by 1
"""

SKIPS_STANDBY = "select where current_setting('synchronous_commit') = 'local' and current_setting('synchronous_standby_names') <> ''"

# Postgres refuses updates and deletes in a published table without a replica identity.
UNIDENTIFIED = """
select c.oid::regclass::text from pg_class c
where c.relnamespace = 'rota'::regnamespace and c.relkind = 'r' and c.relreplident in ('d', 'n')
  and not exists (select from pg_index where indrelid = c.oid and indisprimary and c.relreplident = 'd')
  and exists (select from pg_publication_tables t join pg_publication p using (pubname)
    where t.schemaname = 'rota' and t.tablename = c.relname and (p.pubupdate or p.pubdelete))
order by 1
"""


@transaction()
def checkup(store: Base, seen: int = 0, *, renumber: bool = False) -> Queries[list[Check]]:
    """Checks schema, connections, history, replication, bloat, snapshots, ids, handler names and numbers."""
    schema = yield from _schema(store.masked_url)
    if schema.state == "failed":
        return [schema]  # the other statements may not work with this schema
    checks = [schema, (yield from connection_check(pooled=store.pooled))]
    checks += [*(yield from search_path_checks()), *(yield from _history())]
    checks += [*(yield from _replication()), *(yield from _bloat())]
    checks += [id_check(*row) for row in (yield Query(COUNTERS))]
    checks += [event_check((yield from event_view())), *clash_checks((yield from store.clashes_now()))]
    return [*checks, (yield from _numbers(seen, renumber=renumber))]


def _schema(url: str) -> Queries[Check]:
    ((server,),) = yield Query(SERVER)
    schema = Schema(*(yield Query(SCHEMA))[0])
    text = f"{url}, PostgreSQL {server}, schema {schema.version}"
    if found := mismatch(schema):
        reason, remedy = found
        return Check("store", "failed", f"{text}, which is {reason}", remedy)
    if found_check := (yield from unwritable(text)):
        return found_check
    return Check("store", "ok", text)


def _history() -> Queries[list[Check]]:
    """Whether the tables for the next days exist, and whether old days have been dropped."""
    ((last, ahead),) = yield Query(LAST_DAY)
    days = yield from past_days(sizes=True)
    size = size_text(sum(day["bytes"] for day in days))
    remedy = "run a scheduler that may create tables: it creates them a week ahead"
    text = f"tables exist up to day {last}, and the tables of {count_text(len(days), 'day')} up to today take {size}"
    checks = [Check("history", "ok" if ahead else "failed", text, remedy)]
    if late := late_days(days):  # report the oldest day: the later ones wait for it
        more = f", and {len(late) - 1} more" if len(late) > 1 else ""
        why = late[0]["why"] or "no scheduler has reported why: is one running, and may it drop tables?"
        text = f"day {late[0]['day']} should have been dropped at {late[0]['since']}{more}: {why}"
        remedy = "a scheduler drops it within a minute once the cause is gone; `select pg_terminate_backend(PID)` ends a session"
        checks.append(Check("history late", "warning", text, remedy, late))
    return checks


def _replication() -> Queries[list[Check]]:
    """Checks publications, and that commits wait for a synchronous standby if there is one.

    Logical replication does not create tables, so a subscriber stops at the first run of a day whose table it lacks.
    """
    checks = []
    for name, by_day in (yield Query(PUBLICATIONS)):
        if not by_day:
            text = f"publication {name} publishes history as one table, so each subscriber needs `{_ANY_DAY}`"
            checks.append(Check("replication", "ok", text))
            continue
        text = (
            f"publication {name} publishes each day of history as a new table, so a subscriber that lacks a day's "
            "table stops replicating, even your own tables"
        )
        remedy = (
            "read docs/guides/replication.md first, because a change can lose rows of your own partitioned tables. Then "
            f"publish only your own tables; or run `alter publication {name} set (publish_via_partition_root = true)` "
            f"here, and on each subscriber `{_ANY_DAY}` and "
            "`alter subscription NAME refresh publication with (copy_data = false)`"
        )
        checks.append(Check("replication", "warning", text, remedy))
    if (yield Query(SKIPS_STANDBY)):
        text = "synchronous_commit is local, so Rota's commits do not wait for the synchronous standby, and a failover can lose jobs"
        checks.append(Check("standby", "warning", text, "set synchronous_commit to on for the role of ROTA_STORE"))
    if tables := [name for (name,) in (yield Query(UNIDENTIFIED))]:
        text = (
            f"Postgres refuses updates and deletes in published tables without a replica identity: {', '.join(tables)}"
        )
        remedy = f"run `rota migrate`, then give each remaining table an identity: `alter table {tables[0]} replica identity full`"
        checks.append(Check("replica identity", "warning", text, remedy))
    return checks


def _bloat() -> Queries[list[Check]]:
    """Dead rows in the tables that change constantly, and the old snapshots that keep them."""
    tables: list[Row] = [row for (row,) in (yield Query(TABLES, [list(HOT)]))]
    old: list[Row] = [row for (row,) in (yield Query(HOLDERS, [OLD_SECONDS, OLD_TRANSACTIONS]))]
    behind = [
        each for each in tables if each["dead"] > 2 * each["limit"] and (old or each["vacuumed_s"] > UNVACUUMED_SECONDS)
    ]
    text = "; ".join(map(_dead_rows, behind or tables[:1]))
    remedy = "autovacuum cannot keep up: " + ("see `snapshot`" if old else "is it on, and does it have enough workers?")
    return [*map(_snapshot, old), Check("bloat", "warning" if behind else "ok", text, remedy, tables)]


def _dead_rows(table: Row) -> str:
    size, ago = size_text(table["bytes"]), rough_text(table["vacuumed_s"])
    vacuum = f"last vacuumed {ago} ago" if table["vacuumed"] else "no vacuum on record"
    return f"{table['name']} has {table['dead']} dead rows and {table['live']} live ones, {size}, {vacuum}"


def _snapshot(holder: Row) -> Check:
    since = f" since {holder['since']}" if holder["since"] else ""
    text = (
        f"{holder['what']} has had a snapshot open{since}. It is {holder['transactions']} transactions old, and vacuum "
        "cannot remove rows that were deleted after it was taken"
    )
    remedy = "end it if it is no longer needed: claims slow down while it is open"
    return Check("snapshot", "warning", text, remedy, holder)


def id_check(name: str, age: int, freeze_at: int) -> Check:
    """Checks how many transaction or multixact ids are left. Postgres refuses writes when they run out."""
    beyond = (age - freeze_at) / (WRAPAROUND - freeze_at)
    text = f"{age:,} of {WRAPAROUND:,} are in use; autovacuum starts to free them at {freeze_at:,}"
    remedy = "end old snapshots and prepared transactions, then run `vacuumdb --all --freeze` as a superuser, or as the owner of each database"
    figures = {"name": name, "age": age, "freeze_at": freeze_at}
    return Check(name, "failed" if beyond > 0.5 else "warning" if beyond > 0.1 else "ok", text, remedy, figures)


def _numbers(seen: int, *, renumber: bool) -> Queries[Check]:
    """Checks whether the store repeats numbers, as after a restore from a backup. `renumber` repairs that."""
    ((last, known),) = yield Query(NUMBERS)
    highest = max(known, seen)
    if renumber:
        ((last,),) = yield Query("select setval('rota.number', %s)", [max(last, highest) + NUMBER_MARGIN])
    return number_check(last, highest, repaired=renumber)
