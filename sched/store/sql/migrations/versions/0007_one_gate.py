"""Adds the facts that let a key and a replacement reach every later start. It needs a stop.

Each step can be repeated, because MariaDB and MySQL commit at each change of a table.
"""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0007"
down_revision = "0006"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_COLUMNS: list[tuple[str, str, Any]] = [
    ("rota_job", "reported_handler", sa.String(255)),
    ("rota_run", "reported_handler", sa.String(255)),
    ("rota_need", "own", sa.Boolean()),
    ("rota_need", "leaf", sa.Boolean()),
    ("rota_job", "members_paused", sa.Boolean()),
]


def upgrade() -> None:
    connection = op.get_bind()
    sa.Table(
        "rota_former_key",
        sa.MetaData(),
        sa.Column("job_id", sa.String(36), primary_key=True, autoincrement=False),
        sa.Column("id", sa.String(36), nullable=False),
        sa.Column("request", sa.Text(), nullable=False),
        **_OPTIONS,
    ).create(connection, checkfirst=True)
    sa.Table(
        "rota_latest_start",
        sa.MetaData(),
        sa.Column("scope", sa.String(36), primary_key=True, autoincrement=False),
        sa.Column("began", sa.Double(), nullable=False),
        sa.Column("matters", sa.Double(), nullable=False),
        **_OPTIONS,
    ).create(connection, checkfirst=True)
    for table, name, kind in _COLUMNS:
        if name not in {column["name"] for column in sa.inspect(connection).get_columns(table)}:
            op.add_column(table, sa.Column(name, kind))
    op.execute("update rota_member set state = 'dead', ended_at = beat_at where state = 'live'")
    op.execute("update rota_store set version = 5")
