"""Lets the commit of a user's transaction decide whether to notify the schedulers.

Revision ID: 0502
Revises: 0501
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0502"
down_revision = "0501"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
