"""Celery's tasks in real workers: processes, time limits and deaths. Everything else is in tests/unit/test_celery.py."""

import signal
from contextlib import contextmanager
from pathlib import Path

import pytest
from celery import chord
from celery.exceptions import NotRegistered, TimeLimitExceeded, WorkerLostError
from rota import Call, Client
from rota.sched.client import default

from tests.conftest import BOUND
from tests.integration import celery_app as shop
from tests.integration.conftest import fleet_on


class Project:
    def __init__(self, fleet, folder):
        self.fleet, self.celery, self._notes = fleet, shop.make(folder), folder / "notes"
        (folder / "results").mkdir()
        self._notes.touch()
        fleet.env |= {"FOLDER": str(folder), "PYTHONPATH": str(Path(__file__).parent), "ROTA_UNKNOWN_AFTER": "1s"}
        fleet.env["ROTA_APP"] = "celery_app:app,celery_app:native"

    def notes(self, first):
        return [line.split()[1:] for line in self._notes.read_text().splitlines() if line.split()[0] == first]

    def ended(self, result):
        self.fleet.until(f"the end of task {result.id}", result.ready)
        return result.result

    def hanging(self):
        result = shop.hang.delay()
        self.fleet.until("the task to begin", lambda: [result.id] in self.notes("began"))
        return result


@contextmanager
def project_on(store, broker, folder, monkeypatch):
    monkeypatch.setenv("ROTA_STORE", store)
    monkeypatch.setattr(default, "_process", default._Process())
    with fleet_on(store, broker, folder) as fleet:
        made = Project(fleet, folder)
        with made.celery:
            made.celery.finalize()
            yield made
    default.close()


@pytest.fixture
def project(store_url, broker_url, tmp_path, monkeypatch):
    with project_on(store_url, broker_url, tmp_path, monkeypatch) as made:
        made.fleet.start("scheduler")
        yield made


def test_tasks_run_in_processes_with_signals_and_time_limits_and_each_end_reaches_the_backend(project):
    worker = project.fleet.start("worker", "--drain-timeout", "4s")
    assert project.ended(shop.pid.delay()) in {int(pid) for (pid,) in project.notes("worker_process_init")} - {
        worker.pid
    }
    with Client.open(project.fleet.store) as client:
        assert client.wait(client.submit(Call("greet", {}, "native")), timeout=BOUND) == "hello"
    assert project.ended(shop.soft.delay()) == "cleaned up"
    failing = {shop.hang.apply_async(time_limit=0.5): TimeLimitExceeded, shop.crash.delay(): WorkerLostError}
    for result, error in {**failing, project.celery.send_task("shop.gone"): NotRegistered}.items():
        assert isinstance(project.ended(result), error)
    project.fleet.until("the hooks", lambda: len(project.notes("on_failure")) == 2)
    assert sorted(project.notes("on_failure")) == sorted([each.id, error.__name__] for each, error in failing.items())

    terminated = project.hanging()
    terminated.revoke(terminate=True)
    project.ended(terminated)
    assert terminated.state == "REVOKED"

    stopped = project.hanging()
    worker.send_signal(signal.SIGTERM)
    assert worker.wait(BOUND) == 0
    assert project.notes("worker_ready") == project.notes("worker_shutdown") == [[str(worker.pid)]]
    project.fleet.env["POOL"] = "threads"
    threads = project.fleet.start("worker")
    assert "its worker was stopped" in str(project.ended(stopped))
    assert project.notes("began").count([stopped.id]) == 1
    assert project.ended(shop.pid.delay()) == threads.pid


def test_with_workers_killed_under_load_no_task_is_lost_and_a_chord_ends_once(project):
    fleet, result = project.fleet, chord([shop.part.s(n) for n in range(60)])(shop.total.s())
    for done in (5, 25):
        worker = fleet.start("worker")
        fleet.until("some parts", lambda done=done: len(project.notes("part")) >= done)
        worker.kill()
    fleet.start("worker")
    assert project.ended(result) == sum(range(60))
    live = "select count(*) from rota.run where handler <> 'celery-find-cancels'"
    fleet.until("all runs to end", lambda: not fleet.value(live))
    assert fleet.value("select count(*) from rota.history where handler = 'shop-total'") == 1
    assert {int(n) for (n,) in project.notes("part")} == set(range(60))


def test_a_chord_ends_on_postgres_alone(store_url, tmp_path, monkeypatch):
    with project_on(store_url, "store", tmp_path, monkeypatch) as project:
        project.fleet.start("scheduler")
        project.fleet.start("worker")
        assert project.ended(chord([shop.part.s(n) for n in range(4)])(shop.total.s())) == 6
