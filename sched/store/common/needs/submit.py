"""Stores jobs together with the jobs that they need (`sched/model/needs.py`).

Waiter, members and edges are stored in one transaction, so a scheduler never sees a part of a batch. The waiter is
stored first: if it is a duplicate, its members are not stored again.

A running member can add further members (`ctx.add_members`). It does so in the transaction that stores its own outcome,
without a lock on the waiter. That is safe, because the member's own edge keeps the waiter waiting until then. A
scheduler that has seen the member's end also sees the new edges in its next statement.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import id_range
from rota.sched.base.sizes import divided, weight
from rota.sched.model.access import Sender
from rota.sched.model.edits import Cancel
from rota.sched.model.job import JobRef, NewJob
from rota.sched.model.limits.gates import barrier_of
from rota.sched.model.needs import ADDED, UNKNOWN, Edge, paused_for, refuse_cycles
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import abandoned, above, reached
from rota.sched.store.common.order import refuse_later_members
from rota.sched.store.transaction import Queries, Transaction, transaction
lazy from rota.sched.store.protocol import Store

PORTION = 1000
"""The most members that one statement stores."""


def with_members(
    store: Store, jobs: Sequence[NewJob], *, repeated: bool, own_transaction: bool
) -> Transaction[list[JobRef | Refused]]:
    """Stores jobs with their members. The transaction raises Refused if a member cannot be stored."""
    return Transaction("submit", lambda: _Submit(store, repeated, own_transaction).all(jobs), use_indexes=True)


@transaction(use_indexes=True)
def share_waiters(store: Store, job_id: str, others: Collection[str]) -> Queries[None]:
    """Makes the jobs that need a running job also wait for the stored jobs that continue it."""
    there: Sequence[Edge] = yield from store.edges_to([job_id, *others])
    known = {(edge.waiter, edge.member) for edge in there}
    pairs = [(edge, other) for edge in there if edge.member == job_id for other in others]
    edges = [edge._replace(place=ADDED, member=other, own=False, leaf=False) for edge, other in pairs]
    if new := [edge for edge in edges if (edge.waiter, edge.member) not in known]:
        yield from store.add_edges(new)


def _named(text: str, waiter: NewJob) -> tuple[str, str | None, str | None]:
    """A text that names a member, with the AMQP user and the tenant that decide which job it means."""
    return text, waiter.submitter, waiter.tenant


@dataclass
class _Submit:
    """One submit.

    refs: for each new job, by its id, the reference to the stored job, or the reason why the store refused it.
    stored: the id of each member that is given as a text (an id, a name or a key), by the result of `_named`.
    apart: the ids of the jobs that the caller has submitted directly, and not only as members.
    """

    store: Store
    repeated: bool
    own_transaction: bool
    refs: dict[str, JobRef | Refused] = field(default_factory=dict)
    stored: dict[tuple[str, str | None, str | None], str] = field(default_factory=dict)
    apart: set[str] = field(default_factory=set)

    def all(self, jobs: Sequence[NewJob]) -> Queries[list[JobRef | Refused]]:
        if self.repeated:
            done = yield from self.store.with_edges([job.id for job in jobs if job.needs])
            self.refs = {job_id: JobRef(job_id, duplicate=False) for job_id in done}
        waiters, level = list[NewJob](), (yield from self._store(jobs))
        while level:
            waiters += level
            replacing = [job.id for job in level if job.on_conflict == "replace"]
            barred = {*(yield from self.store.replaced_by(replacing)).values()} if replacing else set()
            members = [
                each._replace(policy=replace(each.policy, after=after)) if after else each
                for job in level
                for after in [barrier_of(job.id) if job.id in barred else job.policy.after]
                for each in job.needs
                if isinstance(each, NewJob)
            ]
            level = yield from self._store(members)
            for member in members:
                if isinstance(answer := self.refs[member.id], Refused):
                    raise type(answer)(f"needs, a call of {member.handler}: {answer}")
        yield from self._find(waiters)
        self.apart = {job.id for job in jobs if not job.joins}
        edges = [edge for job in waiters for edge in self._edges(job)]
        added = yield from self._added([job for job in jobs if job.joins and isinstance(self.refs[job.id], JobRef)])
        known = {ref.id for ref in self.refs.values() if isinstance(ref, JobRef) and ref.duplicate}
        if known := known.union(self.stored.values()).intersection(edge.member for edge in (*edges, *added)):
            yield from self._check_known(known, [*edges, *added], {edge.waiter for edge in added})
        if joined := {edge.waiter for edge in added}:
            new = [each for job in jobs if job.joins for each in job.family]
            if known or any(job.order_key for job in new):
                higher = {edge.waiter for edge in (yield from above(self.store, joined))}
                yield from refuse_later_members(self.store, joined | higher, new, known)
        yield from self.store.add_edges([*edges, *added])
        return [self.refs[job.id] for job in jobs]

    def _store(self, jobs: Iterable[NewJob]) -> Queries[list[NewJob]]:
        """Stores the jobs that have no answer yet. Returns the new waiters among them."""
        new = list({job.id: job for job in jobs if job.id not in self.refs}.values())
        for some in divided(new, PORTION, lambda job: weight(job.args)):
            submit = self.store.submit(some, repeated=self.repeated, own_transaction=self.own_transaction)
            self.refs.update(zip((job.id for job in some), (yield from submit.queries()), strict=True))
        return [job for job in new if job.needs and self.refs[job.id] == JobRef(job.id, duplicate=False)]

    def _find(self, waiters: Iterable[NewJob]) -> Queries[None]:
        """Looks up the members that are given by id, name or key.

        An AMQP user needs the right to change a member, because the user could cancel it through the batch.
        """
        texts = {_named(each, job): job.scope for job in waiters for each in job.needs if isinstance(each, str)}
        for (text, user, tenant), scope in texts.items():
            span = id_range(text)
            if user is None and span and span.low == text:  # `_check_known` looks for all of these at once
                self.stored[text, user, tenant] = text
                continue
            try:
                sender = None if user is None else Sender(user, ["change"], scope)
                self.stored[text, user, tenant] = yield from find_job(self.store, text, sender, prefer=tenant)
            except Refused as error:
                raise type(error)(f"needs: {error}") from None

    def _id(self, member: NewJob | str, waiter: NewJob | None) -> str:
        if isinstance(member, str):
            assert waiter is not None
            return self.stored[_named(member, waiter)]
        ref = self.refs[member.id]
        assert isinstance(ref, JobRef)
        return ref.id

    def _edges(self, job: NewJob) -> list[Edge]:
        members = {self._id(each, job): each for each in job.needs}
        regardless = job.policy.needs == "end"
        return [
            Edge(job.id, place, member, regardless, self._is_own(each), self._is_leaf(each))
            for place, (member, each) in enumerate(members.items())
        ]

    def _is_own(self, member: NewJob | str) -> bool:
        return isinstance(member, NewJob) and member.key is None and member.id not in self.apart

    def _is_leaf(self, member: NewJob | str) -> bool:
        return isinstance(member, NewJob) and not member.needs and self._id(member, None) == member.id

    def _added(self, jobs: Sequence[NewJob]) -> Queries[list[Edge]]:
        """The edges for jobs from `ctx.add_members`.

        Each such job becomes a member of every waiter of the job that adds it.
        """
        if not jobs:
            return []
        adders, ids = {str(job.joins) for job in jobs}, [self._id(job, None) for job in jobs]
        there = yield from self.store.edges_to([*adders, *ids])
        own: Mapping[str, list[Edge]] = {adder: [] for adder in adders}
        for edge in there:
            own.get(edge.member, []).append(edge)
        if lonely := next((adder for adder in adders if not own[adder]), None):
            raise Refused(
                f"no job needs job {lonely}, so it cannot add members: use ctx.follow to submit an independent job"
            )
        waiters = {edge.waiter for each in own.values() for edge in each}
        higher = yield from above(self.store, waiters)
        yield from self._pause_added(jobs, [*(edge for each in own.values() for edge in each), *higher])
        yield from self._stop_orphans(jobs, own, (yield from abandoned(self.store, waiters, higher)))
        edges = {
            (edge.waiter, job_id): edge._replace(
                place=ADDED, member=job_id, own=self._is_own(job), leaf=self._is_leaf(job)
            )
            for job, job_id in zip(jobs, ids, strict=True)
            for edge in own[str(job.joins)]
        }
        for edge in there:
            edges.pop((edge.waiter, edge.member), None)
        return list(edges.values())

    def _new(self, job: NewJob) -> list[NewJob]:
        """A job and its members at all depths, without those that were stored before."""
        return [each for each in job.family if self.refs.get(each.id) == JobRef(each.id, duplicate=False)]

    def _pause_added(self, jobs: Sequence[NewJob], edges: Sequence[Edge]) -> Queries[None]:
        """Pauses the added members if a batch above them is paused with all its members, or if they are its parts.

        This locks the batch's waiter, so a concurrent resume waits, and then sees the new members.
        """
        paused = yield from self.store.paused_waiters(sorted({edge.waiter for edge in edges}))
        for adder in sorted({str(job.joins) for job in jobs}) if paused else ():
            added = [job for job in jobs if job.joins == adder]
            for batch in reached([adder], ((edge.member, edge.waiter) for edge in edges)):
                found = (yield from self.store.lock_pause(batch, queue=False)) if paused.get(batch) else None
                if found and found[1].paused:
                    for each in (each for job in added for each in self._new(job)):
                        yield from self.store.write_pause(each.id, found[1], queue=False)
                        if each.needs:
                            yield from self.store.note_members_paused(each.id)
                    break
            else:
                if (waiters := {edge.waiter for edge in edges if edge.member == adder}) <= paused.keys():
                    yield from self._pause_parts(added, waiters, {edge.waiter for edge in edges})

    def _pause_parts(self, added: list[NewJob], waiters: set[str], higher: set[str]) -> Queries[None]:
        """Pauses the own ones among the added members, if the pause of one job holds all their `waiters`."""
        pauses, names = {}, {*map(paused_for, higher)}
        for waiter in sorted(waiters):
            if not ((found := (yield from self.store.lock_pause(waiter, queue=False))) and found[1].paused):
                return
            by = found[1].by if found[1].by in names else paused_for(waiter)
            pauses[by] = found[1]._replace(by=by)
        while len(pauses) == 1 and (own := [job for job in added if self._is_own(job)]):
            for job in own:
                yield from self.store.write_pause(job.id, *pauses.values(), queue=False)
            added = [each for job in own for each in job.needs]

    def _stop_orphans(self, jobs: Sequence[NewJob], own: Mapping[str, list[Edge]], over: set[str]) -> Queries[None]:
        """Cancels the new members of batches that are cancelled. Otherwise no cancel could stop a batch that grows."""
        for job in jobs if over else ():
            edges = own[str(job.joins)]
            if all(edge.waiter in over for edge in edges):
                why = Cancel("Rota", f"it was added to job {edges[0].waiter}, whose batch was cancelled")
                for each in self._new(job):
                    yield from self.store.cancel(each.id, None, why)

    def _check_known(self, known: Collection[str], edges: list[Edge], joined: set[str]) -> Queries[None]:
        """Checks the members that were stored before. Only they can be schedules, be missing, or close a cycle."""
        for job_id, what in (yield from self.store.unfit(sorted(known))).items():
            if what == UNKNOWN:
                raise NotFound(f"needs: there is no job {job_id}, or its history is gone: submit it, or leave it out")
            raise Refused(f"needs: job {job_id} is a schedule, which has many runs: give jobs that run once")
        if joined:  # two concurrent submits could close a cycle between them
            yield from self.store.lock_edges()
        refuse_cycles([*edges, *(yield from above(self.store, joined))])
