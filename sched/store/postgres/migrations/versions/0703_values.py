"""Stores the order of the keys in arguments, meta, results, checkpoints and signals. Members of 0.6 work without knowing it.

Revision ID: 0703
Revises: 0702
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0703"
down_revision = "0702"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
