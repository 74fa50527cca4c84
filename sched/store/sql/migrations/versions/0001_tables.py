"""The tables of version 2. A store without the table `rota_migration` already has all or most of them, and keeps their rows."""

from __future__ import annotations

import uuid
from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0001"
down_revision = None

_TABLES = sa.MetaData()
_TIME = sa.String(27)
_JSON = sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")
_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}

sa.Table(
    "rota_job",
    _TABLES,
    sa.Column("id", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("queue", sa.String(110), nullable=False),
    sa.Column("handler", sa.String(255), nullable=False),
    sa.Column("args", _JSON, nullable=False),
    sa.Column("scheduled_for", _TIME, nullable=False),
    sa.Column("next_run_at", _TIME, nullable=False),
    sa.Column("created_at", _TIME, nullable=False),
    sa.Column("recurring", sa.Boolean(), nullable=False),
    sa.Column("paused", sa.Boolean(), nullable=False),
    sa.Column("held", sa.Boolean(), nullable=False),
    sa.Column("version", sa.Integer(), nullable=False),
    sa.Column("tenant", sa.String(110)),
    sa.Column("submitter", sa.Text()),
    sa.Column("policy", _JSON),
    sa.Column("schedule", _JSON),
    sa.Column("name", sa.String(110)),
    sa.Column("request", sa.Text()),
    sa.Column("runs_left", sa.Integer()),
    sa.Column("missed", sa.Integer()),
    sa.Column("zone_data", sa.Text()),
    sa.Column("ahead", sa.Text()),
    sa.Column("paused_by", sa.Text()),
    sa.Column("paused_reason", sa.Text()),
    sa.Column("paused_at", _TIME),
    sa.Column("changes", _JSON),
    sa.Index("rota_job_due", "queue", "recurring", "paused", "held", "next_run_at"),
    sa.UniqueConstraint("name", name="rota_job_name"),
    **_OPTIONS,
)
sa.Table(
    "rota_run",
    _TABLES,
    sa.Column("job_id", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("scheduled_for", _TIME, primary_key=True, autoincrement=False),
    sa.Column("state", sa.String(20), nullable=False),
    sa.Column("queue", sa.String(110), nullable=False),
    sa.Column("handler", sa.String(255), nullable=False),
    sa.Column("args", _JSON, nullable=False),
    sa.Column("due_at", _TIME, nullable=False),
    sa.Column("catchup", sa.Boolean(), nullable=False),
    sa.Column("dispatch", sa.BigInteger(), nullable=False),
    sa.Column("audits", sa.Integer(), nullable=False),
    sa.Column("attempt", sa.Integer(), nullable=False),
    sa.Column("losses", sa.Integer(), nullable=False),
    sa.Column("cancel_requested", sa.Boolean(), nullable=False),
    sa.Column("tenant", sa.String(110)),
    sa.Column("submitter", sa.Text()),
    sa.Column("policy", _JSON),
    sa.Column("claimed_at", _TIME),
    sa.Column("dispatched_at", _TIME),
    sa.Column("expires_at", _TIME),
    sa.Column("missed", sa.Integer()),
    sa.Column("scheduler", sa.BigInteger()),
    sa.Column("ready_at", _TIME),
    sa.Column("unknown_since", _TIME),
    sa.Column("fence", sa.BigInteger()),
    sa.Column("owner", sa.BigInteger()),
    sa.Column("begun_at", _TIME),
    sa.Column("retry_at", _TIME),
    sa.Column("cancel_reason", sa.Text()),
    sa.Column("checkpoint", _JSON),
    sa.Column("progress", sa.Text()),
    sa.Column("errors", _JSON),
    sa.Column("lineage", _JSON),
    sa.Column("ended_at", _TIME),
    sa.Column("reason", sa.Text()),
    sa.Column("result", _JSON),
    sa.Column("limits", sa.String(640)),
    sa.Index("rota_run_ended", "ended_at"),
    sa.Index("rota_run_held", "state", "limits", "due_at"),
    sa.Index("rota_run_ready", "queue", "ready_at"),
    sa.Index("rota_run_state", "state", "ended_at"),
    **_OPTIONS,
)
sa.Table(
    "rota_key",
    _TABLES,
    sa.Column("id", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("job_id", sa.String(36), nullable=False),
    sa.Column("request", sa.Text(), nullable=False),
    sa.Column("until", _TIME, nullable=False),
    sa.Index("rota_key_until", "until"),
    **_OPTIONS,
)
sa.Table(
    "rota_expected",
    _TABLES,
    sa.Column("job_id", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("expect", sa.Double(), nullable=False),
    sa.Column("since", _TIME, nullable=False),
    sa.Column("overdue_at", _TIME),
    **_OPTIONS,
)
sa.Table(
    "rota_queue",
    _TABLES,
    sa.Column("name", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("paused", sa.Boolean(), nullable=False),
    sa.Column("cap", sa.Integer(), nullable=False),
    sa.Column("paused_by", sa.Text()),
    sa.Column("paused_reason", sa.Text()),
    sa.Column("paused_at", _TIME),
    **_OPTIONS,
)
sa.Table(
    "rota_handler",
    _TABLES,
    sa.Column("name", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("app", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("queue", sa.String(110), nullable=False),
    sa.Column("args_schema", _JSON, nullable=False),
    sa.Column("options", _JSON, nullable=False),
    sa.Column("seen_at", _TIME, nullable=False),
    **_OPTIONS,
)
sa.Table(
    "rota_served",
    _TABLES,
    sa.Column("queue", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("app", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("seen_at", _TIME, nullable=False),
    **_OPTIONS,
)
sa.Table(
    "rota_event",
    _TABLES,
    sa.Column("number", sa.BigInteger(), primary_key=True, autoincrement=False),
    sa.Column("type", sa.Text(), nullable=False),
    sa.Column("at", sa.Text(), nullable=False),
    sa.Column("queue", sa.String(110), nullable=False),
    sa.Column("job_id", sa.String(36)),
    sa.Column("scheduled_for", _TIME),
    sa.Column("name", sa.String(110)),
    sa.Column("handler", sa.String(255)),
    sa.Column("tenant", sa.String(110)),
    sa.Column("attempts", sa.Integer()),
    sa.Column("reason", sa.Text()),
    **_OPTIONS,
)
sa.Table(
    "rota_limit",
    _TABLES,
    sa.Column("name", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("rules", _JSON, nullable=False),
    **_OPTIONS,
)
sa.Table(
    "rota_access",
    _TABLES,
    sa.Column("id", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("username", sa.String(255), nullable=False),
    sa.Column("action", sa.Text(), nullable=False),
    sa.Column("handler", sa.String(255)),
    sa.Column("queue", sa.String(110)),
    sa.Column("tenant", sa.String(110)),
    **_OPTIONS,
)
sa.Table(
    "rota_member",
    _TABLES,
    sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), primary_key=True, autoincrement=True),
    sa.Column("kind", sa.Text(), nullable=False),
    sa.Column("state", sa.String(20), nullable=False),
    sa.Column("host", sa.Text(), nullable=False),
    sa.Column("pid", sa.Integer(), nullable=False),
    sa.Column("lease_s", sa.Float(), nullable=False),
    sa.Column("started_at", _TIME, nullable=False),
    sa.Column("beat_at", _TIME, nullable=False),
    sa.Column("watermark", sa.BigInteger(), nullable=False),
    sa.Column("stats", _JSON, nullable=False),
    sa.Column("version", sa.String(100), nullable=False),
    sa.Column("ended_at", _TIME),
    sqlite_autoincrement=True,
    **_OPTIONS,
)
_STORE = sa.Table(
    "rota_store",
    _TABLES,
    sa.Column("id", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("version", sa.Integer(), nullable=False),
    sa.Column("swept_at", _TIME),
    sa.Column("scanned_at", _TIME),
    sa.Column("kept_at", _TIME),
    sa.Column("keep_s", sa.Float()),
    **_OPTIONS,
)
_NUMBER = sa.Table(
    "rota_number",
    _TABLES,
    sa.Column("name", sa.String(110), primary_key=True, autoincrement=False),
    sa.Column("last", sa.BigInteger(), nullable=False),
    **_OPTIONS,
)


def upgrade() -> None:
    connection = op.get_bind()
    _TABLES.create_all(connection)
    if connection.execute(sa.select(_STORE.c.id)).first() is None:
        connection.execute(sa.insert(_NUMBER).values(name="number", last=0))
        connection.execute(sa.insert(_STORE).values(id=str(uuid.uuid4()), version=2))
    connection.execute(sa.update(_STORE).where(_STORE.c.version == 1).values(version=2))
