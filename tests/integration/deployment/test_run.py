"""`rota run`: a scheduler and a worker under one command."""

from __future__ import annotations

import os
import re
import socket
from contextlib import closing
from datetime import timedelta
from itertools import pairwise
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from rota import Client
from rota.sched.model.job import Call

from tests import forks
from tests.conftest import BOUND
from tests.integration.conftest import Fleet, alive
from tests.waiting import until

APP = """
import os
import time

from rota import App, Context, every

app = App("shop")


@app.handler
def charge(ctx: Context, order: int) -> None:
    while not os.path.exists(os.environ["GO"]):
        time.sleep(0.02)
    ctx.write("insert into public.charge values (:order)", {"order": order})


@app.handler
async def block() -> None:
    open(os.environ["GO"] + ".blocked", "w").close()
    while not os.path.exists(os.environ["GO"]):
        time.sleep(0.02)


@app.handler
def ping() -> str:
    return "pong"


@app.around_worker
def connect():
    if os.environ.get("BROKEN"):
        raise ValueError("no mail server")
    yield


for name in os.environ.get("SCHEDULES", "").split():
    app.schedule(name, ping.call(), every("1000d"))
if seconds := os.environ.get("TICK"):
    app.schedule("same", ping.call(), every("1s", misfire="run_all", catchup_limit=1000))
    app.schedule("changed", ping.call(), every("1s", misfire="run_all", catchup_limit=1000), timeout=int(seconds))
"""
LIVE = "select count(*) from rota.member where state = 'live'"


@pytest.fixture
def shop(empty_store_url, tmp_path):
    """A fleet on an empty database, without ROTA_BROKER."""
    (tmp_path / "shop.py").write_text(APP)
    with closing(Fleet(empty_store_url, "", tmp_path)) as fleet:
        del fleet.env["ROTA_BROKER"]
        fleet.env |= {"ROTA_APP": "shop:app", "PYTHONPATH": str(tmp_path), "GO": str(tmp_path / "go")}
        fleet.db.execute("create table charge (id int)")
        yield fleet


def started(shop, *options, **env):
    shop.env |= env
    process = shop.start("run", "--migrate", *options)
    shop.until("its scheduler", lambda: re.search(r"scheduler \d+ joined", shop.log_of(process)))
    return process


def workers_of(shop, process):
    pids = [pid for (pid,) in shop.db.execute("select pid from rota.member where kind = 'worker' and state = 'live'")]
    return [pid for pid in pids if f"PPid:\t{process.pid}\n" in Path(f"/proc/{pid}/status").read_text()]


def stop(process):
    process.terminate()
    assert process.wait(BOUND) == 0


def test_three_start_at_once_on_an_empty_database_and_a_killed_one_loses_and_doubles_nothing(shop):
    shop.env["SCHEDULES"] = "nightly"
    three = [shop.start("run", "--migrate", "--concurrency", "2") for _ in range(3)]
    shop.until("three schedulers", lambda: all(re.search(r"scheduler \d+ joined", shop.log_of(each)) for each in three))
    (worker,) = workers_of(shop, three[0])
    busy = (
        "select count(*) from rota.run r join rota.member m on m.id = r.owner where m.pid = %s and r.state = 'running'"
    )
    with Client.open(shop.store) as client:
        orders = []

        def submit_until_busy():
            orders.append(len(orders))
            client.submit(Call("charge", {"order": orders[-1]}, "shop"))
            return len(orders) >= 20 and shop.value(busy, worker)

        shop.until("a run on the first worker", submit_until_busy)
        three[0].kill()
        shop.until("the end of its worker", lambda: not alive(worker))
        Path(shop.env["GO"]).touch()
        shop.db.execute("update rota.broker_message set visible_at = clock_timestamp()")  # the lease of its prefetch
        done = "select count(*) from rota.history where outcome = 'succeeded'"
        shop.until("all jobs", lambda: shop.value(done) == len(orders))
        assert [job["name"] for job in client.schedules()] == ["nightly"]
    assert shop.value("select array_agg(id order by id) from charge") == orders
    _, checks = shop.doctor()
    assert checks["broker"]["state"] == "ok"
    for each in three[1:]:
        stop(each)
    assert shop.value(LIVE) == 0


def test_a_blocked_worker_does_not_stall_the_scheduler_and_one_port_reports_both(shop):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    process = started(shop, ROTA_METRICS=address)
    (url,) = re.findall(r"health \w+ (?:also )?at (http://[\d.:]+/)", shop.log_of(process))

    def get(path):
        try:
            with urlopen(url + path) as answer:
                return answer.read().decode()
        except HTTPError as error:
            return error.close()

    shop.until("both to be ready", lambda: get("ready"))
    assert set(re.findall(r'^rota_running\{kind="(\w+)"', get("metrics"), re.MULTILINE)) == {"scheduler", "worker"}
    with Client.open(shop.store) as client:
        blocking = client.submit(Call("block", {}, "shop"))
        shop.until("the loop to be blocked", Path(shop.env["GO"] + ".blocked").exists)
        job = client.submit(Call("ping", {}, "shop"))
        shop.until("a claim", lambda: shop.value("select count(*) from rota.run where job_id = %s", job.id))
        process.terminate()
        Path(shop.env["GO"]).touch()
        assert process.wait(BOUND) == 0
        assert client.wait(blocking, 0) is None  # it has drained


@pytest.mark.tier("long")
def test_an_old_version_that_restarts_leaves_the_schedules_to_the_one_that_remains(shop):
    def names():
        with Client.open(shop.store) as client:
            return sorted(job["name"] for job in client.schedules())

    new = started(shop, SCHEDULES="kept added")
    old = started(shop, SCHEDULES="kept dropped")
    assert "declare other versions of these schedules: added, dropped" in shop.log_of(old)
    assert names() == ["added", "dropped", "kept"]
    stop(new)  # a rollback
    shop.until("the schedules of the old version", lambda: names() == ["dropped", "kept"])


@pytest.mark.tier("long")
def test_three_workers_that_deploy_and_roll_back_run_each_tick_once(shop):
    def start(version):
        shop.env |= {"TICK": str(version), "SCHEDULES": f"only-{version}"}
        worker = shop.start("worker")
        shop.until("the worker", lambda: re.search(r"worker \d+ joined", shop.log_of(worker)))
        return worker

    def ticks(name):
        runs = "select scheduled_for, outcome from rota.history where job_id = %s order by 1"
        return shop.db.execute(runs, [ids[name]]).fetchall()

    def until_deployed(version):
        def stored():
            return {job["name"]: job["policy"].get("timeout") for job in client.schedules()}

        shop.until("the schedules", lambda: stored() == {"same": None, "changed": version, f"only-{version}": None})

    shop.rota("migrate")
    shop.start("scheduler")
    with Client.open(shop.store) as client:
        workers = [start(100) for _ in range(3)]
        until_deployed(100)
        ids = {name: client.get(name).id for name in ("same", "changed")}
        for version in (200, 100):
            for place, old in enumerate(workers):
                workers[place] = start(version)
                stop(old)
            until_deployed(version)
            now = shop.value("select now()")
            shop.until("later ticks", lambda now=now: all(any(at > now for at, _ in ticks(name)) for name in ids))
    live = "select count(*) from rota.run where scheduled_for <= %s"
    shop.until("the earlier runs", lambda: not shop.value(live, now))
    for name in ids:
        times, outcomes = zip(*(run for run in ticks(name) if run[0] <= now), strict=True)
        assert set(outcomes) == {"succeeded"}
        assert {later - earlier for earlier, later in pairwise(times)} == {timedelta(seconds=1)}
        assert now - times[-1] < timedelta(seconds=1)


def test_it_ends_with_an_error_and_stores_no_schedule_if_its_worker_cannot_start(shop):
    shop.env |= {"BROKEN": "1", "SCHEDULES": "nightly"}
    assert "rota migrate" in shop.rota("run", code=3)
    assert "ValueError: no mail server" in shop.rota("run", "--migrate", code=1).splitlines()[-1]
    assert shop.value("select count(*) from rota.job") == 0


@pytest.mark.tier("long")
def test_it_uses_rabbitmq_and_several_processes_and_ends_if_the_nodes_use_another_broker(shop, broker_url):
    process = started(shop, "--processes", "2", ROTA_BROKER=broker_url)
    shop.until("two workers", lambda: len(workers_of(shop, process)) == 2)
    assert "pong" in shop.rota("submit", "ping", "--wait", "2m")
    del shop.env["ROTA_BROKER"]
    done = forks.run([forks.ROTA, "run"], shop.env)
    assert done.returncode != 0
    assert "same ROTA_BROKER" in done.stderr.splitlines()[-1]


def test_on_sqlite_it_keeps_the_messages_in_its_process(tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    url = f"sqlite:///{tmp_path}/jobs.db"
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROTA_")} | {"ROTA_STORE": url}
    with (tmp_path / "log").open("wb") as log:
        process = forks.start([forks.ROTA, "run", str(tmp_path / "shop.py"), "--migrate"], env, log, log)
    try:
        until(lambda: re.search(r"scheduler \d+ joined", (tmp_path / "log").read_text()))
        with Client.open(url) as client:
            assert client.wait(client.submit(Call("ping", {}, "shop")), BOUND) == "pong"
        assert "already uses the store" in forks.run([forks.ROTA, "run", str(tmp_path / "shop.py")], env).stderr
    finally:
        stop(process)


TASKS = """
from celery import Celery

app = Celery("tasks")
app.conf.beat_schedule = {"sum": {"task": "tasks.add", "schedule": 1.0, "args": (1, 2)}}


@app.task
def add(x, y):
    return x + y
"""


@pytest.mark.tier("long")
def test_it_runs_the_tasks_of_a_celery_app_and_leaves_its_beat_to_rota_apply(shop):
    (shop.logs / "tasks.py").write_text(TASKS)
    first = started(shop, "tasks:app", "--concurrency", "1")
    assert shop.value("select count(*) from rota.job") == 0
    stop(first)
    shop.rota("apply", "tasks:app")
    (shop.logs / "tasks.py").write_text(TASKS.replace("app.conf.beat_schedule", "entries"))
    process = started(shop, "tasks:app", "--concurrency", "1")
    assert shop.value("select count(*) from rota.job where name = 'sum'") == 1
    shop.until("a tick", lambda: shop.value("select count(*) from rota.history where outcome = 'succeeded'"))
    stop(process)
    assert shop.value(LIVE) == 0
