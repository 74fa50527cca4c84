"""Searches the text of a query once for all the jobs that it submits.

Revision ID: 0507
Revises: 0506
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0507"
down_revision = "0506"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
