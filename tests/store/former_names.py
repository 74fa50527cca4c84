"""Statements that give an SQL store the names that it had before migration 0037.

A test needs them if it lowers the version of a current store, because the earlier migrations use these names.
"""

RESTORE_FORMER_NAMES = (
    "alter table rota_run rename column limit_group to limits",
    "alter table rota_run rename column promoted_at to given_turn_at",
    "alter table rota_step rename column outcome_number to turn",
    "alter table rota_step rename column after_outcome to after_turn",
    "alter table rota_mailbox_message rename to rota_mailbox_letter",
)
