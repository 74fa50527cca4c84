"""Keeps Rota's schema out of the way of the user's tables.

Postgres looks for a table first in the schema that has the name of the role, and creates new ones there. So for a role named `rota`,
`member` and `job` mean Rota's tables as soon as that schema exists.
"""

from rota.sched.store import table_names
from rota.sched.store.postgres.versions import LATEST, VERSION
from rota.sched.store.transaction import Queries, Query
from rota.sched.store.views import Check

OWN_TABLES = "|".join([*table_names.POSTGRES, r"history_(\d{8}|rest)"])
"""A pattern for the names of Rota's own tables."""

# Finds a role whose search_path begins with the schema `rota`. It checks this session's role, and any role named `rota`
# that has the default path, which begins with `$user`.
_AFFECTED = """
select quote_ident(current_database()), quote_ident(session_user) where (current_schemas(false))[1] = 'rota'
union all
select quote_ident(current_database()), 'rota' from pg_roles r
where rolname = 'rota' and rolname <> current_user and rolcanlogin and not rolsuper and has_schema_privilege(r.oid, 'rota', 'usage')
  and not exists (select from pg_db_role_setting s, unnest(s.setconfig) setting where starts_with(setting, 'search_path=')
    and s.setrole in (0, r.oid) and s.setdatabase in (0, (select oid from pg_database where datname = current_database())))
"""

STRAYS = f"""select quote_ident(relname) from pg_class
where relnamespace = 'rota'::regnamespace and relkind in ('r', 'p') and not relispartition and relname !~ '^({OWN_TABLES})$' order by 1"""

# A role that has no use for `public` needs the schema `rota` for its own tables, and so does one that has tables there.
_WOULD_HIDE = f"""
select quote_ident(current_database()) from pg_namespace n
where nspname = 'public' and (has_schema_privilege(oid, 'create') or exists (select from pg_class where relnamespace = n.oid))
  and session_user = 'rota' and current_schema() = 'rota' and current_setting('search_path') = '"$user", public'
  and not exists ({STRAYS})
"""


def keep_search_path() -> Queries[str | None]:
    """Lets a role named `rota` find its tables as it did before Rota's schema existed. Returns what it has done."""
    if not (found := (yield Query(_WOULD_HIDE))):
        return None
    statement = f"alter role rota in database {found[0][0]} set search_path = public"
    yield Query(
        f"select pg_advisory_xact_lock(hashtext('rota search_path')); {statement}"
    )  # several hosts may migrate at once
    return (
        f"Ran `{statement}`, so that Rota's tables do not hide yours. Restart the programs that are connected as rota."
    )


def search_path_checks() -> Queries[list[Check]]:
    """Warns if Rota's schema is in the way of the user's tables."""
    if not (affected := (yield Query(_AFFECTED))):
        return []
    (database, role), strays = affected[0], [name for (name,) in (yield Query(STRAYS))]
    text = (
        f"the search_path of role {role} begins with the schema rota, so Rota's tables, such as `member` and `job`, hide yours of "
        "the same names, and your new tables are created in that schema"
    )
    if (yield Query(VERSION))[0][0] > LATEST:  # the strays may be tables of the newer release
        return [Check("search_path", "warning", text, "run `rota doctor` of the release that has migrated the store")]
    moves = [f"alter table rota.{name} set schema public" for name in strays]
    statements = "; ".join([*moves, f"alter role {role} in database {database} set search_path = public"])
    return [Check("search_path", "warning", text, f"run `{statements}`, and restart the programs that use this role")]
