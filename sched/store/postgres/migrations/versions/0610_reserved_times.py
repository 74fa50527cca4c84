"""Lets `rota.submit` refuse the due times that stand for waiting.

Revision ID: 0610
Revises: 0609
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0610"
down_revision = "0609"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
