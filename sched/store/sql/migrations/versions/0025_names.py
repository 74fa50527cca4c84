"""Renames two columns.

Clients before 0.8 do not check the schema's version. But they use these names, so they now fail before they store anything.
"""

import sqlalchemy as sa
from alembic import op

revision = "0025"
down_revision = "0024"


def upgrade() -> None:
    inspector = sa.inspect(op.get_bind())  # an earlier try may have failed halfway
    for table, old, new in (("rota_queue", "name", "queue"), ("rota_job", "recurring", "is_schedule")):
        if old in {each["name"] for each in inspector.get_columns(table)}:
            op.execute(f"alter table {table} rename column {old} to {new}")
