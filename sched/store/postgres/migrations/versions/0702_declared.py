"""Lets an idempotency key hold for as long as its job lives.

Revision ID: 0702
Revises: 0701
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0702"
down_revision = "0701"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
