"""Steps and signals in the SQL store (`sched/store/common/steps.py`)."""

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.base.ids import RunKey
from rota.sched.base.storable import loads
from rota.sched.model.children import ChildCall
from rota.sched.model.steps import (
    EARLIER,
    KEPT_KEYS,
    MOST_SIGNALS,
    RECOUNT,
    SHOWN,
    SHOWN_BYTES,
    NewSignal,
    Step,
    Verdict,
    deal,
)
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, MOST_KEYS, in_portions
from rota.sched.store.sql.on_conflict import replacements
from rota.sched.store.transaction import Queries, Query, first_value, transaction
from rota.sched.store.views import SIGNAL_COLUMNS, STEP_COLUMNS, Row
lazy from rota.sched.model.attempts import End
lazy from rota.sched.model.run import Run
lazy from rota.sched.store.sql.base import Base

_s, _g = t.step.c, t.signal.c
_CALLS = sa.select(_s.call_id, _s.job_id, _s.scheduled_for, sa.func.coalesce(_s.call_of, _s.step_name), _s.ended_at)
_CALLS = _CALLS.where(_s.call_id.is_not(None)).order_by(_s.scheduled_for, _s.number)
_CALLS_THAT_ARE_OVER = _CALLS.where(
    _s.ended_at.is_(None),
    _s.signals.is_not(None),
    ~sa.exists().where(t.need.c.waiter == _s.call_id, t.need.c.outcome.is_(None)),
)
_OPEN_WAITS = sa.select(_s.job_id, _s.scheduled_for, _s.signals, _s.until).order_by(_s.number, _s.step_name)
_OPEN_WAITS = _OPEN_WAITS.where(_s.job_id.in_(KEYS), _s.ended_at.is_(None), _s.signals.is_not(None))
_HAS_REQUEST = _s.call_of.is_(None), _s.checkpoint.is_not(None)
_UNREAD = sa.select(_g.job_id, _g.scheduled_for, _g.signal_name, _g.sent_at).order_by(_g.sent_at, _g.signal_key)
_UNREAD = _UNREAD.where(_g.job_id.in_(KEYS), _g.taken_by.is_(None))


def _sent_to(key: RunKey) -> tuple[sa.ColumnElement[bool], ...]:
    return _g.job_id == key.job_id, sa.func.coalesce(_g.scheduled_for, key.scheduled_for) == key.scheduled_for


def _oldest(key: RunKey, most: Mapping[str, int]) -> Queries[list[Any]]:
    """The rows of `first_signals`. The index has their order only within one name."""
    unread = sa.select(_g.sent_at, _g.signal_key, _g.signal_name).where(*_sent_to(key), _g.taken_by.is_(None))
    if len(most) > 1:  # usually there are few, and one statement finds them all
        total = sum(most.values())
        if len(rows := (yield Query(unread.where(_g.signal_name.in_(most)).limit(total + 1)))) <= total:
            return sorted(rows)
    rows = []
    for name, n in most.items():
        rows += yield Query(unread.where(_g.signal_name == name).order_by(_g.sent_at, _g.signal_key).limit(n))
    return sorted(rows)


def _step(row: Any) -> Step:
    step = Step(*(getattr(row, name) for name in Step._fields))
    return step._replace(signals=row.signals and json.loads(row.signals))


def add_waits(key: RunKey, steps: Sequence[Step]) -> Queries[None]:
    own = ({**step._asdict(), "signals": t.json_text(step.signals), "checked_at": step.begun_at} for step in steps)
    yield Query(sa.insert(t.step), [key._asdict() | each for each in own])


def keep_step(end: End, now: str) -> Queries[bool]:
    """Stores the step of a locked run. Returns False if it is already there."""
    if (yield from steps_of(end.key, str(end.reason))):
        return False
    step = Step(str(end.reason), end.number, shifted(now, -end.seconds), now, end.result)
    yield from add_waits(end.key, [step._replace(outcome_number=end.outcome_number, after_outcome=end.after_outcome)])
    return True


def fallen_asleep(run: Run, end: End, now: str) -> Queries[Run]:
    """Returns a locked run, whose attempt has just ended, as sleeping until the first of its waits ends."""
    times, names = [shifted(now, end.seconds)] if end.seconds else [], json.loads(str(end.sleeps))
    endless = False
    for wait in map(_step, (yield Query(sa.select(t.step).where(t.of_run(t.step, run.key), _s.ended_at.is_(None))))):
        if wait.step_name in names:
            signalled = wait.signals and (yield from _oldest(run.key, dict.fromkeys(wait.signals, 1)))
            over = wait.call_id and (yield Query(_CALLS_THAT_ARE_OVER.where(_s.call_id == wait.call_id)))
            times += filter(None, [now if signalled or over else wait.until])
            endless |= wait.waits_for is not None
        elif wait.signals is not None:
            yield Query(
                sa.update(t.step).where(t.of_run(t.step, run.key), _s.step_name == wait.step_name).values(signals=None)
            )
    return run.sleeping_until(max(now, min(times)) if times else None if endless else now)


def steps_of(key: RunKey, name: str | None = None) -> Queries[list[Step]]:
    named = [] if name is None else [_s.step_name == name]
    return list(map(_step, (yield Query(sa.select(t.step).where(t.of_run(t.step, key), *named)))))


def requests_of(runs: Sequence[RunKey]) -> Queries[list[tuple[Any, ...]]]:
    mine = (_g.job_id == _s.job_id) & (sa.func.coalesce(_g.scheduled_for, _s.scheduled_for) == _s.scheduled_for)
    in_time = _s.until.is_(None) | (_g.sent_at <= _s.until)
    unread = _g.taken_by.is_(None) & (_g.signal_name == _s.step_name) & in_time & _s.ended_at.is_(None)
    listens = (_s.ended_at.is_(None) & _s.signals.is_not(None)).label("listens")
    waits = sa.select(
        _s.job_id, _s.scheduled_for, _s.step_name, _s.begun_at, _s.until, listens, _s.checkpoint, _g.value
    )
    waits = waits.select_from(t.step.outerjoin(t.signal, mine & unread)).where(*_HAS_REQUEST)
    waits = waits.where(_s.job_id.in_({run.job_id for run in runs}), _s.scheduled_for.in_({at for _, at in runs}))
    rows = yield Query(waits.order_by(_s.job_id.desc(), _s.scheduled_for.desc(), _s.number, _g.sent_at, _g.signal_key))
    wanted = {*runs}
    return [(run, *rest) for job_id, at, *rest in rows if (run := RunKey(job_id, at)) in wanted]


def asks(columns: Any) -> sa.ColumnElement[bool]:
    """Whether a run has an open wait for approvals."""
    return sa.exists().where(t.of_run(t.step, columns), _s.ended_at.is_(None), *_HAS_REQUEST)


def newer_workers(key: RunKey) -> Queries[list[Mapping[str, Any]]]:
    m, owner = t.member.c, sa.select(t.run.c.owner).where(t.of_run(t.run, key)).scalar_subquery()
    latest = sa.select(sa.func.max(_s.begun_at)).where(t.of_run(t.step, key)).scalar_subquery()
    newer = sa.select(m.stats).where(m.kind == "worker", m.state == "live", m.id > owner, m.started_at <= latest)
    return [json.loads(stats) for (stats,) in (yield Query(newer))]


def lock_attempt(store: Base, key: RunKey, fence: int) -> Queries[str | None]:
    run = (yield from store.runs_of([key], whole=False)).get(key)
    return (yield from store.now()) if run and run.state == "running" and run.fence == fence else None


def write_wait(key: RunKey, step: Step, *, renews: bool) -> Queries[None]:
    if step.ended_at and not step.is_timer:
        due = step.ended_at if renews else t.run.c.due_at
        yield Query(
            sa.update(t.run).where(t.of_run(t.run, key)).values(attempt=1, losses=0, expires_at=None, due_at=due)
        )
    yield Query(sa.delete(t.step).where(t.of_run(t.step, key), _s.step_name == step.step_name))
    yield from add_waits(key, [step])


def calls_of(parents: Sequence[str]) -> Queries[list[ChildCall]]:
    return _calls((yield from in_portions(_CALLS.where(_s.job_id.in_(KEYS)), parents)))


def callers(ids: Sequence[str]) -> Queries[list[ChildCall]]:
    return _calls((yield from in_portions(_CALLS.where(_s.call_id.in_(KEYS)), ids)))


def _calls(rows: Sequence[Any]) -> list[ChildCall]:
    return [ChildCall(call_id, RunKey(job_id, at), name, ended is None) for call_id, job_id, at, name, ended in rows]


def wake_callers(store: Base, ids: Sequence[str]) -> Queries[None]:
    if rows := (yield from in_portions(_CALLS_THAT_ARE_OVER.where(_s.call_id.in_(KEYS)), ids)):
        (runs, _), now = (yield from store.free_runs_of({call.run for call in _calls(rows)})), (yield from store.now())
        yield from store.write(run.sleeping_until(now) for run in runs.values() if run.sleeps_past(now))


def clear_expiry(key: RunKey) -> Queries[None]:
    yield Query(sa.update(t.run).where(t.of_run(t.run, key)).values(expires_at=None))


def first_signals(key: RunKey, most: Mapping[str, int]) -> Queries[list[tuple[str, str]]]:
    return [(row.signal_name, row.sent_at) for row in (yield from _oldest(key, most))]


def has_signals(key: RunKey) -> Queries[bool]:
    return bool((yield Query(sa.select(_g.job_id).where(*_sent_to(key)).limit(1))))


def move_signals(key: RunKey, successor: str) -> Queries[None]:
    known = [each for (each,) in (yield Query(sa.select(_g.signal_key).where(_g.job_id == successor)))]
    taken = sa.select(t.signal).where(*_sent_to(key), _g.taken_by.is_not(None), _g.signal_key.not_in(known))
    if rows := (yield Query(taken.order_by(_g.sent_at.desc()).limit(KEPT_KEYS))):
        own = {"job_id": successor, "scheduled_for": None, "taken_by": EARLIER, "start": None}
        yield Query(sa.insert(t.signal), [row._asdict() | own for row in rows])
    unread = sa.update(t.signal).where(*_sent_to(key), _g.taken_by.is_(None), _g.signal_key.not_in(known))
    yield Query(unread.values(job_id=successor, scheduled_for=None))


def take_signal(key: RunKey, wait: Step) -> Queries[tuple[str, str] | None]:
    rows = yield from _oldest(key, dict.fromkeys(wait.signals or (), 1))
    if not rows or (wait.until and rows[0].sent_at > wait.until):
        return None
    own = _g.job_id == key.job_id, _g.signal_key == rows[0].signal_key
    yield Query(sa.update(t.signal).where(*own).values(taken_by=wait.step_name))
    return rows[0].signal_name, (yield from first_value(sa.select(_g.value).where(*own)))


def add_signal(store: Base, job_id: str, tick: str | None, signal: NewSignal) -> Queries[Verdict]:
    """Stores a signal, and wakes a sleeping run that waits for it.

    It mirrors the SQL functions `rota.store_signal` and `rota.wake_for_signal` of the Postgres store.
    """
    jobs = yield Query(sa.select(t.job.c.is_schedule).where(t.job.c.id == job_id).with_for_update())
    runs = yield from store.lock_runs(t.LIVE_OR_DEAD if tick is None else t.run.c.scheduled_for == tick, job=job_id)
    same = sa.select(t.signal).where(_g.job_id == job_id, _g.signal_key == signal.key)
    for row in (yield Query(same.with_for_update(read=True))):
        alike = (row.signal_name, loads(row.value)) == (signal.name, loads(signal.value))
        return "duplicate" if alike and (None in {row.scheduled_for, tick} or row.scheduled_for == tick) else "conflict"
    if tick is None and (len(runs) > 1 or (jobs and jobs[0].is_schedule)):
        return "schedule"
    if not (any(run.live or run.state == "dead" for run in runs) or (jobs and tick is None)):
        return "ended" if runs or tick is None else "unknown"
    if (yield from replacements([job_id])):
        return "ended"
    latest = sa.select(_g.number).where(_g.job_id == job_id).order_by(_g.sent_at.desc(), _g.number.desc()).limit(1)
    if (earlier := (yield from first_value(latest)) or 0) % RECOUNT == 0:
        earlier = yield from first_value(sa.select(sa.func.count()).where(_g.job_id == job_id))
    if earlier >= MOST_SIGNALS:
        return "full"
    now = yield from store.now()
    new: dict[str, Any] = {
        "signal_name": signal.name,
        "value": signal.value,
        "signal_key": signal.key,
        "sent_by": signal.by,
        "number": earlier + 1,
    }
    new |= {"start": signal.start, "follows": signal.start is not None, "founder": signal.founder}
    yield Query(
        sa.insert(t.signal), [{**new, "job_id": job_id, "scheduled_for": tick, "sent_at": now, "checked_at": now}]
    )
    for run in (run for run in runs if run.sleeps_past(now)):
        waits = yield Query(
            sa.select(t.step).where(t.of_run(t.step, run.key), _s.ended_at.is_(None)).with_for_update(read=True)
        )
        if any(signal.name in (_step(wait).signals or ()) for wait in waits):
            yield from store.write([run.sleeping_until(now)])
    return "sent"


def _latest(table: sa.Table, names: str, large: str, where: Any, *order: Any, skip: int) -> Queries[list[Row]]:
    size = sa.func.length(table.c[large])
    special = {large: sa.case((size <= SHOWN_BYTES, table.c[large])), "bytes": size, "key": _g.signal_key}
    columns = (special[name] if name in special else table.c[name] for name in names.split())
    latest = sa.select(*columns).where(where).order_by(*(each.desc() for each in order))
    rows = yield Query(latest.limit(SHOWN).offset(skip))
    return [dict(zip(names.split(), row, strict=True)) for row in reversed(rows)]


def latest_steps(job_id: str, ticks: Sequence[str], skip: int = 0) -> Queries[tuple[list[Row], list[Row]]]:
    mine = (_s.job_id == job_id) & _s.scheduled_for.in_(ticks)
    order = _s.ended_at.is_(None), _s.scheduled_for, _s.number, _s.step_name
    steps = yield from _latest(t.step, STEP_COLUMNS, "result", mine, *order, skip=skip)
    mine = (_g.job_id == job_id) & (_g.scheduled_for.is_(None) | _g.scheduled_for.in_(ticks))
    signals = yield from _latest(t.signal, SIGNAL_COLUMNS, "value", mine, _g.sent_at, _g.signal_key, skip=skip)
    return [step | {"signals": step["signals"] and json.loads(step["signals"])} for step in steps], signals


def forget_steps(key: RunKey, names: Sequence[str], *, give_back: bool) -> Queries[None]:
    for start in range(0, len(names), MOST_KEYS):
        some = names[start : start + MOST_KEYS]
        taken = *_sent_to(key), _g.taken_by.in_(some)
        if not give_back:
            yield Query(sa.delete(t.signal).where(*taken, _g.start.is_(None)))
        yield Query(sa.update(t.signal).where(*taken).values(taken_by=None))
        yield Query(sa.delete(t.step).where(t.of_run(t.step, key), _s.step_name.in_(some)))


def may_await(columns: Any, name: str) -> sa.ColumnElement[bool]:
    """Narrows the search for the filter `awaits`. `awaiting` then judges each run."""
    named = _s.signals.contains(t.json_text(name), autoescape=True)
    return sa.exists().where(t.of_run(t.step, columns), _s.ended_at.is_(None), named)


def awaiting(runs: Sequence[Any], name: str, now: str) -> Queries[list[Any]]:
    """The runs with a wait that this signal would end, after their unread signals have ended others."""
    ids, found = sorted({run.job_id for run in runs}), []
    waits, unread = defaultdict[RunKey, list[Any]](list), defaultdict[str, list[Any]](list)
    for row in (yield from in_portions(_OPEN_WAITS, ids)):
        waits[RunKey(row.job_id, row.scheduled_for)].append((json.loads(row.signals), row.until))
    for job_id, *signal in (yield from in_portions(_UNREAD, ids)):
        unread[job_id].append(signal)
    for run in runs:
        own, end = waits[RunKey(run.job_id, run.scheduled_for)], run.ended_at or now
        sent = [(each, at) for tick, each, at in unread[run.job_id] if tick in {None, run.scheduled_for} and at <= end]
        left = (wait for wait, signal in zip(own, deal(own, sent), strict=True) if signal is None)
        if any(name in names and (until is None or until > end) for names, until in left):
            found.append(run)
    return found


@transaction()
def forget(store: Base, keep: float) -> Queries[bool]:
    """Deletes the steps and signals of a batch of jobs whose history is gone. Returns whether more may be left."""
    before, r, more = shifted((yield from store.now()), -min(keep, 1e10)), t.run.c, False
    for table in (t.step, t.signal):
        c = table.c
        jobs = sorted(
            {job for (job,) in (yield Query(sa.select(c.job_id).where(c.checked_at < before).limit(MOST_KEYS)))}
        )
        has_run = sa.exists().where(
            r.job_id == c.job_id, r.scheduled_for == sa.func.coalesce(c.scheduled_for, r.scheduled_for)
        )
        has_job = sa.exists().where(t.job.c.id == c.job_id, c.scheduled_for.is_(None))
        old = (c.job_id.in_(jobs), c.checked_at < before)
        if jobs:
            yield Query(sa.delete(table).where(*old, ~has_run, ~has_job))
            yield Query(sa.update(table).where(*old).values(checked_at=shifted(before, 86_400.0)))
        more |= bool(jobs)
    return more
