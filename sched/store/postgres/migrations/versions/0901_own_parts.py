"""Job keys last from the end of their job, and the app's `on_dead` hears of every death. It needs a stop.

Revision ID: 0901
Revises: 0712
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0901"
down_revision = "0712"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
