"""The index that finds the runs whose handlers go on after `ctx.transaction()`. They still count against their limits."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0012"
down_revision = "0011"


def upgrade() -> None:
    if "rota_run_goes_on" not in {index["name"] for index in sa.inspect(op.get_bind()).get_indexes("rota_run")}:
        op.create_index("rota_run_goes_on", "rota_run", ["goes_on"])
