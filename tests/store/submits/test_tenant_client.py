"""A tenant's client sees only that tenant. Each public method of the clients needs a case here."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime

import pytest
from rota import AsyncClient, Client, Context, NoRetry, NotFound, RotaError, Submission, UsageError, after, every
from rota.sched.base.ids import new_job_id
from rota.sched.client import plans
from rota.sched.client.base import request
from rota.sched.model.job import Call
from rota.sched.store.transaction import Query, transaction
from rota.workers.simulated import SimulatedWorker

from tests.schedule import repeat
from tests.store.steps.test_approvals_in_stores import asks
from tests.store.steps.test_steps import Shop
from tests.store.stores import on, on_every_store

CALL, LATER = Call("ends", {"note": "hush"}, "shop"), after("1h")
on_each_kind = on("postgres", "sqlite", repeat("mariadb"))

BY_TARGET = {
    "approvals": lambda client, job: client.approvals(job=job),
    "approve": lambda client, job: client.approve(job, "a1"),
    "backfill": lambda client, job: client.backfill(job, "2020-01-01", "2020-01-01", dry_run=True),
    "cancel": lambda client, job: client.cancel(job),
    "cancel filter": lambda client, job: client.cancel(job=job),
    "cancel members": lambda client, job: client.cancel(job, members=True),
    "causes": lambda client, job: client.causes(job=job),
    "dead": lambda client, job: client.dead(job=job),
    "deny": lambda client, job: client.deny(job, "a2"),
    "discard": lambda client, job: client.discard(job),
    "discard filter": lambda client, job: client.discard(job=job),
    "ended_schedules": lambda client, job: client.ended_schedules(job=job),
    "explain": lambda client, job: client.explain(job),
    "get": lambda client, job: client.get(job),
    "jobs": lambda client, job: client.jobs(job=job),
    "last_runs": lambda client, job: client.last_runs([job]),
    "members": lambda client, job: client.members(job, deep=True),
    "next_ticks": lambda client, job: client.next_ticks(job, 1),
    "pause": lambda client, job: client.pause(job),
    "redrive": lambda client, job: client.redrive(job),
    "redrive filter": lambda client, job: client.redrive(job=job),
    "redrive members": lambda client, job: client.redrive(members_of=job),
    "resume": lambda client, job: client.resume(job, members=True),
    "retry": lambda client, job: client.retry(job),
    "runs": lambda client, job: client.runs(job=job, history=True),
    "schedules": lambda client, job: client.schedules(job=job),
    "signal": lambda client, job: client.signal(job, "go"),
    "stream": lambda client, job: client.stream(job, follow=False),
    "submit": lambda client, job: client.submit(CALL, needs=[job]),
    "submit_many": lambda client, job: client.submit_many([Submission(CALL, needs=[Submission(CALL, needs=[job])])]),
    "timeline": lambda client, job: client.timeline(job=job),
    "trigger": lambda client, job: client.trigger(job),
    "update": lambda client, job: client.update(job, timeout="1m"),
    "wait": lambda client, job: client.wait(job, 0),
}
"""Requests that name a job. The first word is the method."""
WHOLE_STORE = {"apply", "handler_figures", "history_days", "pause_queue", "resume_queue", "run", "status"}
WHOLE_STORE |= {"limits", "pause_limit", "resume_limit", "set_limit", "unset_limit", "pause_all", "resume_all"}
WITH_OWN_TEST = {"close", "erase", "for_tenant", "calendar", "calendars", "delete_calendar", "set_calendar"}
NO_REQUESTS = {"brief", "open"}


def ends(ctx: Context, note: str) -> str:
    ctx.emit(note)
    return note


def dies(note: str) -> None:
    raise NoRetry(note)


def fails() -> None:
    raise OSError


@pytest.fixture
def shop(user_store):
    with closing(Shop(user_store)) as shop:
        for function in (ends, dies, fails, asks):
            shop.app.handler(function)

        @shop.app.handler
        def calls(ctx: Context, tenant: str) -> None:
            ctx.call("child", Call("dies", {"note": "hush"}, "shop"), tenant=tenant)

        shop.worker, shop.scheduler = SimulatedWorker(shop.client, shop.app, pools=shop.pools), shop.cluster.join()
        yield shop


def fill(shop, tenant):
    """Stores a job in each state. Returns their ids by their job keys, or for the schedule its name."""
    submit, prefix = shop.client.submit, tenant or "nobody"
    calls = {"ended": CALL, "dead": Call("dies", CALL.args, "shop")}
    calls |= {"retrying": Call("fails", {}, "shop"), "asking": Call("asks", {}, "shop")}
    retry = {"base": "1h", "attempts": 3}
    jobs = {
        f"{prefix}-{key}": submit(call, key=f"{prefix}-{key}", tenant=tenant, retry=retry)
        for key, call in calls.items()
    }
    needs = [jobs[f"{prefix}-dead"]]
    jobs[f"{prefix}-waiter"] = submit(CALL, key=f"{prefix}-waiter", tenant=tenant, needs=needs)
    jobs[f"{prefix}-hourly"] = submit(
        CALL, every("1h", start="2099-01-01T00:00Z"), name=f"{prefix}-hourly", tenant=tenant
    )
    assert sorted(shop.run()) == ["dead", "retry", "sleep", "succeeded"]
    return {key: job.id for key, job in jobs.items()}


def answer(ask, client, target):
    """The result or the error of a request as a text, without the job that the request has named."""
    try:
        found = ask(client, target)
        found = [*found] if isinstance(found, Iterator) else found
    except RotaError as error:
        found = error
    return repr(found).replace(target.partition("@")[0], "JOB")


def tick_of(view):
    return next(row["scheduled_for"] for row in (*view.runs, *view.dead, *view.history, view.job))


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_each_public_method_has_a_case(kind):
    """For a new method, read `sched/client/tenants.py`. Then add it to BY_TARGET, or to WHOLE_STORE."""
    tested = {name.split()[0] for name in BY_TARGET} | WHOLE_STORE | WITH_OWN_TEST | NO_REQUESTS
    assert {name for name in dir(kind) if not name.startswith("_")} == tested


@pytest.mark.tier("core")
@on("sqlite")
def test_the_whole_store_and_a_request_that_nobody_has_classified_are_refused(shop):
    class Newer(Client):
        @request
        def peek(self):
            return (yield from plans.single(self.store.status()))

    acme = Newer(shop.client.store).for_tenant("acme")
    for name in (*WHOLE_STORE, "peek"):
        with pytest.raises(UsageError, match=f"^{name} concerns the whole store.* call {name} on the client whose"):
            getattr(acme, name)(None)
    for name in WHOLE_STORE:
        with pytest.raises(UsageError, match=f"^{name} concerns the whole store"):
            asyncio.run(getattr(AsyncClient(shop.client.store).for_tenant("acme"), name)(None))


@on_each_kind
def test_each_request_takes_the_job_of_another_tenant_for_an_unknown_one(shop):
    theirs, nobodys, acme = fill(shop, "globex"), fill(shop, None), shop.client.for_tenant("acme")
    before = [shop.client.get(job) for job in (*theirs.values(), *nobodys.values())]
    unknown, tick = new_job_id(), tick_of(before[1])
    pairs = [(job, unknown) for job in (*theirs.values(), nobodys["nobody-dead"], nobodys["nobody-asking"])]
    pairs += [(name, "no-such-job") for name in ("globex-dead", "globex-hourly", "nobody-asking", "nobody-hourly")]
    pairs += [(f"{theirs['globex-dead']}@{tick}", f"{unknown}@{tick}"), ("globex.hourly", "no.such")]
    for name, ask in BY_TARGET.items():
        expected = {other: answer(ask, acme, other) for other in {other for _, other in pairs}}
        for target, other in pairs:
            assert answer(ask, acme, target) == expected[other], (name, target)
    assert [shop.client.get(view.id) for view in before] == before
    assert [*shop.client.jobs(tenant="acme")] == []


@pytest.mark.tier("long")
@on_each_kind
def test_a_tenant_reaches_its_own_jobs(shop):
    own, acme = fill(shop, "acme"), shop.client.for_tenant("acme")
    for name in ("approvals", "causes", "dead", "get", "jobs", "last_runs", "members", "next_ticks", "runs", "stream"):
        for job in own.values():
            assert answer(BY_TARGET[name], acme, job) == answer(BY_TARGET[name], shop.client, job), name
    assert acme.wait("acme-ended") == "hush"
    assert "dead_member" in [reason.code for reason in acme.explain("acme-waiter")]
    assert acme.approve("acme-asking", "a1").approved
    assert acme.signal(own["acme-asking"], "go").job_id == own["acme-asking"]
    assert [run.job_id for run in acme.retry("acme-retrying")] == [own["acme-retrying"]]
    assert [run.job_id for run in acme.redrive(members_of="acme-waiter").runs] == [own["acme-dead"]]
    assert (acme.pause("acme-hourly").changed, acme.resume("acme-hourly").changed) == (True, True)
    assert acme.update("acme-hourly", timeout="1m").job_id == own["acme-hourly"]
    waiter = acme.submit(CALL, needs=["acme-retrying", own["acme-asking"]])
    assert [member.job_id for member in acme.members(waiter)] == [own["acme-retrying"], own["acme-asking"]]
    with pytest.raises(RotaError, match="is a schedule"):
        acme.submit(CALL, needs=[own["acme-hourly"]])
    assert acme.cancel("acme-hourly").job


@on_each_kind
def test_filters_select_only_the_tenants_jobs(shop):
    others = [*fill(shop, "globex").values(), *fill(shop, None).values()]
    own, acme = fill(shop, "acme"), shop.client.for_tenant("acme")
    before, day = [*map(shop.client.get, others)], datetime.fromisoformat(acme.get("acme-ended").history[0]["ended_at"])
    lists = [acme.jobs(), acme.schedules(), acme.runs(), acme.dead(), acme.runs(history=True, limit=1)]
    lists += [acme.runs(day=day.astimezone(UTC).date()), acme.jobs(tenant="acme", limit=1), acme.dead(tenant=None)]
    lists += [acme.timeline().runs]
    assert [{row["tenant"] for row in rows} for rows in lists] == [{"acme"}] * len(lists)
    assert [cause["runs"] for cause in acme.causes()] == [1]
    assert {approval.job_id for approval in acme.approvals()} == {own["acme-asking"]}
    redriven = acme.redrive(everything=True, dry_run=True)
    assert ([run.job_id for run in redriven.runs], redriven.total) == ([own["acme-dead"]], 1)
    assert len(acme.cancel(everything=True, schedules=True).targets) == 4
    assert len(acme.discard(handler="dies")) == 1
    assert [*map(shop.client.get, others)] == before
    for method in (acme.jobs, acme.runs, acme.approvals, acme.cancel, acme.redrive, acme.for_tenant):
        with pytest.raises(UsageError, match="tenant is 'globex', but this client sees only tenant 'acme'"):
            method(tenant="globex")
    for method in (acme.cancel, acme.redrive, acme.discard):  # the client's tenant is no reason to select all
        with pytest.raises(UsageError, match="selected"):
            method()


@on_each_kind
def test_tenants_share_a_name_and_each_client_finds_its_own(shop):
    clients = [shop.client.for_tenant(tenant) for tenant in ("acme", "globex")]
    jobs = [client.submit(CALL, every("1h"), name="payroll", on_conflict="replace").id for client in clients]
    assert [client.trigger("payroll").key.job_id for client in clients] == jobs
    assert [client.cancel("payroll").job for client in clients] == [True, True]
    assert [[row["job_id"] for row in client.ended_schedules()] for client in clients] == [[job] for job in jobs]
    assert [client.get("payroll").id for client in clients] == jobs
    with pytest.raises(NotFound, match="give a full id"):
        shop.client.for_tenant("initech").get("payroll")


@on("sqlite")
def test_a_tenant_can_erase_only_itself(shop):
    acme = shop.client.for_tenant("acme")
    acme.submit(CALL, LATER)
    other = shop.client.submit(CALL, LATER, tenant="globex")
    with pytest.raises(UsageError, match="tenant is 'globex', but this client sees only tenant 'acme'"):
        acme.erase(tenant="globex")
    assert acme.erase(tenant="acme").jobs == 1
    assert [job["id"] for job in shop.client.jobs()] == [other.id]


@on_every_store
def test_a_callers_transaction_has_the_same_boundary(shop):
    acme = shop.client.for_tenant("acme")
    own, other = acme.submit(CALL, LATER), shop.client.submit(CALL, LATER, tenant="globex")
    asks = [
        lambda job, **on: acme.update(job, timeout="1m", **on),
        lambda job, **on: acme.signal(job, "go", **on),
        lambda job, **on: acme.submit(CALL, needs=[job], **on),
        acme.pause,
        acme.resume,
        acme.cancel,
    ]
    for ask in asks:
        with pytest.raises(NotFound, match="there is no job"), shop.user_store.engine.begin() as connection:
            ask(other, connection=connection)
        with shop.user_store.engine.begin() as connection:
            ask(own, connection=connection)
    assert (shop.client.get(own).state, shop.client.get(other).state) == ("cancelled", "scheduled")


@pytest.mark.tier("core")
@on("sqlite")
def test_submits_get_the_tenant_and_cannot_name_another(shop):
    acme, foreign = shop.client.for_tenant("acme"), Submission(CALL, tenant="globex")
    for submit in (
        lambda: acme.submit(CALL, tenant="globex"),
        lambda: acme.submit(CALL, needs=[Submission(CALL, needs=[foreign])]),
        lambda: acme.submit(CALL, needs=[Submission(CALL, tenant=None)]),
        lambda: acme.submit_many([CALL, foreign]),
    ):
        with pytest.raises(UsageError, match="but this client sees only tenant 'acme': leave the tenant out"):
            submit()
    acme.submit(CALL, tenant=None, needs=[CALL, Submission(CALL, needs=[CALL])])
    acme.submit_many([CALL, CALL, (CALL, every("1h")), item := Submission(CALL, needs=[CALL])])
    assert [job["tenant"] for job in shop.client.jobs()] == ["acme"] * 9
    assert item.tenant is None
    assert shop.client.get(shop.client.submit(CALL)).job["tenant"] is None


@on_every_store
def test_ties_to_other_tenants_reveal_no_job(shop):
    client, acme = shop.client, shop.client.for_tenant("acme")
    first = client.submit(Call("dies", CALL.args, "shop"), tenant="globex", order_key="line")
    behind = acme.submit(Call("fails", {}, "shop"), order_key="line")
    later, part = client.submit(CALL, LATER), Submission(CALL, LATER, tenant="globex")
    waiter = client.submit(Call("fails", {}, "shop"), tenant="acme", needs=[first, later, part, behind])
    parent = acme.submit(Call("calls", {"tenant": "globex"}, "shop"))
    their_parent = client.submit(Call("calls", {"tenant": "acme"}, "shop"))
    assert sorted(shop.run()) == ["dead", "sleep", "sleep"]
    (child,), (their_child,) = client.members(their_parent), client.members(parent)
    hidden = [their_parent.id, their_child.job_id, *(each.job_id for each in [*client.members(waiter)][:3])]
    seen = [
        [acme.get(job), acme.explain(job), *acme.members(job, deep=True)]
        for job in (behind, waiter, parent, child.job_id)
    ]
    assert (acme.get(behind).order["ahead"], acme.get(waiter).needs["members"]) == (1, 4)
    assert [member.job_id for member in acme.members(waiter)] == [behind.id]
    seen += [answer(BY_TARGET["wait"], acme, behind.id), acme.redrive(members_of=waiter), acme.cancel(parent)]
    seen += [acme.pause(waiter, members=True), acme.cancel(waiter, members=True)]
    assert [job for job in hidden if job[:18] in repr(seen)] == []
    assert "NoRetry" not in repr(seen)
    assert [client.get(job).state for job in (first, later, their_child.job_id)] == ["dead", "scheduled", "cancelled"]


@on("postgres")
def test_the_clients_of_tenants_share_the_connections_of_their_parent(shop):
    own, other = fill(shop, "acme")["acme-ended"], shop.client.submit(CALL, tenant="globex")

    def session():
        return (yield Query("select pg_backend_pid()"))

    async def main():
        async with AsyncClient(shop.client.store) as client:
            before = await client.run(transaction()(session)())
            async with client.for_tenant("acme") as acme:
                assert await acme.wait(own) == "hush"
                assert [item.kind async for item in acme.stream(own)] == ["value", "end"]
                assert {row["tenant"] async for row in acme.jobs()} == {"acme"}
                with pytest.raises(NotFound):
                    await anext(acme.stream(other))
            assert acme._connection is client._connection
            assert await client.run(transaction()(session)()) == before

    asyncio.run(main())
    before = shop.client.run(transaction()(session)())
    with shop.client.for_tenant("acme") as acme:
        acme.get(own)
    assert shop.client.run(transaction()(session)()) == before
