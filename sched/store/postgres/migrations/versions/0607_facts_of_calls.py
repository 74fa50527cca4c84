"""Lets a call of children keep the facts that a redrive needs.

Revision ID: 0607
Revises: 0606
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0607"
down_revision = "0606"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
