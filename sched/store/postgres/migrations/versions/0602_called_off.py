"""Keeps a job that was cancelled or replaced from blocking its order key.

Revision ID: 0602
Revises: 0601
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0602"
down_revision = "0601"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
