"""Lets notifications name the queue in which something is due.

Revision ID: 0605
Revises: 0604
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0605"
down_revision = "0604"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
