"""Finds out whether Rota's schema is in the way of the user's tables.

Postgres looks for a table first in the schema that has the name of the role, and creates new ones there. So for a role named `rota`,
`member` and `job` mean Rota's tables as soon as that schema exists.
"""

from __future__ import annotations

from rota.sched.store.transaction import Query, Steps
from rota.sched.store.views import Check

TABLES = (
    r"job|run|history(_\d{8}|_rest)?|dead|key|queue|limits|access|expected|handler|served|member|duty|store|migration|event|need"
    "|run_checkpoint|run_progress|former_name|applied_schedule|replaced_job|key_runner|regating"
)
"""A pattern for the names of Rota's own tables."""

# This session, or else a role named rota that nobody has given a path of its own.
_AFFECTED = """
select quote_ident(current_database()), quote_ident(session_user) where (current_schemas(false))[1] = 'rota'
union all
select quote_ident(current_database()), 'rota' from pg_roles r
where rolname = 'rota' and rolname <> current_user and rolcanlogin and not rolsuper and has_schema_privilege(r.oid, 'rota', 'usage')
  and not exists (select from pg_db_role_setting s, unnest(s.setconfig) setting where starts_with(setting, 'search_path=')
    and s.setrole in (0, r.oid) and s.setdatabase in (0, (select oid from pg_database where datname = current_database())))
"""
_STRAYS = f"""select quote_ident(relname) from pg_class
where relnamespace = 'rota'::regnamespace and relkind in ('r', 'p') and not relispartition and relname !~ '^({TABLES})$' order by 1"""


def search_path_checks() -> Steps[list[Check]]:
    """One warning, or none."""
    if not (affected := (yield Query(_AFFECTED))):
        return []
    (database, role), strays = affected[0], [name for (name,) in (yield Query(_STRAYS))]
    text = (
        f"the search_path of role {role} begins with the schema rota, so Rota's tables, such as `member` and `job`, hide yours of "
        "the same names, and your new tables land among them"
    )
    moves = [f"alter table rota.{name} set schema public" for name in strays]
    statements = "; ".join([*moves, f"alter role {role} in database {database} set search_path = public"])
    return [Check("search_path", "warning", text, f"run `{statements}`, and restart the programs that use this role")]
