"""Lets a run keep its place in its limits while its handler goes on after `ctx.transaction()`.

Revision ID: 0603
Revises: 0602
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0603"
down_revision = "0602"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
