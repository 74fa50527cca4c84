"""`rota.submit` adds months and days by the calendar, as Postgres does.

Revision ID: 0202
Revises: 0201
"""

from __future__ import annotations

from pathlib import Path

from alembic import op

revision = "0202"
down_revision = "0201"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.execute(Path(__file__).with_suffix(".sql").read_text(encoding="utf-8"))


def downgrade() -> None:
    """Keeps the function: it has the same parameters, so it works with the schema before."""
