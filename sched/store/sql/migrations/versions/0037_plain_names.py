"""Renames four columns and a table, so that each word has one meaning."""

import sqlalchemy as sa
from alembic import op

revision = "0037"
down_revision = "0036"

_COLUMNS = (
    ("rota_run", "limits", "limit_group"),
    ("rota_run", "given_turn_at", "promoted_at"),
    ("rota_step", "turn", "outcome_number"),
    ("rota_step", "after_turn", "after_outcome"),
)


def upgrade() -> None:
    """An earlier try may have failed after any of these steps."""
    for table, old, new in _COLUMNS:
        if old in {each["name"] for each in sa.inspect(op.get_bind()).get_columns(table)}:
            op.execute(f"alter table {table} rename column {old} to {new}")
    if sa.inspect(op.get_bind()).has_table("rota_mailbox_letter"):
        op.rename_table("rota_mailbox_letter", "rota_mailbox_message")
    indexes = {each["name"] for each in sa.inspect(op.get_bind()).get_indexes("rota_mailbox_message")}
    if "rota_mailbox_letter_lease" in indexes:
        op.drop_index("rota_mailbox_letter_lease", "rota_mailbox_message")
    if "rota_mailbox_message_lease" not in indexes:
        op.create_index("rota_mailbox_message_lease", "rota_mailbox_message", ["lease", "until"])
