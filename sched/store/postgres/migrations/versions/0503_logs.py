"""Limits the logs among the errors of a run, and gives the latest to `on_dead`.

Revision ID: 0503
Revises: 0502
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0503"
down_revision = "0502"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
