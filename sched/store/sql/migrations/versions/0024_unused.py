"""Drops the columns that only the processes of earlier releases have used."""

import sqlalchemy as sa
from alembic import op

revision = "0024"
down_revision = "0023"


def upgrade() -> None:
    inspector = sa.inspect(op.get_bind())  # an earlier try may have failed halfway
    if "rota_run_goes_on" in {each["name"] for each in inspector.get_indexes("rota_run")}:
        op.drop_index("rota_run_goes_on", "rota_run")
    for table, unused in (("rota_run", {"goes_on"}), ("rota_step", {"tied", "tasks"})):
        for name in sorted(unused & {each["name"] for each in inspector.get_columns(table)}):
            op.drop_column(table, name)
