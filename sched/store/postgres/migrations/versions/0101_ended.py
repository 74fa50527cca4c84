"""An index of ended members. Each sweep looks for the latest ones, and autoscaling leaves thousands of older ones.

Revision ID: 0101
Revises: 0021
"""

from __future__ import annotations

from alembic import op

revision = "0101"
down_revision = "0021"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute("create index member_ended on rota.member (ended_at) where state <> 'live'")


def downgrade() -> None:
    op.execute("drop index rota.member_ended")
