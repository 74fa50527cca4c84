"""Counts the runs of each schedule, so that a `max_runs` that is added later includes them."""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0902"
down_revision = "0901"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    raise NotImplementedError("restore the backup from before the upgrade")
