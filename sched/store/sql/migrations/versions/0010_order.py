"""The column and the tables of order keys. Members of 0.4.0 work without knowing them."""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0010"
down_revision = "0009"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_KEY = sa.String(200)


def upgrade() -> None:
    _create(
        "rota_order_line",
        sa.Column("order_key", _KEY, primary_key=True),
        sa.Column("last", sa.BigInteger(), nullable=False),
    )
    _create(
        "rota_order_place",
        sa.Column("job_id", sa.String(36), primary_key=True),
        sa.Column("order_key", _KEY, nullable=False),
        sa.Column("position", sa.BigInteger(), nullable=False),
        sa.Column("release_on_dead", sa.Boolean(), nullable=False),
        sa.Column("died", sa.Boolean(), nullable=False),
        sa.Index("rota_order_place_line", "order_key", "position", "job_id"),
        sa.Index("rota_order_place_died", "died"),
    )
    _create(
        "rota_order_note",
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), primary_key=True),
        sa.Column("order_key", _KEY, nullable=False),
    )
    for table in ("rota_job", "rota_run"):
        if "order_key" not in {column["name"] for column in sa.inspect(op.get_bind()).get_columns(table)}:
            op.add_column(table, sa.Column("order_key", _KEY))


def _create(name: str, *parts: sa.schema.SchemaItem) -> None:
    table = sa.Table(name, sa.MetaData(), *parts, **_OPTIONS)
    table.create(op.get_bind(), checkfirst=True)
    for index in table.indexes:  # an earlier try may have failed halfway
        index.create(op.get_bind(), checkfirst=True)
