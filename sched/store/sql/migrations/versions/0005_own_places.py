"""Moves the facts that `rota_key`, `errors`, `options` and `stats` held on the side to their own tables and columns. It needs a stop.

Each step can be repeated, because MariaDB and MySQL commit at each change of a table.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

if TYPE_CHECKING:
    from collections.abc import Callable

revision = "0005"
down_revision = "0004"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_ID, _TIME, _JSON = sa.String(36), sa.String(27), sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")
_TABLES: dict[str, list[tuple[str, Any, str]]] = {
    "run_checkpoint": [("job_id", _ID, "key"), ("scheduled_for", _TIME, "key"), ("value", _JSON, "required")],
    "former_name": [("id", _ID, "key"), ("job_id", _ID, "required"), ("until", _TIME, "required")],
    "applied_schedule": [("id", _ID, "key"), ("memories", _JSON, "required")],
    "replaced_job": [("job_id", _ID, "key"), ("replacement", _ID, "required")],
    "key_runner": [("id", _ID, "key"), ("job_id", _ID, "required")],
    "regating": [
        ("name", sa.String(110), "key"),
        ("again", sa.Boolean(), "required"),
        ("after_job", _ID, ""),
        ("after_tick", _TIME, ""),
    ],
}
_COLUMNS: dict[str, dict[str, Any]] = {
    "run": {"backfill": sa.Text(), "paused_by": sa.Text(), "paused_reason": sa.Text(), "paused_at": _TIME},
    "handler": {"declarations": _JSON},
    "member": {"trends": _JSON},
}
_IS_KEY = "until < '9999' and length(request) <> 36 and (request <> '' or job_id = '')"
_IS_NEW = "state <> 'live' or substr(version, 1, 4) not in ('0.0.', '0.1.', '0.2.', '0.3.')"
_CHECKPOINT = "until = '9999-12-30T00:00:00.000000Z'"
_NO_JOB = "'00000000-0000-0000-0000-000000000000'"
# An id is a hash, so a former name looks like the runner of a key. The copy in the wrong table is never looked up.
_FROM_KEYS = {
    "run_checkpoint": ("job_id, substr(request, 1, 27), substr(request, 28)", f"{_CHECKPOINT} and job_id <> ''"),
    "applied_schedule (id, memories)": ("id, request", f"job_id = {_NO_JOB}"),
    "replaced_job": ("job_id, request", "length(request) = 36 and until < '9999'"),
    "former_name (id, job_id, until)": ("id, job_id, until", "request = '' and job_id <> ''"),
    "key_runner (id, job_id)": ("id, job_id", "request = '' and job_id <> ''"),
    "regating": ("'pass', true, null, null", "job_id = '' and until > '9999'"),
}


def upgrade() -> None:
    _add_places()
    for table, (values, which) in _FROM_KEYS.items():
        op.execute(f"insert into rota_{table} select {values} from rota_key where {which}")  # noqa: S608 - constants
    op.execute(f"delete from rota_key where not ({_IS_KEY})")  # noqa: S608 - as above
    _rewrite("run", "job_id scheduled_for", "errors", ['[{"backfill":%', '%"type": "Paused"%'], _without_marks)
    _rewrite("handler", "name app", "options", ["%declared%"], _split("options", "declared", "declarations"))
    _rewrite("member", "id", "stats", ["%trends%"], _split("stats", "trends", "trends"))
    op.execute("update rota_member set state = 'dead', ended_at = beat_at where state = 'live'")
    _refuse_older_programs()
    op.execute("update rota_store set version = 3")


def _add_places() -> None:
    connection, metadata = op.get_bind(), sa.MetaData()
    for name, given in _TABLES.items():
        columns = (
            sa.Column(each, kind, primary_key=role == "key", autoincrement=False, nullable=not role)
            for each, kind, role in given
        )
        sa.Table(f"rota_{name}", metadata, *columns, **_OPTIONS).create(connection, checkfirst=True)
    for name, more in _COLUMNS.items():
        for each in sorted(more.keys() - _columns_of(name).keys()):
            op.add_column(f"rota_{name}", sa.Column(each, more[each]))
    if "goes_on" not in _columns_of("run"):
        op.add_column("rota_run", sa.Column("goes_on", sa.Boolean(), nullable=False, server_default=sa.false()))


def _columns_of(table: str) -> dict[str, Any]:
    return {column["name"]: column for column in sa.inspect(op.get_bind()).get_columns(f"rota_{table}")}


def _rewrite(name: str, keys: str, column: str, patterns: list[str], change: Callable[[Any], dict[str, Any]]) -> None:
    """Updates the rows whose JSON in `column` matches a pattern, with the values that `change` makes of it."""
    connection = op.get_bind()
    table = sa.table(f"rota_{name}", *map(sa.column, _columns_of(name)))
    key = [table.c[each] for each in keys.split()]
    found = sa.select(table.c[column], *key).where(sa.or_(*map(table.c[column].like, patterns)))
    for text, *values in connection.execute(found).all():
        mine = (each == value for each, value in zip(key, values, strict=True))
        connection.execute(sa.update(table).where(*mine).values(change(json.loads(text))))


def _without_marks(errors: list[Any]) -> dict[str, Any]:
    found = {"backfill": errors.pop(0)["message"]} if "backfill" in errors[0] else {}
    if errors and errors[-1].get("type") == "Paused" and "by" in errors[-1]:
        pause = errors.pop()
        found |= {f"paused_{name}": pause[name] for name in ("by", "reason", "at")}
    return found | {"errors": json.dumps(errors, ensure_ascii=False) if errors else None}


def _split(column: str, entry: str, own: str) -> Callable[[Any], dict[str, Any]]:
    def change(value: dict[str, Any]) -> dict[str, Any]:
        moved = {own: json.dumps(value.pop(entry))} if entry in value else {}
        return moved | {column: json.dumps(value)}

    return change


def _refuse_older_programs() -> None:
    if _columns_of("run")["goes_on"]["default"] is not None:
        with op.batch_alter_table("rota_run") as table:
            table.alter_column("goes_on", server_default=None, existing_type=sa.Boolean(), existing_nullable=False)
    for name, who, check in (("key", "client", _IS_KEY), ("member", "member", _IS_NEW)):
        if not sa.inspect(op.get_bind()).get_check_constraints(f"rota_{name}"):
            with op.batch_alter_table(f"rota_{name}", table_kwargs={"sqlite_autoincrement": name == "member"}) as table:
                table.create_check_constraint(f"rota_upgrade_this_{who}", check)
