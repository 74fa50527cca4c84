"""A company's own calendars, and the column that finds the schedules of a calendar."""

from typing import Any

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.mysql import LONGTEXT

revision = "0032"
down_revision = "0031"

_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")
    for option, value in {"engine": "InnoDB", "charset": "utf8mb4", "collate": "utf8mb4_bin"}.items()
}


def upgrade() -> None:
    """An earlier try may have failed after any of these steps."""
    sa.Table(
        "rota_calendar",
        sa.MetaData(),
        sa.Column("name", sa.String(110), primary_key=True),
        sa.Column("definition", sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb"), nullable=False),
        **_OPTIONS,
    ).create(op.get_bind(), checkfirst=True)
    if "calendar" not in {each["name"] for each in sa.inspect(op.get_bind()).get_columns("rota_job")}:
        op.add_column("rota_job", sa.Column("calendar", sa.String(110)))
    if "rota_job_calendar" not in {each["name"] for each in sa.inspect(op.get_bind()).get_indexes("rota_job")}:
        op.create_index(
            "rota_job_calendar", "rota_job", ["calendar", "id"], sqlite_where=sa.text("calendar is not null")
        )
