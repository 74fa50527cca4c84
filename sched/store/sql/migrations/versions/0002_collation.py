"""The binary Unicode collation on MariaDB and MySQL. The server's default may lack characters, and ignore their case."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0002"
down_revision = "0001"

_TABLES = "access event expected handler job key limit member number queue run served store"
_OTHER_COLLATION = sa.text(
    "select table_name from information_schema.tables where table_schema = database() and table_collation <> 'utf8mb4_bin'"
)


def upgrade() -> None:
    connection = op.get_bind()
    if connection.dialect.name not in {"mysql", "mariadb"}:
        return
    ours = {f"rota_{name}" for name in _TABLES.split()}  # the database may have tables of the user, too
    for name in sorted(ours.intersection(connection.scalars(_OTHER_COLLATION))):
        op.execute(f"alter table {name} convert to character set utf8mb4 collate utf8mb4_bin")
