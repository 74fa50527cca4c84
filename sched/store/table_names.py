"""The names of the stores' tables, without their prefix. Tests compare them with the schemas."""

from collections.abc import Sequence
from typing import NamedTuple


class Table(NamedTuple):
    """A table as SQL names it, with its columns, and those by which an index finds a row."""

    name: str
    columns: Sequence[str]
    key: Sequence[str]


_OF_JOBS = (
    *(
        "job",
        "run",
        "key",
        "need",
        "step",
        "signal",
        "stream",
        "expected",
        "watch",
        "late",
        "event",
        "recipient",
        "job_end",
        "handler",
        "served",
        "run_checkpoint",
        "run_start",
        "pause",
        "pause_change",
        "ended_schedule",
        "calendar",
    ),
    *("former_name", "former_key", "applied_schedule", "replaced_job", "key_runner", "latest_start", "regating"),
    *("mailbox_lease", "mailbox_binding", "mailbox_message"),
    *("order_line", "order_place", "order_note"),
)
POSTGRES_CONTENT = (*_OF_JOBS, "dead", "history", "limits", "run_progress", "cancelled_run")
SQL_CONTENT = (*_OF_JOBS, "limit")
"""The tables that jobs and workers fill. A store still works after someone has emptied them."""

POSTGRES = (
    *POSTGRES_CONTENT,
    *("queue", "access", "member", "duty", "store", "migration", "notice"),
    *("broker_in_use", "broker_message", "broker_queue", "broker_consumer"),
)
"""All tables of the Postgres store, apart from the days of history."""
