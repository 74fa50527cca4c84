"""The tables of the SQL store, in types that every database has.

Times are RFC 3339 text in UTC with microseconds. So they compare like times in every database, and people can read
them. JSON values are text, too. `run` holds live, dead and ended runs, so a run keeps its one row until history is
deleted.

A change here needs a migration, too (docs/contributing/compatibility.md).
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from typing import Any

import sqlalchemy as sa
from rota.sched.model import waits
from rota.sched.model.job import INHERITED
from rota.sched.model.limits import GATES_LIMIT
from rota.sched.model.run import Run
from rota.sched.model.states import is_admitted, states_that
from rota.sched.model.urgent import priority_of
from sqlalchemy.dialects.mysql import LONGTEXT
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.access import Right
lazy from rota.sched.model.job import NewJob

VERSION = 6
"""The version of the schema. Nodes refuse any other, so the first migration of each release raises it."""

metadata = sa.MetaData()

CHARSET, COLLATION = "utf8mb4", "utf8mb4_bin"
_OPTIONS: dict[str, Any] = {
    f"{dialect}_{option}": value
    for dialect in ("mysql", "mariadb")  # SQLAlchemy reads only the options that are named after the URL's scheme
    for option, value in {"engine": "InnoDB", "charset": CHARSET, "collate": COLLATION}.items()
}

_HASH = 36
_JSON = sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb")
_TYPES = {
    **dict.fromkeys(("job_id", "id", "waiter", "member", "replacement", "after_job", "predecessor"), sa.String(36)),
    **dict.fromkeys(("name", "app", "queue", "tenant", "name_scope", "calendar"), sa.String(110)),
    **dict.fromkeys(("state", "outcome", "needs", "waits_for"), sa.String(20)),
    **dict.fromkeys(("step_name", "signal_name", "signal_key", "taken_by", "order_key", "call_of"), sa.String(200)),
    "call_id": sa.String(36),
    **dict.fromkeys(("fingerprints", "start"), _JSON),
    "version_num": sa.String(32),
    "limit_group": sa.String(GATES_LIMIT),
    **dict.fromkeys(("handler", "amqp_user", "reported_handler"), sa.String(255)),
    **dict.fromkeys(
        ("args", "policy", "schedule", "errors", "lineage", "result", "checkpoint", "stats", "changes"), _JSON
    ),
    **dict.fromkeys(
        ("options", "args_schema", "declarations", "definition", "trends", "memories", "value", "body", "signals"),
        _JSON,
    ),
    **dict.fromkeys(("dispatch", "scheduler", "fence", "owner", "watermark", "last"), sa.BigInteger()),
    **dict.fromkeys(("number", "position", "outcome_number", "after_outcome"), sa.BigInteger()),
    **dict.fromkeys(
        ("attempt", "attempts", "losses", "audits", "missed", "runs", "runs_left", "version", "pid", "cap", "place"),
        sa.Integer(),
    ),
    **dict.fromkeys(
        ("catchup", "cancel_requested", "paused", "is_schedule", "regardless", "again", "own"),
        sa.Boolean(),
    ),
    **dict.fromkeys(("lease_s", "keep_s", "pause_s"), sa.Float()),
    **dict.fromkeys(("expect", "began", "matters", "cost"), sa.Double()),
    **dict.fromkeys(("scope", "lease", "exchange"), sa.String(36)),
    **dict.fromkeys(("members_paused", "leaf", "release_on_dead", "died", "follows", "founder"), sa.Boolean()),
    **dict.fromkeys(("timed_out", "overdue"), sa.Boolean()),
    "ticks": sa.Integer(),
    "extra": sa.String(27),
    **dict.fromkeys(("scheduled_for", "until", "unknown_since", "since", "after_tick", "paused_until"), sa.String(27)),
}


def remedy_for(version: int) -> str | None:
    """The remedy if this release cannot use a schema with this version. None if it can."""
    return None if version == VERSION else "run `rota migrate`" if version < VERSION else "upgrade Rota on this host"


def key_id(key: str, scope: str = "", tenant: str | None = None) -> str:
    """A hash of a job key and its scope, and then the tenant. Their text would be too long for an index."""
    return hashlib.sha256(f"{scope}\0{key}".encode()).hexdigest()[:_HASH] + (tenant or "")


def tenant_in(id_: str) -> str | None:
    """The tenant in a result of `key_id`."""
    return id_[_HASH:] or None


def of_tenants(table: sa.Table, id_: str) -> sa.ColumnElement[bool]:
    """The condition that a row has this id, which has no tenant, with some tenant."""
    return (table.c.id > id_) & (table.c.id < f"{int(id_, 16) + 1:0{_HASH}x}")


def former_id(name: str, tenant: str | None) -> str:
    return key_id(name, "former names", tenant)


def applied_id(name: str, tenant: str | None) -> str:
    return key_id(name, "declared schedules", tenant)


def runner_id(job: NewJob) -> str:
    return key_id(str(job.key), f"running job of {job.scope}", job.tenant)


def json_text(value: Any) -> str | None:
    """The text for a JSON column."""
    return None if value is None else json.dumps(value, ensure_ascii=False)


def right_row(right: Right) -> dict[str, str | None]:
    """The row of a right in `access`. Its id is a hash, so that a right exists only once."""
    names = ("amqp_user", "action", "handler", "queue", "tenant")
    return {"id": hashlib.sha256(json.dumps(right).encode()).hexdigest()[:36], **dict(zip(names, right, strict=True))}


def _column(name: str, **options: object) -> sa.Column[object]:
    kind = _TYPES.get(name, sa.String(27) if name.endswith("_at") else sa.Text())
    return sa.Column(name, kind, **options)  # type: ignore[arg-type]


def _table(name: str, key: str, required: str, optional: str = "", *more: sa.schema.SchemaItem) -> sa.Table:
    """A table with the columns of its primary key, the other required ones, and the optional ones."""
    return sa.Table(
        f"rota_{name}",
        metadata,
        *(_column(each, primary_key=True, autoincrement=False) for each in key.split()),
        *(_column(each, nullable=False) for each in required.split()),
        *(_column(each) for each in optional.split()),
        *more,
        **_OPTIONS,
    )


def _by_key(name: str, required: str, *more: sa.schema.SchemaItem, key: str = "id") -> sa.Table:
    """A table whose `id` comes from `key_id`. Each row gets the tenant of its id in a column, too."""

    def tenant(context: Any) -> str | None:
        return tenant_in(context.get_current_parameters()["id"])

    return sa.Table(
        f"rota_{name}",
        metadata,
        *(
            sa.Column(each, sa.String(150), primary_key=each == key, nullable=False)
            if each == "id"
            else _column(each, primary_key=each == key, nullable=False)
            for each in (key, *required.split())
        ),
        _column("tenant", default=tenant),
        *more,
        **_OPTIONS,
    )


def _numbered(name: str, required: str, *more: sa.schema.SchemaItem, **options: Any) -> sa.Table:
    """A table whose rows get their `id` from the database."""
    number = sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), primary_key=True)
    others = (_column(each, nullable=False) for each in required.split())
    return sa.Table(f"rota_{name}", metadata, number, *others, *more, **_OPTIONS, **options)


def _by_tenant(table: str, *columns: str) -> sa.Index:
    """The index of a tenant's rows. MariaDB and MySQL have no partial indexes, so there it has all rows."""
    return sa.Index(f"rota_{table}_tenant", "tenant", *columns, sqlite_where=sa.text("tenant is not null"))


def urgency_of(row: Mapping[str, Any]) -> int | None:
    """The column `urgency` of a job or run: its priority, unless that is 0 or the run has ended."""
    return None if row.get("ended_at") else priority_of(row.get("policy")) or None


def _by_urgency(table: str, *columns: str) -> tuple[sa.Column[int], sa.Index]:
    """The column `urgency`, which each insert fills, and its index. An update of `policy` has to set it, too."""
    column = sa.Column("urgency", sa.Integer(), default=lambda context: urgency_of(context.get_current_parameters()))
    where = sa.text("urgency is not null")
    return column, sa.Index(f"rota_{table}_urgent", "urgency", "queue", *columns, sqlite_where=where)


def _except(names: Iterable[str], others: str) -> str:
    return " ".join(name for name in names if name not in others.split())


_JOB_REQUIRED = "queue handler args scheduled_for created_at is_schedule paused version"
job = _table(
    "job",
    "id",
    _JOB_REQUIRED,
    f"{_except(INHERITED, _JOB_REQUIRED)} schedule name request runs_left zone_data ahead"
    " members_paused changes needs missed runs next_run_at waits_for name_scope calendar",
    *_by_urgency("job", "is_schedule", "paused", "next_run_at"),
    _by_tenant("job", "id"),
    sa.Index("rota_job_calendar", "calendar", "id", sqlite_where=sa.text("calendar is not null")),
    sa.Index("rota_job_due", "queue", "is_schedule", "paused", "waits_for", "next_run_at"),
    sa.UniqueConstraint("name", "name_scope", name="rota_job_name"),
    sa.CheckConstraint("needs is null or next_run_at is null", "rota_job_waits_for_others"),
)
"""Jobs that have not ended.

`name_scope` is the tenant of a job with a name, and empty if it has none. A unique index would ignore a null.
`calendar` repeats the name in `schedule`, for the index.
`ahead` has the first and the last tick that already ran before the clock was set back.
`sched/store/postgres/schema.sql` explains `next_run_at` and `waits_for`.
"""

_RUN_REQUIRED = "state queue handler args due_at catchup audits attempt losses cancel_requested"
run = _table(
    "run",
    "job_id scheduled_for",
    _RUN_REQUIRED,
    _except(Run._fields, f"job_id scheduled_for {_RUN_REQUIRED}"),
    sa.Index("rota_run_ready", "queue", "ready_at"),
    sa.Index("rota_run_state", "state", "ended_at"),
    sa.Index("rota_run_ended", "ended_at"),
    sa.Index("rota_run_held", "waits_for", "limit_group", "due_at"),
    *_by_urgency("run", "ready_at", "waits_for"),
    _by_tenant("run", "scheduled_for", "job_id"),
)
"""Live, dead and ended runs."""
key = _by_key("key", "job_id request until", sa.Index("rota_key_until", "until"))
"""Job keys. A guard (`sched/store/postgres/schema.sql`) has an empty `job_id`, but an `until`."""
run_checkpoint = _table("run_checkpoint", "job_id scheduled_for", "value")
former_name = _by_key("former_name", "job_id until")
applied_schedule = _by_key("applied_schedule", "memories")
replaced_job = _table("replaced_job", "job_id", "replacement", "", sa.Index("rota_replaced_by", "replacement"))
key_runner = _by_key("key_runner", "job_id")
latest_start = _table("latest_start", "scope", "began matters", "cost")
"""For each rate limit, or key of one, the time at which its latest run began (`sched/model/limits/rates_at_start.py`)."""
former_key = _by_key("former_key", "id request", key="job_id")
regating = _table("regating", "name", "again", "after_job after_tick")
"""`sched/store/postgres/schema.sql` explains the tables from `run_checkpoint` to here.

Each `id` comes from one of the functions above.
"""
ended_schedule = _table(
    "ended_schedule",
    "job_id",
    "queue handler ended_at",
    "name tenant schedule",
    sa.Index("rota_ended_schedule_ended", "ended_at"),
    _by_tenant("ended_schedule", "ended_at"),
)
"""The schedules that have left `job`, for as long as the store has one of their runs."""
calendar = _table("calendar", "name", "definition")
"""The calendars that schedules can name, besides the codes of the package `holidays`."""
expected = _table("expected", "job_id", "expect since", "overdue_at")
"""The schedules that have to succeed within some time (`expect`), and since when each is overdue, if it is."""
watch = _table("watch", "job_id extra", "policy due_at since low_at", "judged_at", sa.Index("rota_watch_due", "due_at"))
late = _table(
    "late",
    "id",
    "job_id scheduled_for deadline_at handler queue overdue",
    "tenant ticks policy reported_at reason",
    sa.Index("rota_late_job", "job_id", "scheduled_for"),
    sa.Index("rota_late_reported", "reported_at"),
)
"""`sched/store/postgres/schema.sql` explains `watch` and `late`."""
need = _table(
    "need",
    "waiter place member",
    "regardless",
    "outcome reason result checked_at own leaf",
    sa.Index("rota_need_open", "outcome", "waiter", "place", "member"),
    sa.Index("rota_need_member", "member"),
    sa.Index("rota_need_checked", "checked_at"),
)
"""The edges between jobs and the jobs that they need. `sched/store/postgres/schema.sql` explains the columns."""

mailbox_lease = _table(
    "mailbox_lease",
    "id",
    "lease until",
    "",
    sa.Column("name", sa.Text(), nullable=False),
    sa.Index("rota_mailbox_lease_lease", "lease"),
)
mailbox_binding = _table(
    "mailbox_binding", "id", "lease exchange routing_key", "", sa.Index("rota_mailbox_binding_exchange", "exchange")
)
"""In `mailbox_lease` and `mailbox_binding`, `id` and `exchange` are hashes, because MariaDB and MySQL ignore trailing spaces."""
mailbox_message = _numbered(
    "mailbox_message", "lease until body", sa.Index("rota_mailbox_message_lease", "lease", "until")
)
run_start = _table("run_start", "job_id scheduled_for", "attempt")
"""For the worker of another framework, the latest attempt of each run whose task has really started."""

step = _table(
    "step",
    "job_id scheduled_for step_name",
    "number begun_at checked_at",
    "ended_at result until signals signal_name outcome_number after_outcome call_of error attempts checkpoint call_id "
    "fingerprints timed_out waits_for",
    sa.Index("rota_step_checked", "checked_at"),
    sa.Index("rota_step_call", "call_id"),
)
signal = _table(
    "signal",
    "job_id signal_key",
    "signal_name value sent_at sent_by checked_at",
    "scheduled_for taken_by start follows founder number",
    sa.Index("rota_signal_checked", "checked_at"),
    sa.Index("rota_signal_unread", "follows", "taken_by", "job_id"),
    sa.Index("rota_signal_latest", "job_id", "sent_at", "number"),
    sa.Index("rota_signal_next", "job_id", "taken_by", "signal_name", "sent_at", "signal_key"),
)
stream = _table(
    "stream",
    "job_id scheduled_for position",
    "kind source value",
    "checked_at",
    sa.Index("rota_stream_checked", "checked_at"),
)
"""`sched/store/postgres/schema.sql` explains `step`, `signal` and `stream`."""

order_line = _table("order_line", "order_key", "last")
order_place = _table(
    "order_place",
    "job_id",
    "order_key position release_on_dead died",
    "",
    sa.Index("rota_order_place_line", "order_key", "position", "job_id"),
    sa.Index("rota_order_place_died", "died"),
)
order_note = _numbered("order_note", "order_key")
"""`sched/store/postgres/schema.sql` explains `order_line`, `order_place` and `order_note`."""

queue = _table("queue", "queue", "paused cap")
pause = _table(
    "pause",
    "",
    "",
    "",
    sa.Column("kind", sa.String(20), primary_key=True),
    sa.Column("target", sa.String(110), primary_key=True),
    *map(_column, ("paused_by", "paused_at", "paused_reason", "paused_until")),
)
"""All pauses (`sched/store/pauses.py`)."""
pause_change = _table("pause_change", "id", "target did changed_by changed_at", "reason tenant")
"""The latest pauses and resumes of limits (`sched/store/common/limits/pause_changes.py`)."""
handler = _table("handler", "name app", "queue args_schema options seen_at", "declarations")
served = _table("served", "queue app", "seen_at")
event = _table("event", "number", "type at queue", "job_id scheduled_for name handler tenant attempts reason")
"""Events that wait to be published."""
recipient = _table(
    "recipient",
    "id",
    "job_id reply_to sender_key pause_s due_at",
    "correlation_id notified",
    sa.Index("rota_recipient_job", "job_id"),
    sa.Index("rota_recipient_due", "due_at"),
)
job_end = _numbered("job_end", "job_id")
"""`sched/store/postgres/schema.sql` explains `recipient` and `job_end`."""
limit = _table("limit", "name", "definition")
"""Limits. `definition` has the fields of a `StoredLimit`, without its pause."""
access = _table("access", "id", "amqp_user action", "handler queue tenant")
member = _numbered(
    "member",
    "kind state host pid lease_s started_at beat_at watermark stats",
    sa.Column("version", sa.String(100), nullable=False),
    _column("ended_at"),
    _column("trends"),
    sqlite_autoincrement=True,
)
store = _table("store", "id", "version", "swept_at scanned_at kept_at keep_s keep_set_at")
"""One row: the store's permanent id, the version of its schema, and the times of the last sweep and housekeeping."""
migration = _table("migration", "version_num", "")
"""One row: the latest migration that has run. Nodes do not read it, and they work without this table."""

number = _table("number", "name", "last")
"""The counter that numbers each publication of a run (dispatch number), each attempt (fence) and each event.

It has a table of its own, because each transaction that publishes or begins runs waits for the lock on its row.
"""

RUN = [run.c[name] for name in Run._fields]
"""The columns of a `Run`, in order."""
BACKFILLED = run.c.backfill.is_not(None)
PUBLISHED = run.c.ready_at.is_(None) & run.c.waits_for.is_(None)
"""Whether a live run needs no new message."""
GOES_NEXT = sa.or_(
    run.c.state.in_(states_that(is_admitted)) & PUBLISHED,
    run.c.begun_at.is_not(None),
    run.c.promoted_at.is_not(None),
)
"""Whether a backfilled run goes before the next tick of its schedule (`planning.Beside`)."""
MAY_OVERTAKE = run.c.limit_group.is_not(None) | run.c.order_key.is_not(None)
"""Whether a run can begin ahead of its message (`Store.earlier_runs`)."""
LIVE_OR_DEAD = sa.or_(run.c.ended_at.is_(None), run.c.state == "dead")


def of_run(table: sa.Table, key: RunKey) -> sa.ColumnElement[bool]:
    """The condition that a row of a table belongs to this run."""
    return sa.and_(table.c.job_id == key.job_id, table.c.scheduled_for == key.scheduled_for)


def in_group(limit_group: str, priority: int) -> sa.ColumnElement[bool]:
    """The condition that a held run belongs to this `HeldGroup`."""
    return (run.c.limit_group == limit_group) & (sa.func.coalesce(run.c.urgency, 0) == priority)


def job_is_waiting(columns: Any) -> sa.ColumnElement[bool]:
    return sa.and_(columns.waits_for.in_([*waits.WAITING]), ~columns.paused)
