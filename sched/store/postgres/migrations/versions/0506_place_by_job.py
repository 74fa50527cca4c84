"""Keeps lookups of a job's place away from the index of lines.

Revision ID: 0506
Revises: 0505
"""

from __future__ import annotations

from alembic import op

revision = "0506"
down_revision = "0505"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute("drop index rota.order_place_line")
    op.execute("create index order_place_line on rota.order_place (order_key, position, uuid_send(job_id))")


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
