"""Sending or taking a signal does not read the other signals of its job."""

import sqlalchemy as sa
from alembic import op

revision = "0036"
down_revision = "0035"

_INDEXES = {
    "rota_signal_latest": ["job_id", "sent_at", "number"],
    "rota_signal_next": ["job_id", "taken_by", "signal_name", "sent_at", "signal_key"],
}


def upgrade() -> None:
    """An earlier try may have failed after any of these steps."""
    if "number" not in {each["name"] for each in sa.inspect(op.get_bind()).get_columns("rota_signal")}:
        op.add_column("rota_signal", sa.Column("number", sa.BigInteger()))
    for name, columns in _INDEXES.items():
        if name not in {each["name"] for each in sa.inspect(op.get_bind()).get_indexes("rota_signal")}:
            op.create_index(name, "rota_signal", columns)
