"""The tables of steps and signals. Members of 0.4.0 work without knowing them."""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0009"
down_revision = "0008"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_JSON, _TIME, _NAME = sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb"), sa.String(27), sa.String(200)


def upgrade() -> None:
    _create(
        "rota_step",
        sa.Column("job_id", sa.String(36), primary_key=True),
        sa.Column("scheduled_for", _TIME, primary_key=True),
        sa.Column("step_name", _NAME, primary_key=True),
        sa.Column("number", sa.BigInteger(), nullable=False),
        sa.Column("begun_at", _TIME, nullable=False),
        sa.Column("checked_at", _TIME, nullable=False),
        sa.Column("ended_at", _TIME),
        sa.Column("result", _JSON),
        sa.Column("until", _TIME),
        sa.Column("signals", _JSON),
        sa.Column("signal_name", _NAME),
        sa.Index("rota_step_checked", "checked_at"),
    )
    _create(
        "rota_signal",
        sa.Column("job_id", sa.String(36), primary_key=True),
        sa.Column("signal_key", _NAME, primary_key=True),
        sa.Column("signal_name", _NAME, nullable=False),
        sa.Column("value", _JSON, nullable=False),
        sa.Column("sent_at", _TIME, nullable=False),
        sa.Column("sent_by", sa.Text(), nullable=False),
        sa.Column("checked_at", _TIME, nullable=False),
        sa.Column("scheduled_for", _TIME),
        sa.Column("taken_by", _NAME),
        sa.Index("rota_signal_checked", "checked_at"),
    )


def _create(name: str, *parts: sa.schema.SchemaItem) -> None:
    table = sa.Table(name, sa.MetaData(), *parts, **_OPTIONS)
    table.create(op.get_bind(), checkfirst=True)
    for index in table.indexes:  # an earlier try may have failed halfway
        index.create(op.get_bind(), checkfirst=True)
