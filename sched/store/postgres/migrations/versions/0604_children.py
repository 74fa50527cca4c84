"""Lets a step wait for the jobs that it has called, and a submit send a signal.

Revision ID: 0604
Revises: 0603
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0604"
down_revision = "0603"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
