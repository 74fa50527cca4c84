"""Deadlines, and the runs that have missed theirs."""

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0033"
down_revision = "0032"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_TIME = sa.String(27)
_JSON = sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")


def upgrade() -> None:
    """An earlier try may have failed after any of these steps."""
    watch = sa.Table(
        "rota_watch",
        sa.MetaData(),
        sa.Column("job_id", sa.String(36), primary_key=True),
        sa.Column("extra", _TIME, primary_key=True),
        sa.Column("policy", _JSON, nullable=False),
        *(sa.Column(name, _TIME, nullable=False) for name in ("due_at", "since", "low_at")),
        sa.Column("judged_at", _TIME),
        sa.Index("rota_watch_due", "due_at"),
        **_OPTIONS,
    )
    late = sa.Table(
        "rota_late",
        sa.MetaData(),
        sa.Column("id", sa.String(36), primary_key=True),
        sa.Column("job_id", sa.String(36), nullable=False),
        *(sa.Column(name, _TIME, nullable=False) for name in ("scheduled_for", "deadline_at")),
        sa.Column("handler", sa.String(255), nullable=False),
        sa.Column("queue", sa.String(110), nullable=False),
        sa.Column("overdue", sa.Boolean(), nullable=False),
        sa.Column("tenant", sa.String(110)),
        sa.Column("ticks", sa.Integer()),
        sa.Column("policy", _JSON),
        sa.Column("reported_at", _TIME),
        sa.Column("reason", sa.Text()),
        sa.Index("rota_late_job", "job_id", "scheduled_for"),
        sa.Index("rota_late_reported", "reported_at"),
        **_OPTIONS,
    )
    for table in (watch, late):
        table.create(op.get_bind(), checkfirst=True)
        for index in table.indexes:
            index.create(op.get_bind(), checkfirst=True)
