"""Locks out the releases before 0.8, which have other rules for job keys, cancels and `on_dead`. It needs a stop."""

from alembic import op

revision = "0022"
down_revision = "0021"


def upgrade() -> None:
    op.execute("update rota_member set state = 'dead', ended_at = beat_at where state = 'live'")
    op.execute("update rota_store set version = 6")
