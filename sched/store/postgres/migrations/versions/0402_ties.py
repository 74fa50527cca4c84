"""Moves `app`, `needs`, `after` and `dead` from `policy` to columns of their own. It needs a stop.

Revision ID: 0402
Revises: 0401
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0402"
down_revision = "0401"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
