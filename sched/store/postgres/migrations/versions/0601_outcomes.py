"""Stores the errors and checkpoints of steps, and refuses a signal whose run ends before its commit.

Revision ID: 0601
Revises: 0507
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0601"
down_revision = "0507"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
