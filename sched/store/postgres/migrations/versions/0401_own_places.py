"""Moves the facts that `key`, `errors`, `options` and `stats` held on the side to their own tables and columns. It needs a stop.

Revision ID: 0401
Revises: 0204
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0401"
down_revision = "0204"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
