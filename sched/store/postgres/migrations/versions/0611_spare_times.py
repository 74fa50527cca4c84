"""Lets `rota.submit` refuse the whole second of each reserved time, so that a new kind of waiting needs no migration.

Revision ID: 0611
Revises: 0610
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0611"
down_revision = "0610"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
