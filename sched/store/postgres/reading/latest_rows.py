"""Bounds searches: reads the latest rows of a table from an index, however large the table is.

History has only a coarse (BRIN) index by time, because a better one would slow down the end of every run. So a search
of history first finds, by bisection, a window of time in which at least 20,000 runs (RECENT) have ended.
"""

import math
from collections.abc import Sequence
from datetime import datetime

from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.postgres.fragments import HELD
from rota.sched.store.transaction import Query, Steps, transaction
from rota.sched.store.views import RECENT, Filter, RowKind

_LAST_ID = "(rpad(lpad(to_hex((extract(epoch from %(until)s::timestamptz) * 1000)::bigint), 12, '0'), 32, 'f'))::uuid"
"""The highest id of a job that was created before `until`. Ids begin with the time in milliseconds."""
_QUEUES = "(select name from rota.queue where %(queue)s::text is null or name = %(queue)s)"


LONGEST = 1e9
"""No history is older than this, in seconds."""
FINEST = 1.0
"""The bisection stops at this many seconds, because no window can split runs that ended at the same instant."""
TOO_MANY = 2 * RECENT
"""The bisection narrows a window that has this many runs."""
WINDOW = f"""
select at - make_interval(secs => %(seconds)s), (select count(*)::int from (
  select from rota.history where ended_at > at - make_interval(secs => %(seconds)s) and ended_at <= at limit {TOO_MANY}) x)
from (select coalesce(%(until)s::timestamptz, clock_timestamp()) as at) now
"""
"""The start of a window before `until`, and the number of runs that ended in it, up to TOO_MANY."""


def latest(kind: RowKind, which: Filter) -> str:
    """The latest rows of a kind as a table expression, or the latest before `until`."""

    def rows(table: str, column: str, before: str = "%(until)s", where: str = "true", most: str = f"{RECENT}") -> str:
        until = "" if which.until is None else f" and {column} <= {before}"
        return f"(select * from rota.{table} where {where}{until} order by {column} desc limit {most})"

    if kind == "job":
        return f"{rows('job', 'id', _LAST_ID)} job"
    if kind == "schedule":
        states = (
            "not paused and waits_for is null",
            "not paused and waits_for = 'limit'",
            "paused",
        )  # each has an index
        branches = (
            f"(select * from rota.job where schedule is not null and {state} limit {RECENT})" for state in states
        )
        return f"({' union all '.join(branches)}) job"
    if kind == "run":
        held = f"(select * from rota.run where {HELD} limit {RECENT})"
        waiting = (
            f"(select * from rota.run where waits_for = '{what}' order by ready_at limit {RECENT})"
            for what in ("turn", "time", "signal", "pause")
        )
        split = (
            "now()" if which.until is None else "least(now(), %(until)s)"
        )  # the rate of a redrive puts runs above it
        others = (
            f"(select * from rota.run where waits_for is null and claimed_at {side} {split} order by claimed_at desc limit {RECENT})"
            for side in ("<=", ">")
        )
        return f"({' union all '.join([*others, held, *waiting])}) run"
    share = f"greatest(100, {RECENT} / (select count(*) from {_QUEUES} n))"
    of_queue = rows("dead", "died_at", where="queue = q.name", most=share)
    return f"(select d.* from {_QUEUES} q cross join lateral {of_queue} d) dead"


def has_few(table: str, tenant: str | None) -> Steps[bool]:
    """Whether a tenant is given, and has at most RECENT rows in a table. Its index then bounds a search, whatever others have."""
    if tenant is None:
        return False
    return not (yield Query(f"select 1 from {table} where tenant = %s offset {RECENT} limit 1", [tenant]))


def searched_since(until: datetime | None) -> Steps[datetime | None]:
    """The time from which on a search reads ended runs: at least RECENT of them. None if fewer are kept.

    The window grows until it has enough runs. If it has then caught a burst, such as last night's batch, a bisection narrows it.
    """
    found: datetime | None = None
    short, long, seconds = 0.0, math.inf, 2.0
    while seconds < LONGEST and long - short > FINEST:
        ((start, number),) = yield Query(WINDOW, {"until": until, "seconds": seconds})
        if number < RECENT:
            short = seconds
        else:
            found, long = start, seconds
            if number < TOO_MANY:
                break
        seconds = min(4 * seconds, (short + long) / 2)
    return found


# The rest of this module finds the idempotency keys and the tenants of jobs for the console's lists. No index serves
# either search, because it would slow down every submit.
# An idempotency key expires a fixed time after its submit (KEY_SECONDS), and its job's id contains the approximate
# submit time. So the index by expiry narrows the search for a job's key to a few rows.

READ = 5_000
"""The most keys that one search reads."""
BEFORE, AFTER = 1, 3
"""The search covers the keys that were stored from this many seconds before the time in an id, until this many after it."""
JOBS = 1_000
"""The search for tenants reads only this many jobs, because each job may be on a different page of the table."""

KEYS = """
select k.job_id::text, k.key from unnest(%(starts)s::float8[], %(ends)s::float8[]) w(since, upto) cross join lateral (
  select job_id, scope, key from rota.key where until between to_timestamp(w.since) and to_timestamp(w.upto)
  order by until limit %(each)s) k
where k.scope = '' and k.job_id = any(%(ids)s::uuid[])
"""


@transaction(reads=True)
def tenants(kind: RowKind, most: int) -> Steps[list[str]]:
    values: dict[str, object] = {"queue": None, "most": most}
    if kind == "history":
        values["since"] = (yield from searched_since(None)) or "-infinity"
        rows = "rota.history where ended_at >= %(since)s"
    else:
        rows = latest(kind, Filter()) + (f" limit {JOBS}" if kind == "job" else "")
    found = (
        f"select distinct tenant from (select tenant from {rows}) x where tenant is not null order by 1 limit %(most)s"
    )
    return [tenant for (tenant,) in (yield Query(found, values))]


def keys_of(ids: Sequence[str]) -> Steps[dict[str, str]]:
    spans: list[list[float]] = []
    for at in sorted(int(each[:13].replace("-", ""), 16) / 1000 + KEY_SECONDS for each in ids):
        if spans and at - BEFORE <= spans[-1][1]:
            spans[-1][1] = at + AFTER
        else:
            spans.append([at - BEFORE, at + AFTER])
    if not spans:
        return {}
    starts, ends = map(list, zip(*spans, strict=True))
    return dict((yield Query(KEYS, {"starts": starts, "ends": ends, "each": READ // len(spans), "ids": list(ids)})))
