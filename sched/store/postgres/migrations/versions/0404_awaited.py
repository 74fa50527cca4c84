"""Tells the clients that wait for a job of its end, and lets `rota.submit` take larger arguments.

Revision ID: 0404
Revises: 0403
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0404"
down_revision = "0403"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
