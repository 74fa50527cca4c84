"""Lists, the status and the checks of the SQL store."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import Any

import sqlalchemy as sa
from rota.sched.base import storable
from rota.sched.base.durations import seconds_between, shifted
from rota.sched.base.errors import NotFound
from rota.sched.base.ids import PARTITIONS, RunKey
from rota.sched.base.version import __version__
from rota.sched.model.attempts import NO_RESULT
from rota.sched.model.filters import escaped
from rota.sched.model.overdue import Expected
from rota.sched.model.retry_and_policy import from_columns
from rota.sched.model.states import OUTCOMES, STATES, is_idle, is_pending, states_that
from rota.sched.store.common.doctor import NUMBER_MARGIN, clash_checks, event_check, number_check, read_only_check
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.late_lists import late_now
from rota.sched.store.common.limits import limits_in_use
from rota.sched.store.common.limits.next_starts import held_queues
from rota.sched.store.common.order import blocked_lines, stuck_lines
from rota.sched.store.common.overdue import LISTED
from rota.sched.store.common.search import cursor, read_cursor, result
from rota.sched.store.pauses import StoredPause
from rota.sched.store.sql import pauses
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import portions
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.sql.large_args import brief
from rota.sched.store.sql.migrate import missing_migrations
from rota.sched.store.sql.order import heads
from rota.sched.store.sql.overdue import EXPECTING
from rota.sched.store.sql.redrive import chosen, passes, passing, unindexed
from rota.sched.store.sql.steps import asks
from rota.sched.store.status import StatusView, node_state, summary
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.views import COLUMNS, RECENT, Check, Filter, Page, Row, RowKind, causes
lazy from rota.sched.store.sql.base import Base

PAGE = 500
"""The number of runs in one page of a day's history."""
_JSON: dict[str, Callable[[str], Any]] = {
    **dict.fromkeys(("limits", "policy", "schedule", "changes", "errors", "lineage", "progress", "stats"), json.loads),
    **dict.fromkeys(("args", "result", "checkpoint"), storable.loads),
}
"""The columns that hold JSON text, each with the function that reads it."""
_PAST = tuple(outcome for outcome in OUTCOMES if outcome != "dead")
_STATES = {"run": STATES, "dead": ("dead",), "history": _PAST}
_PAUSED_QUEUES = sa.select(t.queue.c.queue).where(t.queue.c.paused)
_PAGED = {
    **dict.fromkeys(("job", "schedule"), ("id",)),
    "run": ("job_id", "scheduled_for"),
    **dict.fromkeys(("dead", "history"), ("ended_at", "job_id", "scheduled_for")),
}
"""The order of pages. These columns identify a row, never change, and have an index."""


@transaction(reads=True)
def find(store: Base, kind: RowKind, which: Filter) -> Queries[Page]:
    if kind == "day":
        return Page((yield from _days(store)))
    if which.job is not None:
        which = replace(which, job=(yield from find_job(store, which.job, prefer=which.tenant)))
    if kind == "cause":
        dead = yield from _step(store, "dead", replace(which, limit=None))
        names = ("queue", "handler", "reason", "died_at")
        return dead._replace(rows=causes(map(itemgetter(*names), dead.rows), exact=True)[: which.limit])
    if kind in {"timeline", "ended_schedule"}:
        return (yield from (_timeline if kind == "timeline" else _ended_schedules)(which))
    if which.day is not None:
        return (yield from _page(store, which.day, which.after or ""))
    if which.page is not None or (which.recent and which.jobs is None):
        return (yield from (_step if which.recent else _listed)(store, kind, which))
    return Page((yield from store.rows(kind, which)))


@transaction(reads=True)
def tenants(kind: RowKind, most: int) -> Queries[list[str]]:
    tenant = (t.job if kind in {"job", "schedule"} else t.run).c.tenant
    of_kind = [t.run.c.state.in_(_STATES[kind])] if kind in _STATES else [t.job.c.is_schedule] * (kind == "schedule")
    rows = yield Query(sa.select(tenant).distinct().where(tenant.is_not(None), *of_kind).order_by(tenant).limit(most))
    return [each for (each,) in rows]


def rows(store: Base, kind: RowKind, which: Filter) -> Queries[list[Row]]:
    if which.jobs is None:
        return [*(yield from _listed(store, kind, which)).rows]
    found, ranks = list["Row"](), {job: n for n, job in enumerate(which.jobs)}
    for jobs in portions(ranks) if which.limit is None else ([job] for job in ranks):  # a limit counts for each job
        some = replace(which, job=jobs[0] if len(jobs) == 1 else None, jobs=jobs)
        found += (yield from _listed(store, kind, some)).rows
    return sorted(found, key=lambda row: ranks[row.get("job_id") or row["id"]])


def _table(kind: RowKind, which: Filter) -> Any:
    """The table that a list reads."""
    table: Any = t.job if kind in {"job", "schedule"} else t.run
    if kind == "job" and which.state == "paused":
        return sa.union_all(sa.select(table), _paused_runs()).subquery()
    return table


def _paused_runs() -> sa.Select[Any]:
    """A job's row for each job that has left its table, and whose run is paused."""
    r, later = t.run.c, t.run.alias().c
    own = dict(r.items()) | {
        "id": r.job_id,
        "next_run_at": sa.case(
            (r.waits_for == "turn", sa.null()),
            (r.waits_for == "signal", r.scheduled_for),
            else_=sa.func.coalesce(r.retry_at, r.due_at),
        ),
        "created_at": r.scheduled_for,
        "paused": sa.true(),
        "waits_for": sa.case((r.waits_for == "turn", "turn")),
        "version": sa.literal(1),
    }
    is_paused = later.ended_at.is_(None) & pauses.paused_at("run", later.job_id + "@" + later.scheduled_for).is_not(
        None
    )
    twin = sa.exists().where(later.job_id == r.job_id, later.scheduled_for > r.scheduled_for, is_paused)
    columns = (own.get(each.name, sa.null()).label(each.name) for each in t.job.c)
    paused = sa.select(*columns).select_from(t.pause.join(t.run, pauses.OF_RUN))
    return paused.where(r.ended_at.is_(None), ~twin, ~sa.exists().where(t.job.c.id == r.job_id))


def _time(kind: RowKind, c: Any) -> Any:
    """The time that `since` and `until` compare. For a sleeping run, its latest begin counts."""
    if kind == "run":
        return sa.case((c.state == "sleeping", c.begun_at), else_=c.claimed_at)
    return c.created_at if kind in {"job", "schedule"} else c.ended_at


def _by_due_time(c: Any) -> list[Any]:
    """The order of jobs. Those without a due time come last, although most databases sort null first."""
    return [sa.case((c.next_run_at.is_(None), 1), else_=0), c.next_run_at, c.waits_for.desc()]


def _conditions(store: Base, kind: RowKind, which: Filter, c: Any) -> Queries[list[Any]]:
    """The conditions of a filter for the columns `c`. They can select too many rows, so `passing` checks each row again."""
    jobs = kind in {"job", "schedule"}
    where = yield from chosen(c, _time(kind, c), which)
    where += [] if which.tick is None else [c.scheduled_for == which.tick]
    where += [] if which.jobs is None else [(c.id if jobs else c.job_id).in_(which.jobs)]
    where += [asks(c)] if which.asks else []
    if kind == "schedule":
        where.append(c.is_schedule)
    if not jobs:
        where.append(_ended(c) if kind == "history" else _state(c, which).in_(_STATES[kind]))
    if jobs and which.state == "waiting":
        where.append(t.job_is_waiting(c))
    elif jobs and which.state == "due":
        where += [~c.paused, c.waits_for.is_(None), c.next_run_at <= (yield from store.now())]
    elif which.state is not None:
        paused = sa.or_(c.paused, c.queue.in_(_PAUSED_QUEUES)) if jobs else None
        where.append(
            _state(c, which) == which.state if paused is None else paused if which.state == "paused" else ~paused
        )
    # All databases agree on the lower case of ASCII.
    if which.error is not None and which.error.isascii() and kind != "dead":
        text = sa.func.lower(sa.func.coalesce(c.reason, "") + " " + sa.func.coalesce(c.errors, ""))
        spellings = dict.fromkeys((which.error, escaped(which.error)))
        where.append(sa.or_(*(text.contains(each.lower(), autoescape=True) for each in spellings)))
    return where


def _in_sql(which: Filter) -> bool:
    """Whether the filter has no field that only Python can test."""
    return not any((which.error, which.args, which.cause, which.awaits, which.search))


def _position(c: Any) -> Any:
    """The position of a job in the line of its order key."""
    return sa.select(t.order_place.c.position).where(t.order_place.c.job_id == c.id).scalar_subquery()


def _listed(store: Base, kind: RowKind, which: Filter) -> Queries[Page]:
    jobs, c = kind in {"job", "schedule"}, _table(kind, which).c
    where, at = (yield from _conditions(store, kind, which, c)), _time(kind, c)
    order = _by_due_time(c) if jobs else [at.desc(), c.scheduled_for.desc()]
    if kind == "run":
        order = [c.state == "sleeping", c.claimed_at.desc(), c.scheduled_for.desc()]
    if jobs and which.order_key is not None:
        order = [_position(c)]
    limit = which.limit if _in_sql(which) else None  # otherwise Python applies the filter, and then the limit
    keys = [c[name] for name in _PAGED[kind]]
    if which.page is not None:
        order, limit = [key.desc() for key in keys], which.page
        if marks := (which.after or "").split():
            where += [keys[0] <= marks[0], sa.tuple_(*keys) < tuple(marks)]
    more = [_late_result(c)] if kind == "history" else []
    columns = c if which.whole and limit else brief(c)  # without a limit, Python picks the row among many
    rows: list[Any] = yield Query(sa.select(*columns, *more).where(*where).order_by(*order).limit(limit))
    now = (yield from store.now()) if kind == "run" and rows else ""
    after = " ".join(getattr(rows[-1], key.name) for key in keys) if len(rows) == which.page else None
    rows = (yield from passing(rows, which, job=jobs, now=now))[: which.limit]
    return Page((yield from _completed(kind, rows, now)), after)


def _sort_key(kind: RowKind, which: Filter, c: Any) -> tuple[str, list[Any]]:
    """The order of a search: the forms of its parts, as `read_cursor` takes them, and the parts."""
    if kind in {"dead", "history"}:
        return "tit", [c.ended_at, c.job_id, c.scheduled_for]
    if kind == "run":
        return "ntti", [sa.case((c.state == "sleeping", 0), else_=1), c.claimed_at, c.scheduled_for, c.job_id]
    if which.order_key is not None:
        return "ni", [sa.func.coalesce(_position(c), 0), c.id]
    return "nti", [_by_due_time(c)[0], sa.func.coalesce(c.next_run_at, c.scheduled_for), c.id]


def _step(store: Base, kind: RowKind, which: Filter) -> Queries[Page]:
    """One step of a search. The database applies its conditions to the whole table, and Python tests the next RECENT rows."""
    jobs, c = kind in {"job", "schedule"}, _table(kind, which).c
    where, (forms, keys) = (yield from _conditions(store, kind, which, c)), _sort_key(kind, which, c)
    if which.after is not None:
        _, key = read_cursor(which.after, {"all": forms})
        marks = tuple(int(part) if form == "n" else part for form, part in zip(forms, key, strict=True))
        where += [sa.tuple_(*keys) > marks] if jobs else [keys[0] <= marks[0], sa.tuple_(*keys) < marks]
    most = which.limit if which.limit and _in_sql(which) and not which.count else RECENT
    columns = [*(c if which.whole and most == 1 else brief(c)), *([_late_result(c)] if kind == "history" else [])]
    if which.count and _in_sql(which):
        columns = [c.queue, c.tenant, c.order_key, c.handler]
    select = sa.select(*columns, *(key.label(f"key_{n}") for n, key in enumerate(keys))).where(*where)
    rows: list[Any] = yield Query(select.order_by(*(key if jobs else key.desc() for key in keys)).limit(most + 1))
    stop = Page([])
    if len(rows) > most:
        last = rows[most - 1][-len(keys) :]
        reached = last[0] if forms[0] == "t" else last[1] if (forms, last[0]) == ("nti", 0) else None
        stop = Page([], cursor("all", last), reached, most)
    now = (yield from store.now()) if kind == "run" else ""
    rows = yield from passing(rows[:most], which, job=jobs, now=now)
    if which.count:
        return stop._replace(matches=len(rows))
    rows = rows[: which.limit and which.limit + 1]
    cursors = (cursor("all", row[-len(keys) :]) for row in rows)
    return result([*zip(cursors, (yield from _completed(kind, rows, now)), strict=True)], which.limit, stop)


def _completed(kind: RowKind, rows: Sequence[Any], now: str) -> Queries[list[Row]]:
    """The rows of a list, with their columns from other tables."""
    paused = {name for (name,) in (yield Query(_PAUSED_QUEUES))}
    late = {row.id: each._asdict() for row, each in (yield from _overdue())} if kind in {"job", "schedule"} else {}
    own = yield from _pauses_of(kind, rows)
    facts = [
        {"queue_paused": row.queue in paused, **_pause_fields(pause)} for row, pause in zip(rows, own, strict=True)
    ]
    return [_shown(kind, row, now, more, overdue=late) for row, more in zip(rows, facts, strict=True)]


def _timeline(which: Filter) -> Queries[Page]:
    r = t.run.c
    where = yield from chosen(r, r.scheduled_for, which)
    if which.after is not None:
        job, _, tick = which.after.partition("@")
        where += [r.scheduled_for <= tick, (r.scheduled_for < tick) | (r.job_id < job)]
    name = sa.func.coalesce(
        sa.select(t.job.c.name).where(t.job.c.id == r.job_id).scalar_subquery(),
        sa.select(t.ended_schedule.c.name).where(t.ended_schedule.c.job_id == r.job_id).scalar_subquery(),
    )
    columns = brief(r[each] if each in r else name.label(each) for each in COLUMNS["timeline"].split())
    page = sa.select(*columns).where(*where).order_by(r.scheduled_for.desc(), r.job_id.desc()).limit(which.limit)
    found: list[Any] = yield Query(page)
    return Page([_parsed(row._asdict()) for row in found if passes(row, which, "")])


def _ended_schedules(which: Filter) -> Queries[Page]:
    c = t.ended_schedule.c
    where = yield from chosen(c, c.ended_at, which)
    if marks := (which.after or "").split():
        where += [c.ended_at <= marks[0], sa.tuple_(c.ended_at, c.job_id) < tuple(marks)]
    page = sa.select(*(c[name] for name in COLUMNS["ended_schedule"].split())).where(*where)
    found: list[Any] = yield Query(page.order_by(c.ended_at.desc(), c.job_id.desc()).limit(which.page or which.limit))
    after = f"{found[-1].ended_at} {found[-1].job_id}" if len(found) == which.page else None
    return Page([_parsed(row._asdict()) for row in found if passes(row, which, "")], after)


def _pauses_of(kind: RowKind, rows: Sequence[Any]) -> Queries[list[StoredPause | None]]:
    """The pause of each listed row. The row of a job can also stand for a run (`_paused_runs`)."""
    if kind in {"job", "schedule"}:
        keys = [RunKey(row.id, row.scheduled_for) if row.paused else None for row in rows]
        of_jobs = yield from pauses.read_pauses("job", (key.job_id for key in keys if key))
    else:
        keys, of_jobs = [RunKey(row.job_id, row.scheduled_for) if kind == "run" else None for row in rows], {}
    of_runs = yield from pauses.of_runs(filter(None, keys))
    return [of_runs.get(key) or of_jobs.get(key.job_id) if key else None for key in keys]


def _pause_fields(pause: StoredPause | None) -> Row:
    by, at, reason, _ = pause or StoredPause()
    return {"paused_by": by, "paused_reason": reason, "paused_at": at}


def _overdue() -> Queries[list[tuple[Any, Expected]]]:
    """The overdue schedules, with their rows. The one that has been overdue for longest comes first."""
    e, j = t.expected.c, t.job.c
    found = sa.select(j.id, j.name, j.queue, j.paused, e.expect, e.since, e.overdue_at).join(t.job, j.id == e.job_id)
    late = found.where(e.overdue_at.is_not(None), j.id.in_(EXPECTING)).order_by(e.overdue_at, j.id)
    return [(row, Expected(*row[4:])) for row in (yield Query(late))]


def _state(c: Any, which: Filter) -> Any:
    """The state of runs, for a condition. The index of states has all tenants, so a tenant's list must not read it."""
    return c.state if which.tenant is None else unindexed(c.state)


def _days(store: Base) -> Queries[list[Row]]:
    """The days of history up to today. The size of a day is that of its arguments, errors and results."""
    ((keep,),), now, r = (yield Query(sa.select(t.store.c.keep_s))), (yield from store.now()), t.run.c
    day, texts = sa.func.substr(r.ended_at, 1, 10), (r.args, r.errors, r.result)
    size = sum((sa.func.coalesce(sa.func.length(text), 0) for text in texts), sa.literal(200))
    found = sa.select(day, sa.func.count(), sa.func.sum(size)).where(r.state.in_(_PAST)).group_by(day)
    days = {each: (count, int(total)) for each, count, total in (yield Query(found))}
    rows = []
    for each in sorted({*days, now[:10]}):
        goes_at = None if keep is None else shifted(f"{each}T00:00:00Z", 86_400 + keep)
        count, total = days.get(each, (0, 0))
        late = goes_at is not None and shifted(goes_at, 86_400) < now
        row = {"day": each, "rows": count, "bytes": total, "open": each == now[:10]}
        rows.append({**row, "goes_at": goes_at, "late": late, "why": None})
    return rows


def _page(store: Base, day: str, after: str) -> Queries[Page]:
    """A page of a day's history, in the order in which runs ended. `after` names the last run of the previous page."""
    order = (t.run.c.ended_at, t.run.c.job_id, t.run.c.scheduled_for)
    if not after and day not in {row["day"] for row in (yield from _days(store))}:
        raise NotFound(f"there is no history of {day}: `rota export --list` shows the days that are kept")
    first = after.split(maxsplit=1)[0] if after else day
    where = [_ended(t.run.c), t.run.c.ended_at >= first, t.run.c.ended_at < shifted(f"{day}T00:00:00Z", 86_400)]
    if after:
        where.append(sa.tuple_(*order) > tuple(after.split()))
    rows: list[Any] = yield Query(
        sa.select(*brief(t.run.c), _late_result(t.run.c)).where(*where).order_by(*order).limit(PAGE)
    )
    last = "{ended_at} {job_id} {scheduled_for}".format_map(rows[-1]._asdict()) if len(rows) == PAGE else None
    return Page([_shown("history", row) for row in rows], last)


@transaction(reads=True)
def trends(store: Base, part: str, seconds: float) -> Queries[tuple[str, list[Mapping[str, Any]]]]:
    now, m = (yield from store.now()), t.member.c
    lived = sa.or_(m.state == "live", m.ended_at >= shifted(now, -seconds))
    rows = yield Query(sa.select(m.trends).where(m.kind == "worker", lived))
    return now, [found for (text,) in rows if part in (found := json.loads(text or "{}"))]


@transaction(reads=True)
def status(store: Base) -> Queries[StatusView]:
    now, m, j, r = (yield from store.now()), t.member.c, t.job.c, t.run.c
    nodes = []
    recent = sa.or_(m.state == "live", m.ended_at >= min(now[:10], shifted(now, -3600)))
    rows: list[Any] = yield Query(sa.select(t.member).where(recent).order_by(m.id))
    for row in rows:
        beat_s = round(seconds_between(row.beat_at, now), 3)
        names = ("id", "kind", "host", "pid", "version", "lease_s", "started_at")
        each = {**{name: getattr(row, name) for name in names}, "beat_s": beat_s, "stats": json.loads(row.stats)}
        each["state"] = node_state(row.state, beat_s, row.lease_s)
        nodes.append(each)
    schedulers = [each for each in nodes if each["kind"] == "scheduler" and each["state"] == "live"]
    for each in nodes:  # every scheduler claims jobs of all partitions
        each["partitions"] = PARTITIONS if each in schedulers else 0
    states = sa.select(r.state, sa.func.count(), sa.func.min(r.begun_at)).where(r.ended_at.is_(None)).group_by(r.state)
    runs = {state: (count, oldest) for state, count, oldest in (yield Query(states))}
    waiting = sa.select(r.queue).where(r.ended_at.is_(None), r.state.in_(states_that(is_idle))).distinct()
    due = sa.case((sa.and_(~j.paused, j.waits_for.is_(None), j.next_run_at <= now), 1), else_=0)
    counted = sa.select(j.queue, sa.func.count(), sa.func.sum(sa.case((j.paused, 1), else_=0)), sa.func.sum(due))
    counted = counted.add_columns(sa.func.sum(sa.case((t.job_is_waiting(j), 1), else_=0)))
    jobs = {row[0]: [int(n) for n in row[1:]] for row in (yield Query(counted.group_by(j.queue)))}
    oldest = sa.select(j.queue, sa.func.min(j.next_run_at)).where(~j.paused, j.next_run_at <= now)
    due_s = {
        queue: seconds_between(at, now)
        for queue, at in (yield Query(oldest.where(j.waits_for.is_(None)).group_by(j.queue)))
    }
    dead_runs = sa.select(r.queue, sa.func.count(), sa.func.max(r.ended_at)).where(r.state == "dead").group_by(r.queue)
    dead = {queue: (count, latest) for queue, count, latest in (yield Query(dead_runs))}
    name, *others = t.queue.c
    rows = yield Query(sa.select(name.label("name"), *others).order_by(name))
    queues = [{**row._asdict(), "dead": dead.get(row.name, (0, None))[0]} for row in rows]
    stored = yield from pauses.read_pauses("limit", (f"queue:{row.name}" for row in rows if row.paused))
    queues = [queue | _pause_fields(stored.get(f"queue:{queue['name']}")) for queue in queues]
    yield from _add_backlogs(queues, {queue: due for queue, (_, _, due, _) in jobs.items()}, now)
    last = (yield from store.rows("dead", Filter(limit=1))) if dead else []
    days = yield from _days(store)
    ((keep,),) = yield Query(sa.select(t.store.c.keep_s))
    totals = [sum(column) for column in zip(*jobs.values(), strict=True)] or [0, 0, 0, 0]
    ((claimed,),) = yield Query(_paused_runs().with_only_columns(sa.func.count(r.job_id)))
    begun = runs.get("running", (0, None))[1]
    going = {queue["name"] for queue in queues if not queue["paused"]}
    return summary(
        now=now,
        nodes=nodes,
        partitions={"owned": PARTITIONS * bool(schedulers), "unowned": PARTITIONS * (not schedulers)},
        jobs={"scheduled": totals[0], "paused": totals[1] + claimed, "due": totals[2], "estimated": False},
        runs={state: runs.get(state, (0, None))[0] for state in STATES},
        dead=sum(count for count, _ in dead.values()),
        queues=queues,
        due_s={queue: seconds for queue, seconds in due_s.items() if queue in going},
        overdue=[
            {"job_id": row.id, "name": row.name, **each._asdict(), "paused": row.paused or row.queue not in going}
            for row, each in (yield from _overdue())[:LISTED]
        ],
        late=(yield from late_now(store, now)),
        oldest_running=seconds_between(begun, now) if begun else None,
        deaths=last,
        days=days,
        keep=keep,
        clashes=(yield from store.clashes_now()),
        waiting={queue for (queue,) in (yield Query(waiting))},
        held=(yield from held_queues(store)),
        limits=(yield from limits_in_use(store)),
        blocked_keys=(yield from blocked_lines(store)),
        stuck_keys=(yield from stuck_lines(store, (yield from heads()), now)),
        jobs_waiting=totals[3],
        read_only=not schedulers and (yield from _is_read_only(store)),
    )


def _add_backlogs(queues: list[Row], due_jobs: Mapping[str, int], now: str) -> Queries[None]:
    """Adds `backlog`, `held`, `running` and `reached_at` to the rows of queues."""
    r = t.run.c
    due = (
        r.state.in_(states_that(is_pending)),
        (r.ready_at <= now) | t.PUBLISHED & (sa.func.coalesce(r.retry_at, now) <= now),
    )
    due_runs = dict((yield Query(sa.select(r.queue, sa.func.count()).where(*due).group_by(r.queue))))
    sent = sa.func.coalesce(r.dispatched_at, r.claimed_at)
    reached = sa.case((t.MAY_OVERTAKE & (r.scheduled_for < sent), r.scheduled_for), else_=sent)  # as `Run.reached`
    reached = sa.case((r.urgency.is_(None), reached))
    counts = sa.select(r.queue, sa.func.count(), sa.func.max(reached)).where(r.state == "running").group_by(r.queue)
    running = {queue: figures for queue, *figures in (yield Query(counts))}
    held = dict((yield Query(sa.select(r.queue, sa.func.count()).where(r.state == "held").group_by(r.queue))))
    for queue in queues:
        queue["held"] = held.get(queue["name"], 0)
        queue["backlog"] = due_jobs.get(queue["name"], 0) + due_runs.get(queue["name"], 0) + queue["held"]
        queue["running"], queue["reached_at"] = running.get(queue["name"], (0, None))


_READ_ONLY = sa.text(
    "show variables where variable_name in ('read_only', 'innodb_read_only', 'tx_read_only', 'transaction_read_only')"
)


def _is_read_only(store: Base) -> Queries[bool]:
    return store.dialect in MYSQL and any(row[1] not in {"OFF", "0"} for row in (yield Query(_READ_ONLY)))


@transaction()
def checkup(store: Base, seen: int = 0, *, renumber: bool = False) -> Queries[list[Check]]:
    """Checks schema, history, handler names and numbers."""
    ((version,),) = yield Query(sa.select(t.store.c.version))
    text = f"{store.masked_url}, {store.dialect}, schema {version}"
    if remedy := t.remedy_for(version):
        return [Check("store", "failed", f"{text}, which does not fit version {__version__}", remedy)]
    if (yield from _is_read_only(store)):
        return [
            read_only_check(f"{text}, is read-only", "put the primary into ROTA_STORE, or wait for the failover to end")
        ]
    days = yield from _days(store)
    late = [day["day"] for day in days if day["late"]]
    text_ = f"{sum(day['rows'] for day in days)} ended runs from {len(days)} days are kept"
    schema = Check("store", "ok", text)
    if missing := (yield from missing_migrations(store.dialect)):
        text += f", without the migrations of version {__version__}: {', '.join(missing)}"
        schema = Check("store", "failed", text, "run `rota migrate`")
    checks = [schema, Check("history", "warning" if late else "ok", text_, "run a scheduler")]
    checks += [event_check((yield from store.events().queries())), *clash_checks((yield from store.clashes_now()))]
    return [*checks, (yield from _check_numbers(seen, renumber=renumber))]


def _check_numbers(seen: int, *, renumber: bool) -> Queries[Check]:
    """Checks whether the counter that numbers messages and attempts has gone back, as after a restore from a backup.

    `renumber` moves the counter ahead. `seen` is the highest number that the caller has found elsewhere.
    """
    r, m = t.run.c, t.member.c
    ((dispatch, fence),) = yield Query(sa.select(sa.func.max(r.dispatch), sa.func.max(r.fence)))
    figures = [
        (mark, json.loads(stats).get("highest", 0)) for mark, stats in (yield Query(sa.select(m.watermark, m.stats)))
    ]
    highest = max([seen, dispatch or 0, fence or 0, *(number for pair in figures for number in pair)])
    ((last,),) = yield Query(sa.select(t.number.c.last))  # read last, because nodes take numbers meanwhile
    if renumber:
        last = max(last, highest) + NUMBER_MARGIN
        yield Query(sa.update(t.number).values(last=last))
    return number_check(last, highest, repaired=renumber)


def _ended(c: Any) -> sa.ColumnElement[bool]:
    """Selects history. With a list of states, the database would use the index of states, and sort all rows for each page."""
    return sa.and_(c.ended_at.is_not(None), c.state != "dead")


def _late_result(c: Any) -> sa.Label[Any]:
    """The column `late_result` of ended runs with the columns `c`."""
    return sa.case((c.result == NO_RESULT, "lost")).label("late_result")


def _shown(
    kind: RowKind, row: Any, now: str = "", facts: Row | None = None, *, overdue: Mapping[str, Row] | None = None
) -> Row:
    """A row with the columns of its kind, ready for JSON. `facts` has its columns from other tables, and `overdue` has the overdue jobs by id."""
    stored: Row = row._asdict() | {"policy": from_columns(row)}
    stored["dispatch"] = stored.get("dispatch") or 0
    more: Row = {
        "held": stored.get("waits_for") == "limit",
        "limits": stored.get("limit_group"),
        **(facts or {}),
        "overdue": (overdue or {}).get(stored.get("id", "")),
        "redrives": len(json.loads(stored.get("lineage") or "[]")),
        "woken": stored.get("state") == "sleeping" and bool(stored["retry_at"]) and stored["retry_at"] <= now,
        "outcome": stored.get("state"),
        "died_at": stored.get("ended_at"),
    }
    shown = _parsed({name: stored[name] if name in stored else more[name] for name in COLUMNS[kind].split()})
    return {**shown, "changes": shown["changes"] or []} if "changes" in shown else shown


def _parsed(row: Row) -> Row:
    return {name: _JSON[name](value) if name in _JSON and value is not None else value for name, value in row.items()}
