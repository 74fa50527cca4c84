"""Counts the runs of each schedule, so that a `max_runs` that is added later includes them."""

import sqlalchemy as sa
from alembic import op

revision = "0023"
down_revision = "0022"


def upgrade() -> None:
    present = {each["name"] for each in sa.inspect(op.get_bind()).get_columns("rota_job")}
    if "runs" not in present:  # an earlier try may have failed halfway
        op.add_column("rota_job", sa.Column("runs", sa.Integer()))
