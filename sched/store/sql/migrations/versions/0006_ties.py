"""Moves `app`, `needs`, `after` and `dead` from `policy` to columns of their own. It needs a stop.

Each step can be repeated, because MariaDB and MySQL commit at each change of a table.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0006"
down_revision = "0005"

_OF_RUNS: dict[str, tuple[str, Any]] = {
    "app": ("app", sa.String(110)),
    "after": ("predecessor", sa.String(36)),
    "dead": ("reported_death", sa.Text()),
}
_OF_JOBS = {**_OF_RUNS, "needs": ("needs", sa.String(20))}
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_IS_NEW = (
    "coalesce(missed, 0) >= 0 and"
    " (needs is not null or policy is null or next_run_at <> '9999-12-30T00:00:00.000000Z' or next_run_at = scheduled_for)"
)
_WAITS = "needs is null or next_run_at = '9999-12-30T00:00:00.000000Z'"


def upgrade() -> None:
    _move("rota_job", ["id"], _OF_JOBS)
    _move("rota_run", ["job_id", "scheduled_for"], _OF_RUNS)
    op.execute("update rota_member set state = 'dead', ended_at = beat_at where state = 'live'")
    op.execute(f"update rota_job set needs = null where not ({_WAITS})")  # noqa: S608 - someone has made them due by hand
    if not sa.inspect(op.get_bind()).get_check_constraints("rota_job"):
        with op.batch_alter_table("rota_job") as table:
            table.alter_column("missed", server_default=sa.text("-1"), existing_type=sa.Integer())
            table.create_check_constraint("rota_upgrade_this_client_for_ties", _IS_NEW)
            table.create_check_constraint("rota_job_waits_for_others", _WAITS)
    op.execute("update rota_store set version = 4")


def _move(name: str, keys: list[str], ties: dict[str, tuple[str, Any]]) -> None:
    connection = op.get_bind()
    present = {column["name"] for column in sa.inspect(connection).get_columns(name)}
    for column, kind in ties.values():
        if column not in present:
            op.add_column(name, sa.Column(column, kind))
    table = sa.table(name, *map(sa.column, [*keys, "policy", *(column for column, _ in ties.values())]))
    found = sa.select(table.c.policy, *(table.c[key] for key in keys))
    found = found.where(sa.or_(*(table.c.policy.like(f'%"{field}"%') for field in ties)))
    changes = [
        {**values, **{f"its_{key}": value for key, value in zip(keys, row, strict=True)}}
        for text, *row in connection.execute(found).all()
        if (values := _split(text, ties))
    ]
    if changes:
        connection.execute(
            sa.update(table).where(*(table.c[key] == sa.bindparam(f"its_{key}") for key in keys)), changes
        )


def _split(text: str, ties: dict[str, tuple[str, Any]]) -> dict[str, Any]:
    """The new values of a row. Empty if its policy has no ties, or someone has made it unreadable."""
    with suppress(ValueError):
        policy = json.loads(text)
        if isinstance(policy, dict) and policy.keys() & ties.keys():
            given = {column: policy.pop(field, None) for field, (column, _) in ties.items()}
            values = {column: None if value is None else str(value) for column, value in given.items()}
            if not _ID.fullmatch(values["predecessor"] or ""):  # earlier releases have ignored it
                values["predecessor"] = None
            return {**values, "policy": json.dumps(policy, ensure_ascii=False) if policy else None}
    return {}
