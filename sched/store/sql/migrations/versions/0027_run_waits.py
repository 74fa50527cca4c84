"""A run or step says in `waits_for` why it waits, and `sleeping` becomes a state.

Until now, times in the year 9999 have stood for that, and a sleeping run was `retrying`, with its wake-up time in `claimed_at`.
The dispatch numbers 0 and -1 of live runs become null.
"""

# ruff: noqa: S608 - the statements have only constants

import sqlalchemy as sa
from alembic import op

revision = "0027"
down_revision = "0026"

_FOREVER, _BEHIND = "'9999-12-01T00:00:00.000000Z'", "'9999-12-29T00:00:00.000000Z'"
_BEGUN = "coalesce(begun_at, scheduled_for)"
_ASLEEP = "state = 'retrying' and claimed_at = retry_at"

# No assignment reads a column that its statement changes, because MariaDB and MySQL would read the new value.
_UPDATES = (
    f"""update rota_run set state = 'sleeping', waits_for = 'signal', dispatch = null, claimed_at = {_BEGUN}, due_at = {_BEGUN},
    retry_at = null, ready_at = null where {_ASLEEP} and retry_at = {_FOREVER}""",
    f"update rota_run set state = 'sleeping', waits_for = 'time', dispatch = null, claimed_at = {_BEGUN} where {_ASLEEP}",
    "update rota_run set given_turn_at = claimed_at where state = 'held' and dispatch = -1",
    "update rota_run set waits_for = 'limit', dispatch = null where state = 'held'",
    f"update rota_run set waits_for = 'turn', ready_at = null where state = 'waiting' and ready_at = {_BEHIND}",
    "update rota_run set dispatch = null where state in ('waiting', 'retrying') and dispatch <= 0",
    f"update rota_step set until = null, waits_for = 'signal' where until = {_FOREVER}",
)


def upgrade() -> None:
    inspector = sa.inspect(op.get_bind())  # an earlier try may have failed halfway
    runs, steps = ({each["name"]: each for each in inspector.get_columns(name)} for name in ("rota_run", "rota_step"))
    if "waits_for" not in steps:
        op.add_column("rota_step", sa.Column("waits_for", sa.String(20)))
    for name, length in (("waits_for", 20), ("given_turn_at", 27)):
        if name not in runs:
            op.add_column("rota_run", sa.Column(name, sa.String(length)))
    if not runs["dispatch"]["nullable"]:
        with op.batch_alter_table("rota_run") as table:  # SQLite copies the table
            table.alter_column("dispatch", existing_type=sa.BigInteger(), nullable=True)
    for update in _UPDATES:
        op.execute(update)
