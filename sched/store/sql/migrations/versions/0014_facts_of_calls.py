"""Lets a call of children keep the facts that a redrive needs. Members of 0.5 work without knowing them."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0014"
down_revision = "0013"


def upgrade() -> None:
    present = {each["name"] for each in sa.inspect(op.get_bind()).get_columns("rota_step")}
    for name in ("tied", "timed_out"):
        if name not in present:  # an earlier try may have failed halfway
            op.add_column("rota_step", sa.Column(name, sa.Boolean()))
