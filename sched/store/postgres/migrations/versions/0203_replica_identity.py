"""A replica identity for each table without a primary key. Postgres refuses updates and deletes in a published table that has none.

This changes only the catalog. `create_history_days.py` does the same for new days.

Revision ID: 0203
Revises: 0202
"""

from __future__ import annotations

from alembic import op

revision = "0203"
down_revision = "0202"
branch_labels = None
depends_on = None

# History comes first, because members lock it before its days.
_SET = """
do $$ declare day regclass; begin
  alter table rota.history replica identity {identity};
  for day in select inhrelid from pg_inherits where inhparent = 'rota.history'::regclass loop
    execute concat('alter table ', day, ' replica identity {identity}');
  end loop;
  alter table rota.access replica identity {identity};
  alter table rota.store replica identity {identity};
end $$
"""


def upgrade() -> None:
    op.execute(_SET.format(identity="full"))


def downgrade() -> None:
    op.execute(_SET.format(identity="default"))
