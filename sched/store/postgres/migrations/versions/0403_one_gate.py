"""Adds the facts that let a cancel, a key and a replacement reach every later start. It needs a stop.

Revision ID: 0403
Revises: 0402
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0403"
down_revision = "0402"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
