"""The tables of mailboxes, and of the notes of starts. Members work without them, except for Celery's worker."""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0008"
down_revision = "0007"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}


def upgrade() -> None:
    _create(
        "rota_mailbox_lease",
        sa.Column("id", sa.String(36), primary_key=True),
        sa.Column("lease", sa.String(36), nullable=False),
        sa.Column("until", sa.String(27), nullable=False),
        sa.Column("name", sa.Text(), nullable=False),
        sa.Index("rota_mailbox_lease_lease", "lease"),
    )
    _create(
        "rota_mailbox_binding",
        sa.Column("id", sa.String(36), primary_key=True),
        sa.Column("lease", sa.String(36), nullable=False),
        sa.Column("exchange", sa.String(36), nullable=False),
        sa.Column("routing_key", sa.Text(), nullable=False),
        sa.Index("rota_mailbox_binding_exchange", "exchange"),
    )
    _create(
        "rota_mailbox_letter",
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), primary_key=True),
        sa.Column("lease", sa.String(36), nullable=False),
        sa.Column("until", sa.String(27), nullable=False),
        sa.Column("body", sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb"), nullable=False),
        sa.Index("rota_mailbox_letter_lease", "lease", "until"),
    )
    _create(
        "rota_run_start",
        sa.Column("job_id", sa.String(36), primary_key=True),
        sa.Column("scheduled_for", sa.String(27), primary_key=True),
        sa.Column("attempt", sa.Integer(), nullable=False),
    )


def _create(name: str, *parts: sa.schema.SchemaItem) -> None:
    table = sa.Table(name, sa.MetaData(), *parts, **_OPTIONS)
    table.create(op.get_bind(), checkfirst=True)
    for index in table.indexes:  # an earlier try may have failed halfway
        index.create(op.get_bind(), checkfirst=True)
