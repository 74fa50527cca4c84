"""Adds the tables of the broker in the store, and records which broker the members use.

Revision ID: 0405
Revises: 0404
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0405"
down_revision = "0404"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
