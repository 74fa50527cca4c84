"""The checks of `rota doctor` for causes that lie in the server: it accepts no writes, or it has too few connections."""

from rota.sched.base.durations import count_text
from rota.sched.store.common.doctor import read_only_check
from rota.sched.store.transaction import Queries, Query
from rota.sched.store.views import Check

_LIVE = "from rota.member where state = 'live' and beat_at > clock_timestamp() - make_interval(secs => lease_s)"
_READ_ONLY = f"""
select pg_is_in_recovery(), setting = 'on', source, quote_ident(current_database()), quote_ident(session_user), exists (select {_LIVE})
from pg_settings where name = 'default_transaction_read_only'
"""
_OF_ROLE = ("user", "database user", "client")
"""The sources of a setting that other roles do not share."""

USUAL_NEED = 8
"""The connections that are assumed for a node that has not reported how many it needs."""
_NEED = f"select count(*), coalesce(sum(coalesce((stats ->> 'connections')::int, {USUAL_NEED})), 0) {_LIVE}"

# Each limit on connections, with the number of connections that count towards it: in total, and those of schedulers and
# workers. A superuser has no limit but the server's.
_LIMITS = """
with open as (
  select datname, usename, datname = current_database() and application_name ~ '^rota (?!client|wait|doctor)' as of_member
  from pg_stat_activity where datname is not null and usename is not null and pid <> pg_backend_pid()
),
limits (name, most, datname, usename) as (
  select 'max_connections', current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
    - coalesce(current_setting('reserved_connections', true)::int, 0), null, null
  union all
  select format('the connection limit of database %I', datname), datconnlimit, datname, null from pg_database
  where datname = current_database() and datconnlimit >= 0
  union all
  select format('the connection limit of role %I', rolname), rolconnlimit, null, rolname from pg_roles
  where rolconnlimit >= 0 and not rolsuper and rolname = any(coalesce((select array_agg(usename) from open where of_member), array[session_user]))
)
select l.name, l.most, count(o.*), count(*) filter (where o.of_member)
from limits l left join open o on coalesce(o.datname = l.datname, o.usename = l.usename, true) group by l.name, l.most
"""


def unwritable(store: str) -> Queries[Check | None]:
    """The check of a store that accepts no writes. `store` describes it."""
    ((standby, read_only, source, database, role, working),) = yield Query(_READ_ONLY)
    if standby:
        return read_only_check(
            f"{store}, is a standby", "put the primary into ROTA_STORE, or wait for the failover to end"
        )
    if not read_only:
        return None
    text = f"{store}, is read-only, because default_transaction_read_only is on"
    if source in _OF_ROLE:
        remedy = f"for schedulers, workers and submits, use another role, or run `alter role {role} reset default_transaction_read_only`"
        if working:  # nodes are live, so only the doctor's own role is read-only
            return Check("store", "warning", f"{text} for this role", remedy)
        return read_only_check(f"{text} for this role", remedy)
    where = f"database {database}" if source == "database" else "system"
    return read_only_check(
        text,
        f"unless your provider set it because the disk is full, run `alter {where} reset default_transaction_read_only`",
    )


def connection_check(*, pooled: bool) -> Queries[Check]:
    """Compares the connections that the live nodes need under load with the tightest limit on connections."""
    ((nodes, need),) = yield Query(_NEED)
    text = f"{count_text(nodes, 'live process needs', 'live processes need')} up to {need} under load"
    if pooled:
        return Check("connections", "ok", f"{text}; a pooler shares the server's connections among them")
    name, limit, used, own = min((yield Query(_LIMITS)), key=lambda row: row[1] - (row[2] - row[3]))
    left = max(0, limit - (used - own))
    text = f"{name} allows {limit}, other programs use {used - own}, and Rota uses {own}; {text}"
    remedy = (
        f"Rota can open only {left} connections, so runs will wait for one: raise {name} by {need - left}, or lower "
        "ROTA_CONCURRENCY, or run fewer processes, or use a pooler (docs/guides/sizing.md)"
    )
    figures = {"limit": limit, "used": used, "rota": own, "need": need}
    return Check("connections", "ok" if need <= left else "warning", text, remedy, figures)
