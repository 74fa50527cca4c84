"""The table of the jobs that other jobs need, and a trigger that keeps any client from making a waiting job due.

Revision ID: 0204
Revises: 0203
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0204"
down_revision = "0203"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    op.execute("drop function rota.keep_waiting cascade; drop table rota.need")
