"""Keeps older clients from redriving a run that may have undone its steps.

Revision ID: 0612
Revises: 0611
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0612"
down_revision = "0611"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
