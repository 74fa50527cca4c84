"""An index that finds the running jobs for which a replacement has to wait."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0016"
down_revision = "0015"


def upgrade() -> None:
    if "rota_replaced_by" not in {each["name"] for each in sa.inspect(op.get_bind()).get_indexes("rota_replaced_job")}:
        op.create_index("rota_replaced_by", "rota_replaced_job", ["replacement"])
