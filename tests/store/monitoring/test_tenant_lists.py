"""A tenant's timeline, the list of ended schedules, and the cost of a tenant's lists, on every store."""

import json
from datetime import timedelta

import psycopg
import pytest
import sqlalchemy as sa
from rota import AsyncClient, Client, EndedScheduleRow, TimelineRow, UsageError, after, at, every
from rota.cli.main import app
from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import new_job_id
from rota.sched.client import lists
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Trigger
from rota.sched.store.postgres.migrate import migrations
from rota.sched.store.sql import tables
from rota.sched.store.transaction import Query, transaction
from rota.sched.store.views import Filter
from typer.testing import CliRunner

from tests.store.stores import POSTGRES, on, on_every_store

DAY = 86_400


@pytest.fixture
def client(user_store):
    with Client(user_store.store) as client:
        yield client


def submit(cluster, tenant="acme", **fields):
    cluster.submit(job := cluster.job(tenant=tenant, **fields))
    return job.id


def begin(cluster):
    return cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))


def end(cluster, kind, *runs):
    assert not cluster.run(cluster.store.settle([End(run.key, run.fence, kind, "why") for run in runs]))


def shown(page):
    return [(run["schedule_name"], run["state"]) for run in page.runs]


@pytest.mark.tier("core")
@on_every_store
def test_a_timeline_has_live_dead_and_ended_runs_with_the_names_of_their_schedules(user_store, client):
    cluster = user_store.cluster
    for tenant in (None, "other", "acme"):
        submit(cluster, tenant, args='{"second":1,"b":2}')
    end(cluster, "succeeded", *begin(cluster))
    for name in ("payroll", "report"):
        submit(cluster, name=name, when=every("1d"))
    cluster.change("payroll", Trigger("ann"))
    end(cluster, "dead", *begin(cluster))
    cluster.change("report", Trigger("ann"))
    begin(cluster)
    cluster.cancel("payroll")
    submit(cluster, name="payroll", when=every("1d"))  # a new schedule takes the name

    page = client.timeline(tenant="acme")
    assert shown(page) == [("payroll", "cancelled"), ("report", "running"), ("payroll", "dead"), (None, "succeeded")]
    assert page.after is None
    assert [run["ended_at"] is None for run in page.runs] == [False, True, False, False]
    assert all([*run] == [*TimelineRow.__annotations__] for run in page.runs)
    assert (page.runs[2]["reason"], [*page.runs[3]["args"]]) == ("why", ["second", "b"])
    assert shown(client.timeline(tenant="acme", job="report")) == [("report", "running")]
    assert client.timeline(tenant="acme", handler="other").runs == client.timeline(tenant="acme", queue="q").runs == []


@on_every_store
async def test_pages_have_each_run_once_although_runs_change_their_state_between_them(user_store, client):
    cluster = user_store.cluster
    same = at(cluster.now() - timedelta(seconds=1))
    ids = [submit(cluster, when=same) for _ in range(6)]
    runs = sorted(begin(cluster), key=lambda run: run.key, reverse=True)
    end(cluster, "dead", runs[0], runs[4])
    first = client.timeline(tenant="acme", limit=2)

    end(cluster, "succeeded", runs[1], runs[3])
    end(cluster, "dead", runs[2])
    cluster.run(cluster.store.redrive(DeadFilter(keys=[runs[0].key]), Redrive("ann")))
    submit(cluster)
    begin(cluster)
    async with AsyncClient(user_store.store) as later:
        second = await later.timeline(tenant="acme", limit=2, after=first.after)
        third = await later.timeline(tenant="acme", limit=2, after=second.after)
    assert [run["job_id"] for page in (first, second, third) for run in page.runs] == sorted(ids, reverse=True)
    assert third.after is None


@on(POSTGRES)
def test_a_tick_with_several_rows_shows_its_latest_state_once(user_store, client):
    cluster = user_store.cluster
    submit(cluster)
    end(cluster, "succeeded", *begin(cluster))
    submit(cluster)
    (run,) = begin(cluster)
    skip = """insert into rota.history (job_id, scheduled_for, ended_at, outcome, queue, handler, args, tenant, due_at, attempt, losses)
      select job_id, scheduled_for, now(), 'skipped', queue, handler, args, tenant, due_at, 0, 0 from rota.run, generate_series(1, 3)"""
    user_store.sql(skip)
    assert shown(client.timeline(tenant="acme")) == [(None, "running"), (None, "succeeded")]
    end(cluster, "succeeded", run)
    assert shown(client.timeline(tenant="acme", limit=2)) == [(None, "succeeded")] * 2


@on("sqlite")
@pytest.mark.parametrize("cursor", ["", "page 2", "key@2026-01-01T00:00:00Z", f"{'0' * 32}@never", "\0", 7])
def test_a_cursor_that_no_page_has_returned_is_refused(client, cursor):
    with pytest.raises(UsageError, match=r"after is .*: give the `after` of the previous page"):
        client.timeline(tenant="acme", after=cursor)


@on_every_store
def test_ended_schedules_are_listed_until_their_last_run_is_gone(user_store, client, monkeypatch):
    cluster = user_store.cluster
    submit(cluster, name="short", when=every("1h", max_runs=1))
    nameless = submit(cluster, "other", when=every("1d"))
    submit(cluster, name="going", when=every("1000d"))
    cluster.cancel(submit(cluster, when=after("1d")))
    cluster.testbed.pass_time(3601)
    end(cluster, "dead", *begin(cluster))
    cluster.cancel(nameless)

    other, short = client.ended_schedules(limit=5)
    assert (other["job_id"], other["name"], short["name"], short["schedule"]["every"]) == (
        nameless,
        None,
        "short",
        3600,
    )
    assert [*short] == [*EndedScheduleRow.__annotations__]
    assert [*client.ended_schedules(tenant="acme")] == [*client.ended_schedules(job="short")] == [short]
    monkeypatch.setattr(lists, "PAGE", 1)
    assert [*client.ended_schedules()] == [other, short]

    cluster.testbed.pass_time(20 * DAY)
    cluster.run_housekeeping(30.0 * DAY)
    assert len([*client.ended_schedules()]) == 2
    cluster.testbed.pass_time(20 * DAY)
    cluster.run_housekeeping(30.0 * DAY)
    assert [each["name"] for each in client.ended_schedules()] == ["short"]
    assert shown(client.timeline(tenant="acme")) == [("short", "dead")]


@on("sqlite")
def test_the_command_line_pages_through_a_timeline_and_lists_ended_schedules(user_store):
    def rota(line):
        return CliRunner().invoke(app, line.split(), env={"ROTA_STORE": user_store.url})

    for name, interval in (("early", "1h"), ("late", "1000d")):
        user_store.cluster.cancel(submit(user_store.cluster, name=name, when=every(interval)))
    first = rota("runs --tenant acme --all --limit 1 --json")
    assert json.loads(first.stdout)["schedule_name"] == "late"
    second = rota(f"runs --tenant acme --all --after {first.stderr.split()[-1]}")
    assert ("early" in second.stdout, "late" in second.stdout, second.stderr) == (True, False, "")
    assert all(word in rota("jobs --ended --tenant acme").stdout for word in ("early", "late", "every 1h"))
    for line, remedy in {
        "runs --all": "add --tenant",
        "runs --after x": "add --all",
        "runs --all --tenant acme --history": "--all does not go with --history",
        "jobs --ended --order-key k": "--ended does not go with --order-key",
    }.items():
        refused = rota(line)
        assert (refused.exit_code, remedy in refused.stderr) == (2, True), refused.output


# The cost.

OTHERS = 2000
LISTS = [
    ("timeline", {}),
    ("timeline", {"after": f"{'f' * 8}-ffff-ffff-ffff-{'f' * 12}@2999-01-01T00:00:00.000000Z"}),
    ("ended_schedule", {}),
    ("cause", {}),
    ("run", {"state": "waiting"}),
    ("history", {"state": "succeeded"}),
    *(
        (kind, more)
        for kind in ("job", "schedule", "run", "dead", "history")
        for more in ({}, {"recent": True}, {"limit": None, "page": 1000})
    ),
]
_RUN = "job_id, scheduled_for, tenant, queue, handler, args, due_at, claimed_at, attempt, losses"
_VALUES = "gen_random_uuid(), now(), tenant, 'mail', 'send', '{}', now(), now(), 1, 0"
FILLS = {
    "job": """(id, part, tenant, queue, handler, args, scheduled_for, next_run_at, created_at)
      select gen_random_uuid(), 0, tenant, 'mail', 'send', '{}', now(), now(), now()""",
    "history": f"({_RUN}, outcome, ended_at) select {_VALUES}, 'succeeded', now()",
    "run": f"({_RUN}, part, state) select {_VALUES}, 0, 'waiting'",
    "dead": f"({_RUN}, part, reason, died_at) select {_VALUES}, 0, 'why', now()",
    "ended_schedule": "(job_id, tenant, queue, handler, ended_at) select gen_random_uuid(), tenant, 'mail', 'send', now()",
}


def fill(user_store, tenants):
    """Stores a row of each kind for each of these tenants."""
    with user_store.engine.begin() as connection:
        if user_store.store.dialect == "postgresql":
            for table, rows in FILLS.items():
                connection.exec_driver_sql(
                    f"insert into rota.{table} {rows} from unnest(%s::text[]) tenant", (tenants,)
                )
                connection.exec_driver_sql(f"analyze rota.{table}")
            return
        now = rfc3339(user_store.cluster.now())
        plain = {"queue": "mail", "handler": "send", "args": "{}", "scheduled_for": now}
        job = plain | {"created_at": now, "is_schedule": False, "paused": False, "version": 1}
        run = plain | {"due_at": now, "reason": "why", "catchup": False, "cancel_requested": False}
        run |= {"audits": 0, "attempt": 0, "losses": 0}
        for table, row in (
            (tables.job, job),
            (tables.ended_schedule, {"queue": "mail", "handler": "send", "ended_at": now}),
            (tables.run, run | {"state": "waiting"}),
            *((tables.run, run | {"state": state, "ended_at": now}) for state in ("dead", "succeeded")),
        ):
            key = table.c[0].name
            connection.execute(sa.insert(table), [row | {key: new_job_id(), "tenant": each} for each in tenants])
        if user_store.store.dialect != "sqlite":
            connection.exec_driver_sql("analyze table rota_job, rota_run, rota_ended_schedule")


def rows_read(dialect):
    if dialect == "postgresql":
        return (yield Query("select sum(seq_tup_read + coalesce(idx_tup_fetch, 0)) from pg_stat_xact_user_tables"))[0][
            0
        ]
    return sum(int(n) for _, n in (yield Query(sa.text("show session status like 'Handler_read%'"))))


@transaction()
def counted(store, kind, which):
    before = yield from rows_read(store.dialect)
    yield from store.find(kind, which).queries()
    return (yield from rows_read(store.dialect)) - before


@on(POSTGRES, "mariadb")
def test_the_lists_of_a_tenant_do_not_read_the_rows_of_others(user_store):
    fill(user_store, ["acme"] * 5 + [f"tenant-{n % 100}" for n in range(OTHERS)])
    for kind, more in LISTS:
        assert user_store.cluster.run(counted(user_store.store, kind, Filter(tenant="acme", **more))) < OTHERS / 10, (
            kind,
            more,
        )


@on("sqlite")
def test_sqlite_reads_a_tenants_lists_from_its_index_and_one_job_by_its_id(user_store):
    def plans(kind, which):
        found = []

        @transaction()
        def explained():
            steps, rows = user_store.store.find(kind, which).queries(), None
            while True:
                try:
                    query = steps.send(rows)
                except StopIteration:
                    return
                if ".tenant" in (text := str(query.sql)) and "WHERE" in text:
                    whole = query.sql.compile(user_store.engine, compile_kwargs={"literal_binds": True})
                    with user_store.engine.connect() as connection:
                        found.extend(row[3] for row in connection.exec_driver_sql(f"explain query plan {whole}"))
                rows = yield query

        user_store.cluster.run(explained())
        return " ".join(found)

    for kind, more in LISTS:
        assert "_tenant (tenant=?" in plans(kind, Filter(tenant="acme", **more)), (kind, more)
    job = submit(user_store.cluster)
    for kind in ("timeline", "run", "dead", "history"):
        assert "(job_id=?)" in plans(kind, Filter(tenant="acme", job=job)), kind


@on(POSTGRES)
def test_each_day_of_history_has_an_index_that_leaves_out_runs_without_a_tenant(user_store):
    days = "select inhrelid from pg_inherits where inhparent = 'rota.history'::regclass"
    partial = (
        "select from pg_index where indrelid = inhrelid and pg_get_expr(indpred, indrelid) = '(tenant IS NOT NULL)'"
    )
    assert user_store.sql(f"{days} and exists ({partial})") == user_store.sql(days) != []


def test_postgres_keeps_the_names_of_schedules_that_have_ended_before_the_upgrade(empty_store_url):
    old = f"""insert into rota.dead {FILLS["dead"]} from unnest(array['acme']) tenant;
      insert into rota.former_name select 'payroll', job_id, '2100-01-15 00:00+00' from rota.dead"""
    with psycopg.connect(empty_store_url) as db:
        db.execute("".join([*migrations("", "0908"), old]))
    with Client.open(empty_store_url) as client:
        client.store.migrate()
        assert shown(client.timeline(tenant="acme")) == [("payroll", "dead")]
        (ended,) = client.ended_schedules(tenant="acme")
        assert (ended["schedule"], ended["ended_at"]) == (None, "2100-01-01T00:00:00.000000Z")
