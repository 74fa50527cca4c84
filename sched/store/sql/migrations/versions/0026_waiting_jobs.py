"""Stores in `waits_for` why a job waits. It replaces the flag `held` and two reserved due times.

MariaDB and MySQL commit at each change of a table. So each step can be repeated, and `held` goes last.
"""

import sqlalchemy as sa
from alembic import op

revision = "0026"
down_revision = "0025"

_CHECK, _INDEX = "rota_job_waits_for_others", "rota_job_due"
# A job without needs or an order key may have a reserved time as its own.
_UPDATES = (
    "update rota_job set waits_for = 'jobs', next_run_at = null where needs is not null and next_run_at = '9999-12-30T00:00:00.000000Z'",
    "update rota_job set waits_for = 'turn', next_run_at = null where order_key is not null and next_run_at = '9999-12-29T00:00:00.000000Z'",
    "update rota_job set waits_for = 'limit' where held",
)


def upgrade() -> None:
    inspector = sa.inspect(op.get_bind())
    columns = {each["name"] for each in inspector.get_columns("rota_job")}
    if "held" not in columns:
        return
    if _INDEX in {each["name"] for each in inspector.get_indexes("rota_job")}:
        op.drop_index(_INDEX, "rota_job")
    with op.batch_alter_table("rota_job") as table:
        if _CHECK in {each["name"] for each in inspector.get_check_constraints("rota_job")}:
            table.drop_constraint(_CHECK, type_="check")
        if "waits_for" not in columns:
            table.add_column(sa.Column("waits_for", sa.String(20)))
        table.alter_column("next_run_at", nullable=True, existing_type=sa.String(27))
    for update in _UPDATES:
        op.execute(update)
    with op.batch_alter_table("rota_job") as table:
        table.create_check_constraint(_CHECK, "needs is null or next_run_at is null")
        table.create_index(_INDEX, ["queue", "is_schedule", "paused", "waits_for", "next_run_at"])
        table.drop_column("held")
