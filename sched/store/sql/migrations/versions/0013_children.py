"""The columns for the calls of children, and for the signals of submits. Members of 0.5 work without knowing them."""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0013"
down_revision = "0012"


def upgrade() -> None:
    long = sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")
    _add("rota_step", {"call_id": sa.String(36), "fingerprints": long}, "rota_step_call", ["call_id"])
    columns = {"start": long, "follows": sa.Boolean(), "founder": sa.Boolean()}
    _add("rota_signal", columns, "rota_signal_unread", ["follows", "taken_by", "job_id"])


def _add(table: str, columns: dict[str, Any], index: str, indexed: list[str]) -> None:
    """Adds what is missing, because an earlier try may have failed halfway."""
    schema = sa.inspect(op.get_bind())
    for name in [name for name in columns if name not in {each["name"] for each in schema.get_columns(table)}]:
        op.add_column(table, sa.Column(name, columns[name]))
    if index not in {each["name"] for each in schema.get_indexes(table)}:
        op.create_index(index, table, indexed)
