"""The column and the indexes that find urgent jobs and runs."""

import sqlalchemy as sa
from alembic import op

revision = "0034"
down_revision = "0033"

_INDEXES = {
    "rota_job": ["urgency", "queue", "is_schedule", "paused", "next_run_at"],
    "rota_run": ["urgency", "queue", "ready_at", "waits_for"],
}


def upgrade() -> None:
    """An earlier try may have failed after any of these steps."""
    for table, columns in _INDEXES.items():
        if "urgency" not in {each["name"] for each in sa.inspect(op.get_bind()).get_columns(table)}:
            op.add_column(table, sa.Column("urgency", sa.Integer()))
        if f"{table}_urgent" not in {each["name"] for each in sa.inspect(op.get_bind()).get_indexes(table)}:
            op.create_index(f"{table}_urgent", table, columns, sqlite_where=sa.text("urgency is not null"))
