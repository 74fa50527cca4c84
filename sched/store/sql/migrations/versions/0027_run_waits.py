"""A run says in `waits_for` why it waits. Until now, times in the year 9999 have stood for that."""

import sqlalchemy as sa
from alembic import op

revision = "0027"
down_revision = "0025"


def upgrade() -> None:
    inspector = sa.inspect(op.get_bind())  # an earlier try may have failed halfway
    if "waits_for" not in {each["name"] for each in inspector.get_columns("rota_run")}:
        op.add_column("rota_run", sa.Column("waits_for", sa.String(20)))
    op.execute("update rota_run set waits_for = 'limit' where state = 'held'")
    op.execute(
        "update rota_run set waits_for = 'turn', ready_at = null"
        " where state = 'waiting' and ready_at = '9999-12-29T00:00:00.000000Z'"
    )
