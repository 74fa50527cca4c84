"""Lets a notification say from which time to read its queue, because its commit may be slow.

Revision ID: 0606
Revises: 0605
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0606"
down_revision = "0605"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
