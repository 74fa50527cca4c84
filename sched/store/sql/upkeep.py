"""Members, recovery and housekeeping in the SQL store."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota.sched.base.durations import count_text
from rota.sched.model.expect import Expected
from rota.sched.model.planning import retimed
from rota.sched.model.run import STEP_SECONDS, seconds_between, shifted
from rota.sched.store.common.overdue import Expecting, find_overdue
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.primary import Delete, portions
from rota.sched.store.sql.runs import Ledger
from rota.sched.store.transaction import Query, Steps, transaction
from rota.sched.store.values import ALWAYS_ON, Event, EventView, Swept
from rota.sched.timing.zones import zone_source

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from rota.sched.store.protocol import AsyncLink, DropQueues
    from rota.sched.store.values import NewMember

SERVED_SECONDS = 7 * 86_400.0
"""A queue without jobs is kept this long after a worker last served it."""
PORTION = 1000
"""The most ended runs that one transaction deletes, and the most events that a scheduler publishes at a time."""
MEMBER_SECONDS = 2 * 86_400.0
"""Members are kept this long after they have ended."""

EXPECTING = sa.select(t.job.c.id).where(t.job.c.recurring, t.job.c.policy.like('%"expect"%'))
"""The schedules that have an `expect`. It can find too many."""


class Upkeep(Ledger):
    """Members, and the work that schedulers do for all."""

    # Members.

    @transaction()
    def join(self, new: NewMember) -> Steps[int]:
        """Adds a process as a live member and returns its new id."""
        yield Query(sa.select(t.store.c.id).with_for_update())  # one after the other, so that each reads its own id
        now, m = (yield from self.now()), t.member.c
        values = {"kind": new.kind, "host": new.host, "pid": new.pid, "version": new.version, "lease_s": new.lease}
        times = {"started_at": now, "beat_at": now}
        yield Query(sa.insert(t.member).values(**values, **times, state="live", watermark=0, stats="{}"))
        ((member,),) = yield Query(sa.select(sa.func.max(m.id)).where(m.host == new.host, m.pid == new.pid))
        return int(member)

    @transaction()
    def beat(self, member: int, stats: Mapping[str, Any], watermark: int | None = None) -> Steps[str | None]:
        """Records a heartbeat and returns the store's time. Returns None if the member is no longer live."""
        now = yield from self.now()
        return now if (yield from self._report(member, now, stats, watermark, beat_at=now)) else None

    @transaction()
    def leave(self, member: int, stats: Mapping[str, Any] | None = None, watermark: int | None = None) -> Steps[None]:
        """Ends a membership. Does nothing if it has ended already."""
        now = yield from self.now()
        yield from self._report(member, now, stats, watermark, state="left", ended_at=now)

    @staticmethod
    def _report(
        member: int, now: str, stats: Mapping[str, Any] | None, watermark: int | None, **changed: str
    ) -> Steps[bool]:
        """Updates the row of a member, with its figures for the store's current day. Returns whether it is live."""
        mine = (t.member.c.id == member, t.member.c.state == "live")
        rows = yield Query(sa.select(t.member.c.watermark).where(*mine).with_for_update())
        if rows:
            figures = {} if stats is None else {"stats": json.dumps({"day": now[:10], **stats})}
            mark = max(rows[0][0], watermark or 0)
            yield Query(sa.update(t.member).where(*mine).values(**changed, **figures, watermark=mark))
        return bool(rows)

    @transaction()
    def identity(self) -> Steps[str]:
        """The store's unique and permanent id."""
        ((identity,),) = yield Query(sa.select(t.store.c.id))
        return str(identity)

    # Recovery.

    @transaction()
    def sweep(self, lease: float, empty: Sequence[str], after: float) -> Steps[Swept]:
        """Declares members dead that sent no heartbeat for `lease` seconds, and recovers runs that lost their worker or message.

        If the last sweep was more than a lease ago, all live members get a new lease.
        """
        ((swept, scanned),) = yield Query(sa.select(t.store.c.swept_at, t.store.c.scanned_at).with_for_update())
        now, m = (yield from self.now()), t.member.c
        gap = abs(seconds_between(swept, now)) if swept else lease + 1
        paused = gap > lease
        # Sweeps are less than half a lease apart. What is beyond that was a pause of the store, so heartbeats had to wait, too.
        late = sa.select(m.id).where(m.state == "live", m.beat_at < shifted(now, -lease - max(0.0, gap - lease / 2)))
        dead = (
            [] if paused else [row[0] for row in (yield Query(late.order_by(m.id).with_for_update(skip_locked=True)))]
        )
        if paused:
            yield Query(sa.update(t.member).where(m.state == "live").values(beat_at=now))
        if swept and swept > shifted(now, STEP_SECONDS):  # housekeeping may not have seen that the clock was ahead
            yield Query(sa.update(t.store).where(sa.func.coalesce(t.store.c.kept_at, "") < swept).values(kept_at=swept))
        if dead:
            yield Query(sa.update(t.member).where(m.id.in_(dead)).values(state="dead", ended_at=now))
        recent = yield Query(
            sa.select(m.id).where(m.state != "live", m.ended_at > shifted(scanned or now, -10)).limit(1)
        )
        scan = scanned is None or bool(recent) or not shifted(now, -after / 4) < scanned <= now
        yield Query(sa.update(t.store).values(swept_at=now, **({"scanned_at": now} if scan else {})))
        return (yield from self._recover(dead, now, empty, after)) if scan else Swept()

    def _recover(self, dead: list[int], now: str, empty: Sequence[str], after: float) -> Steps[Swept]:
        """Moves the runs that need help."""
        m, counts, moved, deaths = t.member.c, Counter[str](), [], []
        runs = yield from self.lock_free_runs(t.run.c.ended_at.is_(None))
        rows = yield Query(sa.select(m.id, m.state, m.watermark))  # after the locks, so that no run has a newer worker
        members = {member: (state == "live", watermark) for member, state, watermark in rows}
        newest: defaultdict[str, str] = defaultdict(str)
        for run in runs:
            if run.state == "running":
                newest[run.queue] = max(newest[run.queue], run.sent)
        for run in runs:
            if (help_ := run.recovered(now, members, empty, newest, after)) is None:
                continue
            event, again = help_
            counts[event] += 1
            moved.append(again)
            if event == "poison":
                deaths.append(again.to_death())
        yield from self.write(moved)
        return Swept.of(dead, counts, deaths)

    # Events.

    @transaction()
    def events(self, switch: Mapping[str, bool] | None = None) -> Steps[EventView]:
        """Returns how many events wait. This store has no events that could be switched on."""
        assert not switch
        ((waiting, first),) = yield Query(sa.select(sa.func.count(), sa.func.min(t.event.c.at)))
        oldest = seconds_between(first, (yield from self.now())) if first else None
        return EventView(dict.fromkeys(ALWAYS_ON, "always"), waiting, oldest)

    @transaction()
    def next_events(self, member: int, published: Sequence[int] = ()) -> Steps[list[Event]]:
        """Deletes published events, and returns the next ones. Only the oldest scheduler gets any."""
        if published:
            yield Query(sa.delete(t.event).where(t.event.c.number.in_(published)))
        m, columns = t.member.c, [t.event.c[name] for name in Event._fields]
        first = sa.select(sa.func.min(m.id)).where(m.kind == "scheduler", m.state == "live").scalar_subquery()
        rows = yield Query(sa.select(*columns).where(first == member).order_by(t.event.c.number).limit(PORTION))
        return [Event(*row) for row in rows]

    # Housekeeping.

    async def keep_house(self, link: AsyncLink, keep: float, drop: DropQueues) -> list[str]:
        """Corrects stored times, finds overdue schedules, and drops old history, expired keys and unused queues.

        Returns log lines.
        """
        lines = [*await link.run(self._follow_clock()), *await link.run(self._check_expected())]
        unused = await link.run(self._unused())
        gone = await link.run(self._forget_queues(await drop(unused))) if unused else []
        if gone:
            lines.append(f"deleted queues without jobs or workers: {', '.join(gone)}")
        ended = 0
        while gone_now := await link.run(self._forget(keep)):
            ended += gone_now
        return [*lines, f"deleted {count_text(ended, 'ended run')}"] if ended else lines

    @transaction()
    def _check_expected(self) -> Steps[list[str]]:
        """Checks all schedules that have an `expect`. Returns lines for the log."""
        any_ = EXPECTING.union_all(sa.select(t.expected.c.job_id)).limit(1)
        return (yield from find_overdue(self)) if (yield Query(any_)) else []

    def lock_expected(self) -> Steps[tuple[str, str]]:
        ((kept_at,),) = yield Query(sa.select(t.store.c.kept_at).with_for_update())
        now = yield from self.now()
        return now, kept_at or now

    @staticmethod
    def expecting(after: str, now: str) -> Steps[list[Expecting]]:
        known = {row.job_id: Expected(*row[1:]) for row in (yield Query(sa.select(t.expected)))}
        jobs = {row.id: row for row in (yield Query(sa.select(t.job).where(t.job.c.id.in_(EXPECTING))))}
        r = t.run.c
        mine = (r.state == "succeeded", r.ended_at > after, r.ended_at <= now, r.job_id.in_(EXPECTING))
        ends = dict((yield Query(sa.select(r.job_id, sa.func.max(r.ended_at)).where(*mine).group_by(r.job_id))))
        found = [Expecting(job_id, None, None, "", known[job_id], None) for job_id in known.keys() - jobs.keys()]
        for job_id, row in jobs.items():
            expect = json.loads(row.policy).get("expect")
            found.append(Expecting(job_id, row.name, expect, row.scheduled_for, known.get(job_id), ends.get(job_id)))
        return found

    @staticmethod
    def write_expected(found: Mapping[str, Expected | None]) -> Steps[None]:
        yield Query(sa.delete(t.expected).where(t.expected.c.job_id.in_(found)))
        if rows := [{"job_id": job_id, **each._asdict()} for job_id, each in found.items() if each]:
            yield Query(sa.insert(t.expected), rows)

    def add_overdue_events(self, reasons: Mapping[str, str]) -> Steps[None]:
        jobs = yield Query(sa.select(t.job).where(t.job.c.id.in_(reasons)))
        numbers, now = (yield from self.numbers(len(jobs))), (yield from self.now())
        shared = ("scheduled_for", "name", "queue", "handler", "tenant")
        rows = [
            {name: getattr(job, name) for name in shared}
            | {"number": number, "type": "job.overdue", "at": now, "job_id": job.id, "reason": reasons[job.id]}
            for job, number in zip(jobs, numbers, strict=True)
        ]
        yield Query(sa.insert(t.event), rows)

    @transaction()
    def _forget(self, keep: float) -> Steps[int]:
        """Deletes a portion of the runs of days that ended more than `keep` seconds ago, expired keys and old members."""
        now = yield from self.now()
        before, r, m = shifted(now, -keep)[:10], t.run.c, t.member.c
        old = sa.select(r.job_id, r.scheduled_for).where(r.ended_at < before, r.state != "dead").limit(PORTION)
        if gone := [(job_id, tick) for job_id, tick in (yield Query(old))]:
            yield from self.forget(gone)
        expired = yield Query(sa.select(t.key.c.id).where(t.key.c.until < now).with_for_update(skip_locked=True))
        for some in portions(key for (key,) in expired):
            yield Query(Delete(t.key).where(t.key.c.id.in_(some)))
        yield Query(sa.delete(t.member).where(m.state != "live", m.ended_at < shifted(now, -MEMBER_SECONDS)))
        yield Query(sa.update(t.store).values(kept_at=now, keep_s=keep))
        return len(gone)

    @transaction()
    def _unused(self) -> Steps[list[str]]:
        """The queues without jobs, runs and workers."""
        served = sa.select(t.served.c.queue).where(
            t.served.c.seen_at > shifted((yield from self.now()), -SERVED_SECONDS)
        )
        live = sa.select(t.run.c.queue).where(sa.or_(t.run.c.ended_at.is_(None), t.run.c.state == "dead"))
        used = (served, live, sa.select(t.job.c.queue), sa.select(t.handler.c.queue))
        idle = (~t.queue.c.paused, *(t.queue.c.name.not_in(names) for names in used))
        return sorted(name for (name,) in (yield Query(sa.select(t.queue.c.name).where(*idle))))

    @transaction()
    def _forget_queues(self, names: Sequence[str]) -> Steps[list[str]]:
        gone = sorted({*names} & {*(yield from self._unused().steps())})
        yield Query(Delete(t.queue).where(t.queue.c.name.in_(gone)))
        return gone

    @transaction()
    def _follow_clock(self) -> Steps[list[str]]:
        """Corrects times that older zone rules have computed, or that lie ahead because the clock was set back."""
        now, r = (yield from self.now()), t.run.c
        (seen,) = yield Query(sa.select(t.store.c.kept_at, t.store.c.swept_at))
        back = any(at and at > shifted(now, STEP_SECONDS) for at in seen)
        lines = [f"the store's clock was set back to {now}"] if back else []
        if back:
            runs = yield from self.lock_runs(r.ended_at.is_(None))
            yield from self.write(run.set_back(now) for run in runs)
        rules = zone_source().iana
        old = sa.and_(
            t.job.c.recurring, sa.func.coalesce(t.job.c.zone_data, "") < rules, t.job.c.schedule.like('%"tz"%')
        )
        ahead = t.job.c.next_run_at > now
        jobs: list[Any] = yield Query(sa.select(t.job).where(ahead if back else old).with_for_update(skip_locked=True))
        moved = []
        for job in jobs:
            later = (r.job_id == job.id, r.scheduled_for > now, r.state != "skipped")
            ((ran,),) = (yield Query(sa.select(sa.func.min(r.scheduled_for)).where(*later))) if back else [(None,)]
            if changed := retimed(job, now, ran, back=back):
                yield Query(sa.update(t.job).where(t.job.c.id == job.id).values(changed))
            if changed.get("next_run_at", job.next_run_at) != job.next_run_at:
                moved.append(job.name or job.id)
        return [*lines, f"new due times: {', '.join(moved[:5])}{', ...' if len(moved) > 5 else ''}"] if moved else lines
