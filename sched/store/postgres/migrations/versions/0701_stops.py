"""An index that finds the running jobs for which a replacement has to wait.

Revision ID: 0701
Revises: 0612
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0701"
down_revision = "0612"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
