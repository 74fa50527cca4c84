"""Adds the tables of steps and signals, and the function that sends a signal.

Revision ID: 0504
Revises: 0503
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0504"
down_revision = "0503"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
