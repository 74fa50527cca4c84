"""SQL that wakes schedulers and workers with NOTIFY. `notifications.py` receives it."""

from rota.sched.store.protocol import MAX_PAUSE

WAKE_CHANNEL = "rota_wake"
"""The NOTIFY channel for jobs that are due before a scheduler wakes (see `late`), and for the notes below."""

SLOT_NOTE = "!slot"
"""The notification that a run no longer counts towards its limits, so that a scheduler can start a held run."""

CANCEL_NOTE = "!cancel "
"""The prefix of a notification that asks for a job's running runs to stop. The job's id follows."""

NEEDS_NOTE = "!needs "
"""The prefix of a notification that jobs have begun to wait for other jobs (`needs`). The waiting jobs' ids follow."""


def sleeps_past(at: str) -> str:
    """SQL that is true if a scheduler is asleep, and may not poll before the time `at`."""
    return f"""({at} < clock_timestamp() + interval '{MAX_PAUSE} s' and exists (
    select from rota.member m where m.state = 'live' and m.kind = 'scheduler' and m.wakes_at > {at}))"""


JOBS, RUNS, TURNS = "j", "r", "o"
"""The kinds of notifications that name where to look: for due jobs, for ready runs, or for the next jobs of order keys."""


def naming(kind: str, part: str, queue: str, at: str) -> str:
    """SQL that notifies the schedulers that something is due `at` in a lane. If `part` is null, it is any lane of the queue.

    The payload is `@`, the kind, the partition or `*`, the seconds until then, the queue, and the time from which to read
    the lane. Claims may pass that time while the commit waits, for example for a standby.
    """
    seconds = f"round(greatest(0, extract(epoch from {at} - clock_timestamp()))::numeric, 4)"
    since = f"floor(extract(epoch from {at}))"
    return f"pg_notify('{WAKE_CHANNEL}', concat('@', {kind}, coalesce({part}::text, '*'), ' ', {seconds}, ' ', {queue}, ' ', {since}))"


def naming_at_commit(kind: str, queue: str, at: str) -> str:
    """Like `naming` for a whole queue, in a transaction that may commit much later. Its payload has `+` for the partition."""
    return f"rota.notify_at_commit(concat('@{kind} ', extract(epoch from {at}), ' ', {queue}))"


def late(at: str, condition: str) -> str:
    """SQL for the payload of a wake-up notification about something that is due `at`.

    Each claim reads jobs from about the due time at which the previous claim stopped. If `condition` holds, claims may
    already be past `at`, and would miss it. The payload is then that time, and schedulers read again from there. The
    time is in whole seconds, because Postgres merges equal notifications of one transaction.
    """
    return f"case when {condition} then floor(extract(epoch from {at}))::bigint::text else '' end"
