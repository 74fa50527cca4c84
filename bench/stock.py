"""Store millions of jobs or ended runs directly in SQL, as Rota itself would have stored them.

The ids are UUIDs of version 7, as clients create them, so they enter the primary key index in order and spread over all
partitions. The jobs belong to several queues in turn and are due at random times. The rows go into the existing indexes one by
one, as with submits. Jobs for later are inserted in large pieces, each sorted like the index of due times. Without the sorting,
ten million jobs would read and write that index again and again. Due jobs are not sorted.
"""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, time, timedelta
from functools import partial

import psycopg

QUEUES = 4
"""Number of queues for the jobs."""
_PIECE = 1_000_000

# UUID version 7: milliseconds, then random bits.
_ID = """encode(overlay(uuid_send(gen_random_uuid())
  placing substring(int8send((extract(epoch from clock_timestamp()) * 1000)::bigint) from 3) from 1 for 6), 'hex')::uuid"""
_QUEUE = f"'q' || n %% {QUEUES}"
_PART = "get_byte(uuid_send(id), 15) & 63"

_JOBS = f"""
insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, args, created_at)
select id, {_PART}, {_QUEUE}, due, due, 'noop', '{{"a": 1, "b": "hello"}}', now()
from (select {_ID} as id, n, clock_timestamp() + make_interval(secs => %(soonest)s + %(spread)s * random()) as due
  from generate_series(1, %(rows)s) n) x
"""
_FAR_AHEAD = """
insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, args, created_at)
select encode(prefix || int8send(n), 'hex')::uuid, n & 63, 'q' || (n >> 6 & 3), due, due, 'noop', '{"a": 1, "b": "hello"}', now()
from (select int8send(((extract(epoch from %(start)s) * 1000)::bigint << 16) + %(writer)s) as prefix offset 0) p,
  (select n, %(start)s + interval '744 hours' + n * interval '0.1 s' as due
   from (select generate_series(%(first)s::bigint + %(writer)s, %(last)s, %(writers)s) n) g) x
"""
_IN_ORDER = " order by 2, 3, 4"
_ENDED = f"""
insert into rota.history (ended_at, job_id, scheduled_for, outcome, queue, handler, args, attempt, losses, fence, owner,
  due_at, claimed_at, begun_at)
select at, id, at, 'succeeded', {_QUEUE}, 'noop', '{{"a": 1, "b": "hello"}}', 1, 0, n, 1, at, at, at
from (select {_ID} as id, n, %(start)s::timestamptz + %(span)s::interval * n / (%(rows)s + 1) as at
  from generate_series(%(first)s::int, %(last)s::int) n) x
"""
_APPENDED = f"""
insert into rota.history (ended_at, job_id, scheduled_for, outcome, queue, handler, args, attempt, losses, fence, owner,
  due_at, claimed_at, begun_at)
select clock_timestamp(), gen_random_uuid(), now(), 'succeeded', {_QUEUE}, 'noop', '{{"a": 1, "b": "hello"}}', 1, 0, n, 1,
  now(), now(), now()
from generate_series(1, %(rows)s) n
"""


def queue_names() -> list[str]:
    """Return the names of these queues."""
    return [f"q{n}" for n in range(QUEUES)]


def store(db: psycopg.Connection, jobs: int, *, due: bool, progress: Callable[[str], object] = lambda _: None) -> None:
    """Store one-off jobs, overdue by 5 to 65 seconds with `due`, otherwise due within an hour to a month.

    `progress` is called with messages.
    """
    soonest, spread = (-65.0, 60.0) if due else (3600.0, 30 * 86400.0)
    for first, last in _pieces(jobs):
        rows = last - first + 1
        db.execute(_JOBS + ("" if due else _IN_ORDER), {"rows": rows, "soonest": soonest, "spread": spread})
        progress(f"{last:,} of {jobs:,} jobs stored")
    db.execute("insert into rota.queue (name) select unnest(%s::text[]) on conflict do nothing", [queue_names()])
    db.execute("vacuum analyze rota.job")


def store_far_ahead(url: str, jobs: int, room: Callable[[], bool], progress: Callable[[str], object]) -> int:
    """Store one-off jobs that are due in a month or later, ten a second, for as long as there is `room`. Returns their number.

    Each core writes the jobs of its own partitions, whose ids and times ascend, so they are appended to both indexes. Building
    the indexes afterwards would gain nothing, because each of the partial ones would read the whole table.
    """
    writers = 2 ** min(3, (os.cpu_count() or 1).bit_length() - 1)  # divides the number of partitions
    start, stored = datetime.now(UTC), 0

    def write(first: int, last: int, writer: int) -> None:
        with psycopg.connect(url) as db:
            db.execute(_FAR_AHEAD, {"start": start, "first": first, "last": last, "writer": writer, "writers": writers})

    with ThreadPoolExecutor(writers) as threads:
        for first, last in _pieces(jobs):
            if not room():
                progress(f"the disk is nearly full: stopping at {stored:,} of {jobs:,} jobs")
                break
            list(threads.map(partial(write, first, last), range(writers)))
            stored = last
            progress(f"{last:,} of {jobs:,} jobs stored")
    return stored


def feed(db: psycopg.Connection, jobs: int) -> None:
    """Store one-off jobs that are due now."""
    db.execute(_JOBS, {"rows": jobs, "soonest": 0.0, "spread": 0.0})


def end(db: psycopg.Connection, runs: int, day: date, progress: Callable[[str], object] = lambda _: None) -> None:
    """Create the history table of a day (UTC) and store ended runs in it, evenly spread over the day, or until now.

    `progress` is called with messages.
    """
    db.execute(
        f"create table if not exists {day_table(day)} partition of rota.history "
        f"for values from ('{day} 00:00+00') to ('{day + timedelta(days=1)} 00:00+00')"
    )
    start = datetime.combine(day, time(), UTC)
    span = min(timedelta(days=1), datetime.now(UTC) - start)
    for first, last in _pieces(runs):
        db.execute(_ENDED, {"start": start, "span": span, "rows": runs, "first": first, "last": last})
        progress(f"{last:,} of {runs:,} ended runs stored")


def day_table(day: date) -> str:
    """Return the name of a day's history table."""
    return f"rota.history_{day:%Y%m%d}"


def append(db: psycopg.Connection, runs: int) -> None:
    """Append runs that end now, in one statement. Their ids are random, because jobs end in any order."""
    db.execute(_APPENDED, {"rows": runs})


def _pieces(rows: int) -> list[tuple[int, int]]:
    return [(first, min(rows, first + _PIECE - 1)) for first in range(1, rows + 1, _PIECE)]
