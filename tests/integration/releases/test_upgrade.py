"""Upgrades (docs/guides/upgrading.md): from 0.3.0 and from 0.7.0 with a stop, and to a simulated next one."""

from __future__ import annotations

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import psycopg
import pytest
import sqlalchemy as sa
from app import app
from rota import Client, Refused
from rota.sched.store.postgres import versions as schema

from tests import forks, previous, roles
from tests.catalog import catalog
from tests.conftest import BOUND, create_roles, grant_rights
from tests.integration.conftest import ROTA, fleet_on
from tests.integration.releases import moved_facts, old_client
from tests.sql_servers import database_on
from tests.waiting import until

pytestmark = pytest.mark.empty_vhost

HANDLERS = {"effect": {}, "aeffect": {}, "flaky_effect": {"times": 1}}
SUCCEEDED = """
select count(*) from rota.history h join rota.member m on m.id = h.owner where m.pid = %s and h.outcome = 'succeeded'
"""
TABLES = """
select array_agg(oid::regclass::text) from pg_class
where relnamespace = 'rota'::regnamespace and relkind in ('r', 'p') and not relispartition
"""


@pytest.fixture(scope="module")
def previous_release(tmp_path_factory):
    """The folder of the last release with an earlier schema."""
    return install("0.7.0", tmp_path_factory.mktemp("previous"))


@pytest.fixture(scope="module")
def old_release(tmp_path_factory):
    """The folder of an early release, whose store passes through most migrations."""
    return install("0.3.0", tmp_path_factory.mktemp("old"))


def install(version, folder):
    try:
        previous.unpack(folder, version)
    except LookupError as error:
        pytest.skip(str(error))
    previous.install(folder)
    forks.add(folder / ".venv" / "bin")
    return folder


@pytest.fixture
def previous_fleet(previous_release, services, empty_store_url, broker_url, tmp_path):
    with fleet_of(previous_release, services, empty_store_url, broker_url, tmp_path) as fleet:
        yield fleet


@pytest.fixture
def old_fleet(old_release, services, empty_store_url, broker_url, tmp_path):
    with fleet_of(old_release, services, empty_store_url, broker_url, tmp_path) as fleet:
        yield fleet


@contextmanager
def fleet_of(release, services, store, broker, logs):
    """A fleet without nodes, with the program and the schema of a release."""
    program = (str(release / ".venv" / "bin" / "rota"),)
    create_roles(store, services.store)
    migrate(program, store)
    with fleet_on(store, broker, logs) as fleet:
        fleet.program = program
        fleet.env["PYTHONPATH"] = str(next((release / "compose").rglob("app.py")).parent)
        assert fleet.value(schema.VERSION) == max(migrations(release))
        yield fleet


def migrate(program, store):
    """Migrates as the owner, and runs the grants again. Returns the version of the schema."""
    done = forks.run([*program, "migrate", "--json", "--store", roles.as_role("owner", store)])
    assert done.returncode == 0, done.stderr
    grant_rights(store)
    return json.loads(done.stdout)["version"]


def migrations(checkout):
    """The versions to which the migrations of a release lead."""
    return {path.name[:4] for path in (checkout / "sched" / "store" / "postgres" / "migrations").rglob("[0-9]*")}


@contextmanager
def traffic(fleet):
    """Submits jobs during the block, and then checks that each has had one effect."""
    keys, stop = [], threading.Event()

    def submit():
        with psycopg.connect(fleet.store, autocommit=True) as db:
            while not stop.wait(0.2):
                for name, args in HANDLERS.items():
                    keys.append(f"{name} {len(keys)}")
                    db.execute("select rota.submit(%s, %s::jsonb)", [name, json.dumps({"key": keys[-1], **args})])

    with ThreadPoolExecutor() as pool:
        submitting = pool.submit(submit)
        try:
            yield
        finally:
            stop.set()
            submitting.result()
    left = "select exists (select from rota.job where schedule is null) or exists (select from rota.run where handler <> 'noop')"
    fleet.until("the last job", lambda: not fleet.value(left))
    assert sorted(fleet.value("select array_agg(key) from demo_effect")) == sorted(keys)
    assert fleet.value("select count(*) from rota.member") == len(fleet.nodes), fleet.tail()  # none joined again


def until_busy(fleet, *workers, runs=6):
    """Waits until each worker has completed some more runs."""
    goals = {worker.pid: fleet.value(SUCCEEDED, worker.pid) + runs for worker in workers}
    fleet.until("runs on each worker", lambda: all(fleet.value(SUCCEEDED, pid) >= goal for pid, goal in goals.items()))


def start(fleet, kinds=("scheduler", "worker")):
    """Starts a node of each kind, and waits until they have joined."""
    nodes = [fleet.start(kind) for kind in kinds]
    fleet.until("the nodes", lambda: fleet.value("select count(*) from rota.member") >= len(fleet.nodes))
    return nodes


def stop(node):
    node.terminate()
    assert node.wait(BOUND) == 0


@pytest.mark.tier("long")
@pytest.mark.parametrize("release", ["old_release", "previous_release"])
def test_released_migrations_keep_their_effect_and_their_nodes_refuse_the_later_ones(release, request, make_database):
    folder = request.getfixturevalue(release)
    upgraded, new = (make_database(migrated=False) for _ in range(2))
    for program, url in ((folder / ".venv" / "bin" / "rota", upgraded), (ROTA, upgraded), (ROTA, new)):
        done = forks.run([str(program), "migrate", "--store", url])
        assert done.returncode == 0, done.stderr
    assert catalog(upgraded) == catalog(new)
    last = max(migrations(folder))
    assert min(schema.series(each) for each in schema.MIGRATIONS if each > last) == schema.series(last) + 2


@pytest.mark.parametrize("release", ["old_fleet", "previous_fleet"])
def test_each_job_has_one_effect_through_an_upgrade_with_a_stop(release, request):
    fleet = request.getfixturevalue(release)
    old_program = fleet.program
    nodes = _, old_worker = start(fleet)
    fleet.rota("submit", "noop", "--every", "1s", "--name", "tick")
    with traffic(fleet):
        until_busy(fleet, old_worker, runs=20)
        refused = forks.run([ROTA, "migrate", "--store", roles.as_role("owner", fleet.store)])
        assert refused.returncode
        assert all(f":{node.pid} " in refused.stderr for node in nodes)
        for node in nodes:
            stop(node)
        fleet.program = (ROTA,)
        assert migrate(fleet.program, fleet.store) == schema.LATEST
        until_busy(fleet, start(fleet)[1])

        fleet.program = old_program
        for kind in ("scheduler", "worker"):
            late = fleet.start(kind)
            assert late.wait(BOUND) == 3
            fleet.nodes.remove(late)


@pytest.fixture(params=["postgres", "sqlite", "mariadb"])
def url(request, tmp_path):
    """The URL of an empty database."""
    if request.param == "mariadb":
        with database_on(request.getfixturevalue("mariadb_server"), "character set utf8mb4") as url:
            yield url
    else:
        yield (
            request.getfixturevalue("empty_store_url")
            if request.param == "postgres"
            else f"sqlite:///{tmp_path}/jobs.db"
        )


def run_step(release, script, url, step):
    done = forks.run([str(release / ".venv" / "bin" / "python"), script.__file__, step, url])
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def all_rows(store):
    engine = store.engine("test", 1)
    with engine.connect() as db:
        prefix = "rota." if db.dialect.name == "postgresql" else ""
        tables = [prefix + name for name in sa.inspect(db).get_table_names(prefix[:-1] or None)]
        rows = {(table, repr(row)) for table in tables for row in db.exec_driver_sql(f"select * from {table}")}
    engine.dispose()
    return rows


def test_a_client_of_the_previous_release_fails_and_stores_nothing(previous_release, url):
    run_step(previous_release, old_client, url, "fill")
    with Client.open(url) as client:
        client.store.migrate()
        before = all_rows(client.store)
        assert run_step(previous_release, old_client, url, "write") == []
        assert all_rows(client.store) == before


@pytest.mark.tier("long")
def test_each_fact_moves_to_its_own_place(old_release, url):
    old = partial(run_step, old_release, moved_facts, url)
    ids = old("fill")
    with Client.open(url) as client:
        with pytest.raises(Refused, match=r"these processes are live: scheduler .* worker "):
            client.store.migrate()
        old("leave")
        client.store.migrate()
        moved_facts.check(client, ids, until)


SUBMIT_BATCH = f"""
import sys
from rota import Call, Client, after
with Client.open(sys.argv[1]) as client:
    echo = Call("echo", {{"value": "done"}}, {app.name!r})
    slow = client.submit(echo, after("1h"))
    print(slow.id, client.submit(echo, needs=[echo, slow], retry={{"attempts": 2}}).id)
"""


@pytest.mark.tier("long")
def test_a_batch_that_old_nodes_have_begun_ends_after_an_upgrade_with_a_stop(old_release, old_fleet):
    fleet = old_fleet
    nodes = start(fleet)
    slow, last = subprocess.check_output(
        [old_release / ".venv/bin/python", "-P", "-c", SUBMIT_BATCH, fleet.store], text=True
    ).split()
    with Client.open(fleet.store) as client:
        fleet.until("a member", lambda: fleet.value("select count(outcome) from rota.need") == 1)
        for node in nodes:
            stop(node)
        fleet.program = (ROTA,)
        migrate(fleet.program, fleet.store)
        start(fleet)
        assert client.get(last).history == []
        fleet.rota("update", slow, "--in", "0s")
        assert client.wait(last, BOUND) == "done"


def test_nodes_keep_working_while_every_table_gets_a_column(fleet):
    """A prepared statement fails if a new column changes its result, as with `select *`."""
    _, worker = fleet.nodes
    fleet.rota("submit", "noop", "--every", "1s", "--name", "tick")
    with traffic(fleet):
        until_busy(fleet, worker, runs=40)  # the driver prepares a statement after its fifth use
        for table in fleet.value(TABLES):
            fleet.db.execute(f"alter table {table} add column added_later integer")
        until_busy(fleet, worker, runs=20)
    assert [node for node in fleet.nodes if "rejected a statement" in fleet.log_of(node)] == []


@pytest.mark.parametrize(("version", "remedy"), [("0007", "run `rota migrate`"), ("9999", "upgrade Rota on this host")])
def test_nodes_refuse_a_schema_that_they_cannot_use(store_url, broker_url, tmp_path, version, remedy):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.db.execute("update rota.migration set version_num = %s", [version])
        for node in (fleet.start("scheduler"), fleet.start("worker")):
            assert node.wait(BOUND) == 3
            assert remedy in fleet.log_of(node)
        assert fleet.value("select count(*) from rota.handler") == 0
