"""The columns for the errors and checkpoints of steps. Members of 0.5 work without knowing them."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0011"
down_revision = "0010"


def upgrade() -> None:
    there = {column["name"] for column in sa.inspect(op.get_bind()).get_columns("rota_step")}
    for column in (
        sa.Column("turn", sa.BigInteger()),
        sa.Column("after_turn", sa.BigInteger()),
        sa.Column("call_of", sa.String(200)),
        sa.Column("error", sa.Text()),
        sa.Column("attempts", sa.Integer()),
        sa.Column("checkpoint", sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")),
    ):
        if column.name not in there:  # an earlier try may have failed halfway
            op.add_column("rota_step", column)
