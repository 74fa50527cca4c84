"""Moves all pauses into one table.

Clients before 0.8 use the dropped and renamed columns, so they now fail before they store a pause.
"""

import json
from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0028"
down_revision = "0027"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_FORMER = ("paused_by", "paused_at", "paused_reason")
_NEVER = "9999-12-31T00:00:00.000000Z"
_PAUSE = sa.Table(
    "rota_pause",
    sa.MetaData(),
    sa.Column("kind", sa.String(20), primary_key=True),
    sa.Column("target", sa.String(110), primary_key=True),
    sa.Column("paused_by", sa.Text()),
    sa.Column("paused_at", sa.String(27)),
    sa.Column("paused_reason", sa.Text()),
    sa.Column("paused_until", sa.String(27)),
    **_OPTIONS,
)


def _text(name: str) -> sa.ColumnClause[str]:
    return sa.column(name, sa.Text())


_SOURCES = {
    "rota_job": ("job", _text("id"), "paused"),
    "rota_run": ("run", _text("job_id") + "@" + _text("scheduled_for"), "ended_at is null and paused_by is not null"),
    "rota_queue": ("limit", "queue:" + _text("queue"), "paused"),
}
"""For each table, the kind and the target of its pauses, and the rows that have one."""


def upgrade() -> None:
    connection = op.get_bind()
    _PAUSE.create(connection, checkfirst=True)  # an earlier try may have failed after any statement
    for table, (kind, target, which) in _SOURCES.items():
        left = [name for name in _FORMER if name in _columns(table)]
        if len(left) == len(_FORMER):
            rows = sa.select(sa.literal(kind), target, *map(_text, _FORMER)).select_from(sa.table(table))
            rows = rows.where(~sa.exists().where(_PAUSE.c.kind == kind, _PAUSE.c.target == target))
            op.execute(_PAUSE.insert().from_select(["kind", "target", *_FORMER], rows.where(sa.text(which))))
        for name in left:
            op.drop_column(table, name)
    if "rules" in _columns("rota_limit"):
        _move_limits(connection)
        op.execute("alter table rota_limit rename column rules to definition")
    _mark_runs(connection)


def _mark_runs(connection: sa.Connection) -> None:
    """An empty queue name in its gates has marked a run that a pause holds."""
    run = sa.table("rota_run", *map(_text, ("state", "queue", "limits", "waits_for")))
    gates = '["' + run.c.queue + sa.func.substr(run.c.limits, 3)
    paused = run.update().where(run.c.state == "held", run.c.limits.like('["",%'))
    op.execute(paused.values(waits_for="pause", limits=gates))
    columns = ["waits_for", "limits", "due_at"]
    indexed = {each["name"]: each["column_names"] for each in sa.inspect(connection).get_indexes("rota_run")}
    if indexed.get("rota_run_held") != columns:
        if "rota_run_held" in indexed:
            op.drop_index("rota_run_held", "rota_run")
        op.create_index("rota_run_held", "rota_run", columns)


def _columns(table: str) -> set[str]:
    return {each["name"] for each in sa.inspect(op.get_bind()).get_columns(table)}


def _move_limits(connection: sa.Connection) -> None:
    """The pause of a queue is that of its limit. The earliest releases had no such limit."""
    limit = sa.table("rota_limit", _text("name"), _text("rules"))
    moved = sa.select(_PAUSE.c.target).where(_PAUSE.c.kind == "limit")
    missing = moved.where(~sa.exists().where(limit.c.name == _PAUSE.c.target)).add_columns(sa.literal("{}"))
    op.execute(limit.insert().from_select(["name", "rules"], missing))
    known = {*connection.scalars(moved)}
    for name, rules in connection.execute(sa.select(limit).where(limit.c.rules.like('%"until"%'))).all():
        fields = json.loads(rules)
        by, at, why, until = (fields.get("state", {}).pop(each, None) for each in ("by", "since", "why", "until"))
        if until and name not in known:
            op.execute(_PAUSE.insert().values(("limit", name, by, at, why, None if until == _NEVER else until)))
        op.execute(limit.update().where(limit.c.name == name).values(rules=json.dumps(fields)))
