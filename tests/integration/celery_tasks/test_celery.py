"""Celery's own worker on Rota: its pools, remote control and deaths. Everything else is in tests/unit/celery_tasks/test_celery.py."""

import os
import random
import re
import secrets
import signal
import subprocess
from contextlib import contextmanager, suppress
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import unquote, urlsplit
from urllib.request import urlopen

import pytest
from celery import VERSION, chord
from celery.exceptions import NotRegistered, TimeLimitExceeded, WorkerLostError
from rota import Call, Client
from rota.contrib.celery.checkup import examine
from rota.sched.client import default
from servers import process

from tests.conftest import BOUND
from tests.forks import PYTHON
from tests.integration.celery_tasks import celery_app as shop
from tests.integration.conftest import alive, fleet_on

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
RUNNING_AGAIN = "select count(*) from rota.run where state = 'running' and losses = 1"


class Project:
    def __init__(self, fleet, folder, rabbitmq):
        self.fleet, self.celery, self.folder = fleet, shop.make(folder, rabbitmq), folder
        (folder / "results").mkdir()
        (folder / "notes").touch()
        fleet.env |= {"FOLDER": str(folder), "PYTHONPATH": str(Path(__file__).parent), "ROTA_UNKNOWN_AFTER": "1s"}
        fleet.env |= {"ROTA_APP": "celery_app:app,celery_app:native", "RABBITMQ": rabbitmq or ""}
        fleet.db.execute("create table public.charge (n int); grant all on public.charge to public")

    def start(self, command, *options, pool="prefork"):
        """Starts `celery worker` or `rota worker`, and waits until Celery is ready."""
        fleet = self.fleet
        fleet.env["POOL"] = pool
        if command == "rota":
            worker = fleet.start("worker", *options)
        else:
            words = [PYTHON, "-m", "celery", "-A", "celery_app", "worker", "--without-mingle", "-P", pool, *options]
            with (path := fleet.logs / f"celery-{len(fleet.nodes)}.log").open("wb") as log:
                worker = subprocess.Popen(words, env=fleet.env_of("worker"), stdout=log, stderr=log)
            fleet.nodes.append(worker)
            fleet._log_paths[worker.pid] = path
        fleet.until("Celery's worker", lambda: [str(worker.pid)] in self.notes("worker_ready"))
        return worker

    def notes(self, first):
        lines = map(str.split, (self.folder / "notes").read_text().splitlines())
        return [words[1:] for words in lines if words[0] == first]

    def ended(self, result):
        self.fleet.until(f"the end of task {result.id}", result.ready)
        return result.result

    def hanging(self, **options):
        result = shop.hang.apply_async(**options)
        self.fleet.until("the task to begin", lambda: [result.id] in self.notes("began"))
        return result

    def bridges(self):
        live = "select pid from rota.member where kind = 'worker' and state = 'live' order by id"
        return [pid for (pid,) in self.fleet.db.execute(live)]

    def outcome(self, result):
        with Client.open(self.fleet.store) as client:
            return self.fleet.until(
                "the end of the run", lambda: not ((view := client.get(result.id)).job or view.runs) and view.state
            )


@contextmanager
def project_on(store, broker, folder, monkeypatch, rabbitmq=None):
    monkeypatch.setenv("ROTA_STORE", store)
    monkeypatch.setattr(default, "_process", default._Process())
    with fleet_on(store, broker, folder) as fleet:
        made = Project(fleet, folder, rabbitmq)
        with made.celery:
            made.celery.finalize()
            yield made
        for pid in made.bridges():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    default.close()


@pytest.fixture
def project(store_url, broker_url, tmp_path, monkeypatch):
    with project_on(store_url, broker_url, tmp_path, monkeypatch) as made:
        made.fleet.start("scheduler")
        yield made


@pytest.fixture
def rabbitmq(management, broker_url):
    """The URL of a user who may declare Celery's queues in the test's vhost."""
    name, rights = f"celery-{secrets.token_hex(4)}", dict.fromkeys(("configure", "write", "read"), ".*")
    yield management.create_user(name, unquote(urlsplit(broker_url).path[1:]), **rights)
    management.delete_user(name)


@pytest.mark.empty_vhost
@pytest.mark.parametrize(
    "way", ["celery on RabbitMQ", pytest.param("celery on Rota", marks=pytest.mark.tier("core")), "rota on Rota"]
)
def test_a_project_sees_the_same_as_on_rabbitmq(store_url, broker_url, rabbitmq, tmp_path, monkeypatch, way):
    on_rota = way.endswith("Rota")
    with project_on(store_url, broker_url, tmp_path, monkeypatch, None if on_rota else rabbitmq) as project:
        if on_rota:
            project.fleet.start("scheduler")
        check_queue_length_and_purge(project)
        worker = project.start(way.split()[0])
        check_ends(project)
        check_remote_control(project)
        check_events(project)
        last = project.hanging()
        worker.send_signal(signal.SIGTERM)
        project.fleet.until("the signal", lambda: project.notes("worker_shutting_down"))
        (tmp_path / last.id).touch()
        assert (worker.wait(BOUND), last.state) == (0, "SUCCESS")
        assert project.notes("bootstep") == project.notes("worker_shutdown") == [[str(worker.pid)]]
        if on_rota:
            assert (project.outcome(last), project.bridges()) == ("succeeded", [])


def check_queue_length_and_purge(project):
    shop.crash.delay()
    shop.crash.delay()
    with project.celery.connection() as connection:
        declare = connection.default_channel.queue_declare
        project.fleet.until("two messages", lambda: declare("celery", passive=True).message_count == 2)
    assert project.celery.control.purge() == 2


def check_ends(project):
    assert [str(project.ended(shop.pid.delay()))] in project.notes("worker_process_init")
    route = {"exchange": "", "routing_key": "celery", "priority": 0, "redelivered": False}
    assert project.ended(shop.look.apply_async(headers={"shop": 7}, argsrepr="(...)")) == [7, "(...)", 2, route]
    stubborn, soft = shop.stubborn.delay(), shop.soft.delay()
    failing = {shop.hang.apply_async(time_limit=0.5): TimeLimitExceeded, shop.crash.delay(): WorkerLostError}
    for result, error in {**failing, project.celery.send_task("shop.gone"): NotRegistered}.items():
        assert isinstance(project.ended(result), error)
    assert (project.ended(soft), project.ended(stubborn)) == ("cleaned up", None)
    assert project.notes("stubborn") == [["0", "False"], ["0", "True"], ["0", "True"], ["1", "False"]]


def check_remote_control(project):
    control, running = project.celery.control, project.hanging()
    inspect = control.inspect(timeout=BOUND, limit=1)
    assert list(inspect.ping().values()) == [{"ok": "pong"}]
    assert running.id in [task["id"] for tasks in inspect.active().values() for task in tasks]
    later, busy, next_ = shop.count.apply_async([1], countdown=600), project.hanging(), shop.count.delay(2)

    def listed(tasks):
        return [(each["id"], each["name"], each["args"]) for each in tasks]

    def scheduled():
        return listed(task["request"] for tasks in inspect.scheduled().values() for task in tasks)

    project.fleet.until("the later task", lambda: scheduled() == [(later.id, "shop.count", [1])])
    project.fleet.until(
        "the next task", lambda: listed(*inspect.reserved().values()) == [(next_.id, "shop.count", [2])]
    )
    if project.celery.conf.broker_transport:
        of_sql = project.fleet.value("""select rota.submit('shop-count', '{"n": 3}', after => '1 hour')""")
        assert [name for _, name, _ in scheduled()] == ["shop.count"] * 2
        project.fleet.db.execute("delete from rota.job where id = %s", [of_sql])
    assert [[*found] for found in inspect.query_task(next_.id).values()] == [[next_.id]]
    (project.folder / busy.id).touch()
    running.revoke(terminate=True)
    project.ended(running)
    assert running.state == "REVOKED"
    elsewhere = shop.pid.apply_async(queue="added")
    control.add_consumer("added", reply=True, timeout=BOUND, limit=1)
    assert isinstance(project.ended(elsewhere), int)
    assert isinstance(project.ended(shop.pid.apply_async(queue="everyone")), int)


def check_events(project):
    seen, sent = [], []
    with project.celery.connection() as connection:
        receiver = project.celery.events.Receiver(connection, handlers={"*": seen.append})
        receiver.on_consume_ready = lambda *_, **__: sent.append(shop.pid.delay())
        for _ in receiver.itercapture(timeout=BOUND, wakeup=False):
            if len(own := [event["type"] for event in seen if event.get("uuid") == sent[0].id]) == 3:
                break
    assert own == ["task-received", "task-started", "task-succeeded"]


@pytest.mark.tier("long")
def test_the_port_for_health_checks_stays_the_same_when_a_new_bridge_takes_over(project):
    project.fleet.env["ROTA_METRICS"] = address = f"127.0.0.1:{process.free_port()}"
    project.start("celery")
    running = project.hanging()
    (old,) = project.bridges()
    project.celery.control.add_consumer("added", reply=True, timeout=BOUND, limit=1)
    project.fleet.until("a second bridge", lambda: len(project.bridges()) == 2)
    (project.folder / running.id).touch()
    project.fleet.until("the end of the first bridge", lambda: not alive(old))
    with urlopen(f"http://{address}/live", timeout=BOUND) as response:
        assert response.read() == b"ok\n"


@pytest.mark.tier("long")
def test_rota_worker_serves_handlers_too_and_stops_at_its_drain_timeout(project):
    worker = project.start("rota", "--drain-timeout", "4s")
    with Client.open(project.fleet.store) as client:
        assert client.wait(client.submit(Call("greet", {}, "native")), timeout=BOUND) == "hello"
        cancelled, stopped = (project.hanging(kwargs={"program": True}) for _ in range(2))
        client.cancel(cancelled.id, running=True)
    project.ended(cancelled)
    assert (cancelled.state, project.outcome(cancelled)) == ("REVOKED", "cancelled")
    worker.send_signal(signal.SIGTERM)
    assert worker.wait(BOUND) == 0
    threads = project.start("rota", "--drain-timeout", "1s", pool="threads")
    assert "its worker was stopped" in str(project.ended(stopped))
    assert project.notes("began").count([stopped.id]) == 1
    assert project.notes("on_failure") == [[stopped.id, "WorkerLostError"]]
    assert project.ended(shop.pid.delay()) == threads.pid
    in_thread = project.hanging(kwargs={"program": True})
    threads.send_signal(signal.SIGTERM)
    assert threads.wait(BOUND) == 0
    assert project.notes("worker_shutdown")[-1] == [str(threads.pid)]
    programs = [int(pid) for (pid,) in project.notes("program")]
    project.fleet.until("the end of the programs", lambda: [*map(alive, programs)] == [False] * 3)
    with Client.open(project.fleet.store) as client:  # only the end of its process has given up the run
        project.fleet.until("the loss", lambda: [run["losses"] for run in client.get(in_thread.id).runs] == [1])


@pytest.mark.tier("long")
@pytest.mark.parametrize("command", [["celery"], ["rota", "--drain-timeout", "1h"]], ids=["celery", "rota"])
def test_a_worker_that_waits_for_its_last_task_obeys_a_cancel(project, command):
    worker, last = project.start(*command), project.hanging()
    worker.send_signal(signal.SIGTERM)
    project.fleet.until(
        "the shutdown", lambda: re.search("draining|retires|Warm shutdown", project.fleet.log_of(worker))
    )
    with Client.open(project.fleet.store) as client:
        client.cancel(last.id, running=True)
    assert (project.outcome(last), worker.wait(BOUND), last.state) == ("cancelled", 0, "REVOKED")


@pytest.mark.tier("long")
def test_a_warm_shutdown_stores_the_end_of_a_task_that_its_process_has_not_acknowledged_yet(project):
    fleet, worker = project.fleet, project.start("celery", "--concurrency", "1")
    os.kill(pool := project.ended(shop.pid.delay()), signal.SIGSTOP)
    try:
        task = shop.pid.delay()
        fleet.until("the task to arrive", lambda: [task.id] in project.notes("received"))
        for _ in range(2):  # each answer takes an iteration of the worker's loop, which writes the task to the pool
            assert project.celery.control.ping(timeout=BOUND, limit=1)
        worker.send_signal(signal.SIGTERM)
        fleet.until("the end of the consumer", lambda: project.notes("bootstep_stopped"))
    finally:
        os.kill(pool, signal.SIGCONT)
    assert (worker.wait(BOUND), task.result) == (0, pool)
    with Client.open(fleet.store) as client:
        assert client.get(task.id).state == "succeeded"


@pytest.mark.tier("long")
def test_only_a_task_that_has_started_dies_with_its_worker(project):
    fleet, worker = project.fleet, project.start("celery", "--concurrency", "1")
    assert project.ended((shop.pay.s() | shop.total.s()).delay()) == 7
    assert fleet.value("select count(*) from public.charge") == 1

    outliving = project.hanging()
    os.kill(bridge := project.bridges()[0], signal.SIGKILL)
    fleet.db.execute("update rota.member set lease_s = 3600 where pid = %s", [bridge])
    backdate, fleet._backdate = fleet._backdate, lambda _: None
    fleet.until("another bridge", lambda: len(project.bridges()) == 2)
    (project.folder / outliving.id).touch()
    assert project.outcome(outliving) == "succeeded"
    fleet._backdate = backdate

    started, waiting = project.hanging(), [shop.pid.delay() for _ in range(3)]
    fleet.until("the note", lambda: fleet.value("select count(*) from rota.run_start join rota.run using (job_id)"))
    worker.kill()
    project.start("celery")
    assert isinstance(project.ended(started), WorkerLostError)
    assert [type(project.ended(each)) for each in waiting] == [int] * 3
    assert (project.outcome(started), project.notes("began").count([started.id])) == ("dead", 1)


def test_with_each_kind_of_process_killed_under_load_each_write_takes_effect_once_and_a_chord_ends_once(project):
    fleet, dice = project.fleet, random.Random(os.environ.get("SEED", "1"))
    worker, result = project.start("celery"), chord([shop.part.s(n) for n in range(80)])(shop.total.s())
    for victim in dice.sample(["pool", "bridge", "worker"], 3):
        done = len(project.notes("part")) + dice.randint(3, 20)
        fleet.until("some parts", lambda done=done: len(project.notes("part")) >= done)
        pids = {"pool": int(project.notes("part")[-1][1]), "bridge": project.bridges()[-1], "worker": worker.pid}
        os.kill(pids[victim], signal.SIGKILL)
        worker = project.start("celery") if victim == "worker" else worker
    assert project.ended(result) == sum(range(80))
    live = "select count(*) from rota.run where handler <> 'celery-find-cancels'"
    fleet.until("all runs to end", lambda: not fleet.value(live))
    assert fleet.value("select count(*) from rota.history where handler = 'shop-total'") == 1
    assert fleet.value("select array_agg(n order by n) from public.charge") == list(range(80))


@pytest.mark.tier("long")
def test_on_postgres_alone_a_worker_misses_its_scheduler_and_then_ends_a_chord(store_url, tmp_path, monkeypatch):
    with project_on(store_url, "store", tmp_path, monkeypatch) as project:
        worker = project.start("celery", pool="solo")
        project.fleet.until("the warning", lambda: "start `rota scheduler`" in project.fleet.log_of(worker))
        project.fleet.start("scheduler")
        assert project.ended(chord([shop.part.s(n) for n in range(4)])(shop.total.s())) == 6


@pytest.mark.tier("long")
def test_rota_dev_runs_tasks_and_takes_commands(store_url, tmp_path, monkeypatch):
    with project_on(store_url, "", tmp_path, monkeypatch) as project:
        monkeypatch.setenv("ROTA_STORE", sqlite := f"sqlite:///{tmp_path}/dev.db")
        project.fleet.env |= {"ROTA_STORE": sqlite, "ROTA_WEB": "127.0.0.1:0"}
        dev = project.fleet.start("dev", "celery_app:app")
        project.fleet.until("the start", lambda: "Ctrl+C stops it" in project.fleet.log_of(dev))
        assert isinstance(project.ended(shop.pid.delay()), int)
        assert len(project.celery.control.ping(timeout=BOUND, limit=1)) == 1
        project.fleet.until("its line", lambda: "shop.pid()  succeeded" in project.fleet.log_of(dev))
        dev.send_signal(signal.SIGINT)
        assert dev.wait(BOUND) == 0


@pytest.mark.tier("long")
def test_a_task_that_is_killed_keeps_its_log_and_at_its_time_limit_its_stack(project):
    project.start("celery")
    # On a busy machine, seconds pass until the task logs its line.
    late, crashed = shop.hang.apply_async(time_limit=6), shop.crash.delay()
    assert [project.outcome(each) for each in (late, crashed)] == ["dead"] * 2
    with Client.open(project.fleet.store) as client:
        timeout, kill = (client.get(each.id).dead[0]["errors"][-1] for each in (late, crashed))
    assert [line["message"].partition("] ")[2] for line in timeout["log"]] == [f"task {late.id} waits"]
    assert timeout["traceback"].splitlines()[1].endswith("in hang")
    assert [line["message"] for line in kill["log"]] == ["about to crash with the password: ***"]


@pytest.mark.tier("long")
def test_only_its_commit_proves_that_a_task_has_succeeded_before_its_process_died(project):
    """A success in the result backend alone may be that of an earlier task with the same id."""
    project.start("celery")
    committed, plain = shop.done.delay(writes=True), shop.done.delay(writes=False)
    assert (project.outcome(committed), project.outcome(plain)) == ("succeeded", "dead")
    with Client.open(project.fleet.store) as client:
        assert client.get(committed.id).history[0]["result"] == {"n": 8}


@pytest.mark.tier("long")
@pytest.mark.skipif(VERSION < (5, 7), reason="Celery 5.7 has added retry_on_worker_lost")
def test_the_retry_after_a_lost_process_is_the_next_attempt_of_the_run(project):
    project.start("celery")
    shop.second_try.apply_async(order_key="one")
    project.fleet.until("the retry, and the task that its hook has sent", lambda: len(project.notes("count")) == 2)
    assert project.notes("count") == [["attempt", "2"], ["attempt", "1"]]


@pytest.mark.parametrize("pool", ["gevent", "eventlet"])
def test_a_green_pool_runs_tasks_side_by_side(project, pool):
    if not find_spec(pool):
        pytest.skip("`make test-oldest-celery` has it")
    project.start("celery", pool=pool)
    for each in [project.hanging(), project.hanging()]:
        (project.folder / each.id).touch()
        assert project.outcome(each) == "succeeded"
    if pool == "gevent":  # eventlet has no time limits
        assert project.outcome(shop.hang.apply_async(time_limit=0.5)) == "dead"


@pytest.mark.tier("long")
@pytest.mark.parametrize("broker", ["rabbitmq", "store"])
def test_a_worker_with_one_process_runs_a_queue_in_the_order_of_sending(
    store_url, broker_url, tmp_path, monkeypatch, broker
):
    with project_on(store_url, "store" if broker == "store" else broker_url, tmp_path, monkeypatch) as project:
        for n in range(100):  # a backlog, which travels in bundles
            shop.count.delay(n, 1.5 * (n == 30))
        project.fleet.start("scheduler")
        project.start("celery", "--concurrency", "1")
        for n in range(100, 130):
            last = shop.count.delay(n, 1.5 * (n == 105))
        project.ended(last)
        assert [int(n) for (n,) in project.notes("count")] == list(range(130))


@pytest.mark.tier("long")
@pytest.mark.parametrize("ends", ["before", "after"])
def test_a_task_that_nobody_else_may_run_outlives_the_lease_of_its_worker(project, ends):
    project.start("celery")
    running, (bridge,) = project.hanging(), project.bridges()
    project.fleet.until("the note", lambda: project.fleet.value("select count(*) from rota.run_start"))
    project.fleet.freeze(SimpleNamespace(pid=bridge, send_signal=partial(os.kill, bridge)))
    if ends == "before":  # its worker is back
        (project.folder / running.id).touch()
        project.ended(running)
    os.kill(bridge, signal.SIGCONT)
    project.fleet.until("the run to return", lambda: ends == "before" or project.fleet.value(RUNNING_AGAIN))
    (project.folder / running.id).touch()
    assert (project.outcome(running), running.state, len(project.notes("began"))) == ("succeeded", "SUCCESS", 1)


@pytest.mark.tier("long")
@pytest.mark.empty_vhost
@pytest.mark.parametrize(("rule", "end"), [("--running=1", "dead"), ("--rate=100/s", "succeeded")])
def test_a_task_is_killed_after_a_lost_lease_if_an_operator_has_limited_how_many_run(project, rule, end):
    project.start("celery")
    project.fleet.until("the bridge", project.bridges)
    project.fleet.rota("limits", "set", f"queue:{project.celery.conf.task_default_queue}", rule)
    running, (bridge,) = project.hanging(), project.bridges()
    project.fleet.until("the note", lambda: project.fleet.value("select count(*) from rota.run_start"))
    project.fleet.freeze(SimpleNamespace(pid=bridge, send_signal=partial(os.kill, bridge)))
    os.kill(bridge, signal.SIGCONT)
    if end == "succeeded":
        project.fleet.until("the run to return", lambda: project.fleet.value(RUNNING_AGAIN))
        (project.folder / running.id).touch()
    project.ended(running)
    assert (project.outcome(running), len(project.notes("began"))) == (end, 1)


@pytest.mark.tier("long")
def test_the_staged_move_and_the_way_back_lose_no_task(store_url, rabbitmq, tmp_path, monkeypatch):
    """Follows "Move in stages" in docs/guides/celery.md. Each side has a task in flight when the senders leave it."""
    with project_on(store_url, "store", tmp_path, monkeypatch, rabbitmq) as project, shop.make(tmp_path) as new:
        fleet, old = project.fleet, project.celery

        def send(celery, name, *args, **options):
            celery.set_current()
            return celery.send_task(f"shop.{name}", args, **options)

        def waiting(celery):
            celery.set_current()
            inspect = celery.control.inspect(timeout=BOUND, limit=1)
            return [
                task
                for ask in (inspect.scheduled, inspect.reserved, inspect.active)
                for task in next(iter(ask().values()))
            ]

        def switch(before, after, worker):
            flying = send(before, "hang", countdown=2)
            fleet.until("the task in flight", lambda: waiting(before))
            assert isinstance(project.ended(send(after, "pid")), int)
            assert waiting(before)
            (tmp_path / flying.id).touch()
            fleet.until("the all-clear", lambda: not waiting(before))
            worker.terminate()
            assert (worker.wait(BOUND), after.AsyncResult(flying.id).state) == (0, "SUCCESS")

        on_rabbitmq = project.start("celery", "-n", "old")
        fleet.env["RABBITMQ"] = ""
        assert examine(new)[-1].state == "ok"
        fleet.start("scheduler")
        on_rota = project.start("celery", "-n", "new")
        switch(old, new, on_rabbitmq)
        fleet.env["RABBITMQ"] = rabbitmq
        project.start("celery", "-n", "back")
        switch(new, old, on_rota)
        left = [line for command in ("jobs", "runs", "dead") for line in fleet.rota(command, "--json").splitlines()]
        assert all("celery-find-cancels" in line for line in left)
