"""A trigger that stores the job for `on_dead` in the transaction of each death, whichever member writes it.

Revision ID: 0201
Revises: 0101
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0201"
down_revision = "0101"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    op.execute("drop function rota.react_to_death cascade")
