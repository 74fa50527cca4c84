"""Lets a step name its asyncio task. Members of 0.5 work without knowing that."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0015"
down_revision = "0014"


def upgrade() -> None:
    present = {each["name"] for each in sa.inspect(op.get_bind()).get_columns("rota_step")}
    if "tasks" not in present:  # an earlier try may have failed halfway
        op.add_column("rota_step", sa.Column("tasks", sa.Text()))
