"""Keeps older clients from redriving parents and children.

Revision ID: 0608
Revises: 0607
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0608"
down_revision = "0607"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
