"""The store of each release migrates, and its jobs run. `dump.py` has written these stores."""

import os
import re
import sqlite3
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pymysql
import pytest
from rota import Client, after, at
from rota.cli.main import app as command_line
from typer.testing import CliRunner

from tests import forks, previous
from tests.catalog import CATALOG
from tests.integration.releases.dumped_app import FAR, TEXT, TICKS, echo
from tests.sql_servers import database_on
from tests.waiting import BOUND, read_log, until

HERE = Path(__file__).parent
DUMPS = sorted(path.stem for path in HERE.glob("dumps/*.sql"))
FOR_CI = {"0.0.0-postgres", "0.1.0-sqlite", *DUMPS[-6:]}
"""The oldest dumps pass through all migrations, and those of the last two releases are what most users have."""


@pytest.fixture
def restored(request, tmp_path):
    """The URL of a database with the dump that the parameter names."""
    script = (HERE / "dumps" / f"{request.param}.sql").read_text(encoding="utf-8")
    if request.param.endswith("postgres"):
        with psycopg.connect(url := request.getfixturevalue("empty_store_url")) as db:
            db.execute(script)
        yield url
    elif request.param.endswith("sqlite"):
        with closing(sqlite3.connect(tmp_path / "jobs.db")) as db:
            db.executescript(script)
        yield f"sqlite:///{tmp_path}/jobs.db"
    elif os.environ.get("ROTA_TEST_MYSQL"):
        pytest.skip("MySQL lacks the collations of MariaDB")
    else:
        with database_on(request.getfixturevalue("mariadb_server"), "character set utf8mb4") as url:
            place, several = urlsplit(url), pymysql.constants.CLIENT.MULTI_STATEMENTS
            options = {"host": place.hostname, "port": place.port, "user": place.username, "database": place.path[1:]}
            with pymysql.connect(**options, client_flag=several, autocommit=True) as db, db.cursor() as cursor:
                cursor.execute(script)
                while cursor.nextset():
                    pass
            yield url


def test_each_release_has_a_dump():
    assert {name.partition("-")[0] for name in DUMPS} == previous.commits().keys()


@pytest.mark.parametrize("restored", [name for name in DUMPS if name.endswith("postgres")], indirect=True)
def test_the_store_of_a_release_gets_the_functions_and_triggers_of_a_new_one(restored, store_url):
    def code(url):
        with psycopg.connect(url) as db:
            triggers = db.execute(f"{CATALOG['triggers']} and tgparentid = 0")
            return {row[0] for row in db.execute(CATALOG["functions"])} | {*triggers}

    with Client.open(restored) as client:
        client.store.migrate()
    assert code(restored) == code(store_url)


@pytest.mark.parametrize(
    "restored",
    [pytest.param(name, marks=() if name in FOR_CI else pytest.mark.tier("long")) for name in DUMPS],
    indirect=True,
)
def test_the_store_of_a_release_migrates_and_its_jobs_run(restored, broker_url, tmp_path, request):
    release, log = request.node.callspec.params["restored"][:5], tmp_path / "nodes.log"
    env = os.environ | {"ROTA_STORE": restored, "ROTA_BROKER": broker_url, "PYTHONPATH": str(HERE), "UPGRADED": "1"}
    env |= {"ROTA_LEASE": "60", "ROTA_BEAT": "1", "ROTA_RECONCILE_AFTER": "2", "ROTA_HISTORY_KEEP": "36500d"}
    with Client.open(restored) as client, ExitStack() as stack:
        client.store.migrate()
        for killed in client.status().members:  # or else the test would wait for their leases
            client.run(client.store.leave(killed["id"]))
        assert {job["schedule"].get("overlap") for job in client.jobs() if job["schedule"]} <= {None, "wait"}
        assert client.wait("done", 0) == TEXT
        assert client.submit(echo.call(value=TEXT), at(FAR), key="far").duplicate
        assert client.get("nightly").job["next_run_at"] == "2028-02-29T01:30:00.000000Z"
        assert (client.get("paused").job["paused_reason"], client.get("dead").dead[0]["tenant"]) == ("wait", "acme")
        if release >= "0.8.0":
            acme = client.for_tenant("acme")
            assert acme.next_ticks("payroll", 1) == [FAR + timedelta(days=1)]  # its calendar closes the first day
            assert acme.get("payroll").job["policy"]["deadline"] == 3600
        client.retry("retrying")  # before a scheduler can start it: its delay may be over by now

        output = stack.enter_context(log.open("ab"))
        for words in (["scheduler"], ["worker", "dumped_app:app", "--queue", "dumped", "--queue", "idle"]):
            node = forks.start([forks.ROTA, *words], env, output, output)
            stack.callback(node.wait)
            stack.callback(node.kill)
        client.redrive("dead")
        client.resume("paused")
        for key in ("far", "paused"):
            client.update(key, after(0))
        results = {"far": TEXT, "dead": "mended", "retrying": 3, "running": "free", "paused": "paused"}
        results["queued"] = "queued"
        if release >= "0.3.0":
            results["batch"] = sorted([TEXT, "mended"])
        if release >= "0.5.0":
            client.signal("sleeping", "go", "late")
            client.redrive("first in line")
            results |= {"sleeping": [False, "late"], "first in line": "mended", "second in line": "second"}
        ended = lambda key: client.get(key).state == "succeeded"  # noqa: E731
        until(lambda: all(map(ended, results)), "the jobs", report=lambda: read_log(log))
        assert {key: client.wait(key, BOUND) for key in results} == results

        if "0.3.0" <= release <= "0.6.0":  # only these have the policies
            runs = lambda name: {run["scheduled_for"] for run in client.runs(job=name, state="succeeded")}  # noqa: E731
            until(lambda: len(runs("buffer_all")) == TICKS and len(runs("buffer_one")) > 2, "the ticks")


@pytest.mark.tier("long")
@pytest.mark.parametrize("restored", [each for each in DUMPS if each.startswith("0.7.0")], indirect=True)
def test_the_command_names_each_migration_that_it_runs(restored):
    first, again = (CliRunner().invoke(command_line, ["migrate", "--store", restored]).stderr for _ in range(2))
    places = re.findall(r"running migration \d{4} \((\d+) of (\d+)\)", first)
    assert len(places) > 1
    assert places == [(str(n + 1), str(len(places))) for n in range(len(places))]
    assert "running" not in again
