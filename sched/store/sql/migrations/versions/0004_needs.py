"""The table of the jobs that other jobs need. Members work without it, and refuse `needs` then."""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0004"
down_revision = "0003"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_NEED = sa.Table(
    "rota_need",
    sa.MetaData(),
    sa.Column("waiter", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("place", sa.Integer(), primary_key=True, autoincrement=False),
    sa.Column("member", sa.String(36), primary_key=True, autoincrement=False),
    sa.Column("regardless", sa.Boolean(), nullable=False),
    sa.Column("outcome", sa.String(20)),
    sa.Column("reason", sa.Text()),
    sa.Column("result", sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")),
    sa.Column("checked_at", sa.String(27)),
    sa.Index("rota_need_open", "outcome", "waiter", "place", "member"),
    sa.Index("rota_need_member", "member"),
    sa.Index("rota_need_checked", "checked_at"),
    **_OPTIONS,
)


def upgrade() -> None:
    _NEED.create(op.get_bind(), checkfirst=True)
    for index in _NEED.indexes:  # an earlier try may have failed halfway
        index.create(op.get_bind(), checkfirst=True)
