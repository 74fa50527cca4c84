"""Adds the tables of mailboxes, and of the notes of starts.

Revision ID: 0501
Revises: 0405
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0501"
down_revision = "0405"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
