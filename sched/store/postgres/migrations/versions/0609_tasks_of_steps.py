"""Lets a step name its asyncio task.

Revision ID: 0609
Revises: 0608
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0609"
down_revision = "0608"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
