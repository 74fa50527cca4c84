"""Records when a scheduler has last stored its `history_keep`. Members of 0.6 work without knowing that."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0017"
down_revision = "0016"


def upgrade() -> None:
    present = {each["name"] for each in sa.inspect(op.get_bind()).get_columns("rota_store")}
    if "keep_set_at" not in present:  # an earlier try may have failed halfway
        op.add_column("rota_store", sa.Column("keep_set_at", sa.String(27)))
