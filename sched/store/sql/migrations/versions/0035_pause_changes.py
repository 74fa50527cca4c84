"""The record of who has paused and resumed queues and limits, and why."""

from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0035"
down_revision = "0034"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}


def upgrade() -> None:
    sa.Table(
        "rota_pause_change",
        sa.MetaData(),
        sa.Column("id", sa.String(36), primary_key=True),
        *(sa.Column(name, sa.Text(), nullable=False) for name in ("target", "did", "changed_by")),
        sa.Column("changed_at", sa.String(27), nullable=False),
        sa.Column("reason", sa.Text()),
        sa.Column("tenant", sa.String(110)),
        **_OPTIONS,
    ).create(op.get_bind(), checkfirst=True)
