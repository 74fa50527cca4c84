"""Lists read the rows of one tenant without those of others, and know the schedules that have ended.

Earlier releases have kept only a hash of an ended schedule's name, so the new table begins empty.
"""

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0031"
down_revision = "0030"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}
_INDEXES = (
    ("rota_job", "tenant", ["tenant", "id"]),
    ("rota_run", "tenant", ["tenant", "scheduled_for", "job_id"]),
    ("rota_ended_schedule", "ended", ["ended_at"]),
    ("rota_ended_schedule", "tenant", ["tenant", "ended_at"]),
)


def upgrade() -> None:
    sa.Table(
        "rota_ended_schedule",
        sa.MetaData(),
        sa.Column("job_id", sa.String(36), primary_key=True),
        sa.Column("queue", sa.String(110), nullable=False),
        sa.Column("handler", sa.String(255), nullable=False),
        sa.Column("ended_at", sa.String(27), nullable=False),
        sa.Column("name", sa.String(110)),
        sa.Column("tenant", sa.String(110)),
        sa.Column("schedule", sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")),
        **_OPTIONS,
    ).create(op.get_bind(), checkfirst=True)
    for table, suffix, columns in _INDEXES:
        present = sa.inspect(op.get_bind()).get_indexes(table)  # an earlier try may have failed halfway
        if f"{table}_{suffix}" not in {each["name"] for each in present}:
            where = sa.text("tenant is not null") if suffix == "tenant" else None
            op.create_index(f"{table}_{suffix}", table, columns, sqlite_where=where)
