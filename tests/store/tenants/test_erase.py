"""`Client.erase` on every store."""

import logging
import re
from contextlib import suppress

import pytest
import sqlalchemy as sa
from rota import (
    AsyncClient,
    CancelledRun,
    Conflict,
    Context,
    DeadRun,
    Each,
    Erased,
    Limit,
    NoRetry,
    Refused,
    ResultLost,
    Submission,
    TimedOut,
    after,
    every,
)
from rota.sched.broker import work
from rota.sched.client import erase as plan
from rota.sched.model.access import Right
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.store.common import erase
from rota.sched.store.transaction import transaction
from rota.sched.store.values import Recipient
from rota.workers.simulated import SimulatedWorker

from tests.store.steps import test_steps
from tests.store.steps.test_children import settle
from tests.store.stores import POSTGRES, on, on_every_store

shop = test_steps.shop
on_two = on(POSTGRES, "sqlite")

WITHOUT_DATA_OF_TENANTS = {
    *("store", "migration", "number", "duty", "member", "regating", "notice", "queue", "handler", "served"),
    *("broker_in_use", "broker_queue", "broker_consumer"),
}
OUT_OF_REACH = {"mailbox_lease", "mailbox_binding", "mailbox_message"}
"""They have the events and replies of Celery, which expire."""
WITH_OWN_STEP = {"job", "run", "dead", "history", "access", "limit", "limits", "latest_start", "broker_message"}
WITH_OWN_STEP |= {"order_line", "order_note"}


def rows(user_store):
    """All rows of the store as text, with their tables."""
    schema = "rota" if user_store.store.dialect == "postgresql" else None
    select = "select cast(x as text) from rota.{} x" if schema else "select * from {}"
    with user_store.engine.connect() as connection:
        names = sa.inspect(connection).get_table_names(schema)
        return {(name, repr(row)) for name in names for row in connection.execute(sa.text(select.format(name)))}


def having(user_store, *words):
    return {(table, row) for table, row in rows(user_store) if any(word in row for word in words)}


@pytest.fixture
def do(shop):
    """A handler that does what its arguments say, and has an `on_cancel` and an `on_dead`."""

    @shop.app.handler
    def tidy(run: CancelledRun) -> None:
        shop.calls.append(("tidy", run.tenant))

    @shop.app.handler
    def undo(run: DeadRun) -> None:
        shop.calls.append(("undo", run.tenant))

    api = Limit("api", running=100, key="tenant", each=Each(running=50))

    @shop.app.handler(queue="mail", on_cancel=tidy, on_dead=undo, limit=api)
    def do(ctx: Context, what: str, data: str = "") -> str:
        logging.getLogger("shop").warning("working on %s", data)
        if what == "all":
            ctx.step("first", str, data)
            ctx.call("child", do.call("succeed", data))
            ctx.emit(data)
            ctx.wait_for("never")
        if what == "die":
            with suppress(Refused), ctx.transaction(checkpoint=data):
                ctx.submit(do.call("succeed", data))
            raise NoRetry(data)
        if what == "erase":
            shop.client.erase(tenant=data)
        return data

    shop.worker, shop.scheduler = SimulatedWorker(shop.client, shop.app, pools=shop.pools), shop.cluster.join()
    return do


def fill(shop, do, tenant, data):
    """Gives a tenant some of everything. Returns the ids of its jobs."""
    client, cluster = shop.client, shop.cluster

    def submit(what, when=None, **options):
        return client.submit(do.call(what, data), when or after(0), tenant=tenant, **options)

    flow = submit("all", key=f"flow-{data}", meta={"of": data})
    submit("die", order_key=f"line-{data}", key=f"dead-{data}")
    submit("succeed", order_key=f"line-{data}", key="of-both")
    submit("succeed", needs=[do.call("succeed", data), submit("succeed", after("9d"))])
    settle(shop)
    assert client.get(flow).state == "sleeping"
    client.signal(flow, "other", data)
    client.pause(flow, reason=data)
    client.for_tenant(tenant).set_calendar("office", closed={"2030-12-24": data})
    client.pause(submit("succeed", after("9d")), reason=data)
    client.trigger(submit("succeed", every("9d"), name=f"often-{data}", expect="30d", on_conflict="replace"))
    client.cancel(submit("succeed", every("9d"), name=f"over-{data}", on_conflict="replace"))
    for _ in range(2):
        submit("succeed", after("9d"), key=f"again-{data}", on_conflict="replace")
    settle(shop)
    for change in (
        SetLimit(f"tenant:{tenant}", running=40),
        SetLimit("queue:mail", tenant, weight=2),
        SetLimit("api", tenant, running=30),
        PauseLimit("api", None, "me", data, key=tenant),
    ):
        cluster.run(cluster.store.limits(change))
    cluster.run(cluster.store.access([Right("ann", "submit", tenant=tenant)]))
    recipient = dict.fromkeys(Recipient._fields) | {"id": flow.id, "job_id": flow.id, "pause_s": 900.0}
    cluster.run(cluster.store.keep_recipients([Recipient(**recipient | {"reply_to": data, "sender_key": data})]))
    lists = (cluster.find(kind, tenant=tenant, limit=100) for kind in ("job", "run", "dead", "history"))
    return {row.get("job_id") or row["id"] for found in lists for row in found}


def assert_erased(user_store, ids):
    assert having(user_store, "acme", "secret") == set()
    assert {table for table, _ in having(user_store, *ids)} <= {"key", "rota_key"}, "only receipts, which are hashes"


@pytest.mark.tier("core")
@on_two
def test_an_erase_covers_each_table_or_says_why_not(user_store):
    """Give a new table a column `tenant` or `job_id`, add a step to the erase, or list the table above."""
    tables = user_store.cluster.run(transaction()(user_store.store.tables)())
    erasure = erase.Erasure(user_store.store, tables, "acme")
    covered = [each.table for each in (*erasure.details_of([]), *erasure.labelled())]
    assert all(table.key for table in covered)
    schema = "rota" if user_store.store.dialect == "postgresql" else None
    names = {name.removeprefix("rota_") for name in sa.inspect(user_store.engine).get_table_names(schema)}
    left = {name for name in names - {"charge"} if tables.get(name) not in covered and not name.startswith("history_")}
    assert left - WITHOUT_DATA_OF_TENANTS - OUT_OF_REACH - WITH_OWN_STEP == set()


@on_every_store
def test_an_erase_leaves_nothing_of_a_tenant_and_all_of_the_others(shop, do, monkeypatch):
    for module in (erase, plan):
        monkeypatch.setattr(module, "BATCH", 4)
    others, ids = fill(shop, do, "globex", "public"), fill(shop, do, "acme", "secret")
    before, shop.calls[:] = rows(shop.user_store), []
    dry = shop.client.erase(tenant="acme", dry_run=True)
    assert dry == Erased(jobs=6, live=1, running=0, dead=1, ended=dry.ended, other=dry.other)
    assert dry.ended == len(shop.cluster.find("history", tenant="acme", limit=100))
    assert rows(shop.user_store) == before

    kept, steps = having(shop.user_store, *others), []
    assert shop.client.erase(tenant="acme", progress=lambda *step: steps.append(step)) == dry
    assert_erased(shop.user_store, ids)
    assert having(shop.user_store, *others) == kept
    assert ({step for step, _ in steps}, max(number for _, number in steps)) == ({"cancelling", "deleting"}, 4)
    assert [right.tenant for right in shop.cluster.run(shop.cluster.store.access()) if right.tenant] == ["globex"]
    limits = shop.cluster.run(transaction()(shop.cluster.store.known_limits)())
    assert [each.own["key"] for name, each in limits.items() if name.startswith("key:")] == ["globex"]
    assert [[*limits[name].own["keys"]] for name in ("api", "queue:mail")] == [["globex"]] * 2
    assert "tenant:globex" in limits
    assert (settle(shop), shop.calls) == ([], [])
    assert shop.client.erase(tenant="acme").nothing

    with pytest.raises(Conflict, match="in use with a tenant"):
        shop.client.submit(do.call("succeed"), key="of-both")
    again = shop.client.submit(do.call("succeed"), tenant="acme", key="flow-secret", order_key="line-secret")
    assert (again.duplicate, settle(shop)) == (False, ["succeeded"])


@pytest.mark.tier("long")
@on_two
def test_an_erase_can_be_repeated_after_a_kill_at_any_commit(shop, do, monkeypatch):
    ids, run, shop.calls[:] = fill(shop, do, "acme", "secret"), shop.client._connection.run, []

    def run_until_a_change(txn):
        answer = run(txn)
        if (
            not txn.reads
            and (step := (txn.name, repr(answer), re.sub(r"id='[^']*'", "", repr(txn.queries.args[1:])))) not in seen
        ):
            seen.add(step)
            raise KeyboardInterrupt
        return answer

    seen = set()
    for kills in range(200):
        with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
            patch.setattr(shop.client._connection, "run", run_until_a_change)
            shop.client.erase(tenant="acme")
            break
        assert shop.run() == [], f"a job has run after kill {kills}"
    assert 15 < kills < 199
    assert_erased(shop.user_store, ids)


@on_every_store
def test_an_erase_waits_for_running_attempts_and_runs_no_job_that_they_cause(shop, do):
    shop.client.submit_many(Submission(do.call(what, "secret"), tenant="acme") for what in ("die", "all"))
    attempts = shop.begin()
    with pytest.raises(TimedOut, match=r"2 cancelled runs of tenant acme did not stop within 0s .* repeat the erase"):
        shop.client.erase(tenant="acme", timeout=0)
    assert [run["cancel_requested"] for run in shop.client.runs(state="running")] == [True, True]

    def end_one(step, _):
        if step == "waiting":
            shop.worker.end(attempt := attempts.pop(), *shop.call(attempt))
            shop.client.submit(do.call("succeed", "secret"), tenant="acme")
            assert shop.run() == []

    assert shop.client.erase(tenant="acme", progress=end_one).running == 2
    assert (attempts, shop.calls) == ([], [])
    assert_erased(shop.user_store, [])


@on_every_store
def test_the_jobs_of_others_go_on_without_those_of_the_tenant(shop, do):
    def submit(what, tenant, when=None, **options):
        data = "secret" if tenant == "acme" else "public"
        return shop.client.submit(do.call(what, data), when or after(0), tenant=tenant, **options)

    dead, behind = submit("die", "acme", order_key="shared"), submit("succeed", "globex", order_key="shared")
    done, later = submit("succeed", "acme"), submit("succeed", "acme", after("9d"))
    member = Submission(do.call("succeed", "public"), after("1h"), tenant="globex")
    (member,) = shop.client.members(submit("succeed", "acme", needs=[member]))
    strict = [submit("succeed", None, needs=[job]) for job in (dead, later, done)]
    lenient = submit("succeed", None, needs=[done, dead, later], regardless=True)
    shop.run()  # no scheduler has recorded the ends for the waiters yet

    shop.client.erase(tenant="acme")
    settle(shop, 3601)
    jobs = (behind, member.job_id, lenient, *strict)
    assert [shop.client.get(job).state for job in jobs] == [*["succeeded"] * 3, "cancelled", "cancelled", "succeeded"]
    members = [*shop.client.members(lenient)]
    assert [each.state for each in members] in [["succeeded", gone, "cancelled"] for gone in ("dead", "unknown")]
    with pytest.raises(ResultLost, match="has succeeded, but Rota has erased the data of its tenant"):
        _ = members[0].result
    assert_erased(shop.user_store, [])


@on("sqlite")
def test_an_erase_refuses_what_it_could_not_finish(shop, do):
    job = shop.client.submit(do.call("erase", "acme"), tenant="acme")
    shop.run()
    assert "this job belongs to tenant acme" in shop.client.get(job).runs[0]["errors"][0]["message"]

    shop.app.schedule("payroll", do.call("succeed"), every("1d"), tenant="acme")
    shop.client.apply(shop.app)
    before = rows(shop.user_store)
    with pytest.raises(
        Refused, match=r"app shop declares schedule payroll for tenant acme, .* remove it from the code"
    ):
        shop.client.erase(tenant="acme")
    assert rows(shop.user_store) == before

    def submit_more(step, _):
        if step == "deleting":
            shop.client.submit(do.call("succeed"), tenant="globex")

    submit_more("deleting", 0)
    with pytest.raises(Refused, match="tenant globex keeps getting new jobs: stop the program that submits them"):
        shop.client.erase(tenant="globex", progress=submit_more)


@on(POSTGRES)
async def test_the_messages_of_the_postgres_broker_lose_only_the_name(user_store):
    cluster = user_store.cluster
    cluster.submit(*(cluster.job(tenant=tenant, handler="acme") for tenant in ("acme", "acme-2", "acme")))
    runs = [
        work.WorkItem(*(getattr(each, name) for name in work.WorkItem._fields))
        for each in cluster.claim(cluster.join())
    ]
    insert = "insert into rota.broker_message (queue, visible_at, properties, body) values ('q', now(), '{}', %s)"
    for body in (b"\0\xff\\", work.encode(*runs), *map(work.encode, runs)):
        cluster.sql(insert, body)
    async with AsyncClient(user_store.store) as client:
        assert (await client.erase(tenant="acme")).live == 2
    left = [each._replace(tenant=None) if each.tenant == "acme" else each for each in runs]
    bodies = [body for (body,) in cluster.sql("select body from rota.broker_message order by id")]
    assert bodies == [b"\0\xff\\", work.encode(*left), *map(work.encode, left)]
