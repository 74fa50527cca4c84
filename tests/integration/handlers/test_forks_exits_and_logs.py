"""Handlers that fork, exit, log and set context variables, in real workers."""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import closing, suppress
from pathlib import Path

import pytest
from rota import Client
from rota.sched.base.errors import RunFailed
from rota.sched.model.job import Call

from tests import forks
from tests.conftest import BOUND
from tests.forks import ROTA
from tests.integration.conftest import Fleet
from tests.integration.handlers.ordinary_app import SHAPES
from tests.waiting import read_log, until


class Shop(Fleet):
    """A scheduler, and the workers that a test starts for the app of ordinary handlers."""

    def __init__(self, store, broker, folder):
        super().__init__(store, broker, folder)
        self.app_log = folder / "app.log"
        self.env |= {
            "ROTA_APP": "ordinary_app:app",
            "PYTHONPATH": str(Path(__file__).parent),
            "ORDINARY_LOG": str(self.app_log),
        }
        self.client = Client.open(store)
        self.start("scheduler")

    def submit(self, name, /, timeout=None, **args):
        return self.client.submit(Call(name, args, "ordinary"), timeout=timeout)

    def result(self, name, /, **args):
        return self.client.wait(self.submit(name, **args), BOUND)

    def logged(self):
        return read_log(self.app_log) if self.app_log.exists() else ""

    def death(self, job):
        """Waits until a run is logged as dead. Returns the log from there on."""
        with pytest.raises(RunFailed):
            self.client.wait(job, BOUND)
        return self.until("the error in the log", lambda: self.logged().partition(f"ERROR run {job.id}")[2])

    def close(self):
        self.client.close()
        super().close()


@pytest.fixture(scope="module")
def shop(module_store_url, module_broker_url, tmp_path_factory):
    """One worker for all tests. None of them may stop it."""
    with closing(Shop(module_store_url, module_broker_url, tmp_path_factory.mktemp("ordinary"))) as found:
        worker = found.start("worker", "--concurrency", "1")
        yield found
        assert worker.poll() is None
        assert "stopping" not in found.logged()


shapes = pytest.mark.parametrize("shape", SHAPES)


@shapes
def test_each_run_begins_with_the_context_variables_of_the_import(shop, shape):
    assert [shop.result(f"swap_{shape}") for _ in range(2)] == ["nobody"] * 2


@shapes
def test_a_handler_can_terminate_its_forks_and_use_a_pool(shop, shape):
    assert shop.result(f"terminate_{shape}") == [-signal.SIGTERM] * 5
    assert shop.result(f"pool_{shape}") == [[1, 2], True]


@shapes
def test_a_fork_that_leaves_its_handler_ends_there(shop, shape):
    assert [shop.result(f"fork_{shape}", way=way) for way in ("return", "raise", "exit")] == [0, 1, 7]
    assert shop.result(f"fork_in_a_task_{shape}") == 1


@shapes
def test_an_exit_in_a_task_or_callback_fails_only_its_attempt(shop, shape):
    assert "failed with SystemExit: 3" in shop.death(shop.submit(f"exits_{shape}"))


@shapes
def test_a_dead_run_is_logged_with_its_traceback_without_secrets_and_frees_its_memory(shop, shape):
    logged = shop.death(shop.submit(f"fails_{shape}"))
    assert "in fails\n    raise error\nValueError: no access with password=***" in logged
    assert "HUNTER2" not in shop.logged()
    assert shop.result(f"count_{shape}") == 0


@shapes
def test_the_logging_that_a_hook_sets_up_gets_the_lines_of_handlers(shop, shape):
    shop.result(f"greet_{shape}", text=f"hello from a {shape}")
    assert f"INFO hello from a {shape}\n" in shop.logged()


@pytest.mark.tier("core")
@pytest.mark.parametrize("shape", ["task", "decorated"])
def test_a_timeout_cancels_a_coroutine_and_logs_where_it_was_waiting(shop, shape, tmp_path):
    logged = shop.death(shop.submit(f"waits_{shape}", timeout=0.3, gate=str(tmp_path / "gate")))
    assert "did not end within its timeout of 300ms" in logged
    assert "in waits\n    await asyncio.sleep" in logged


def test_a_cancel_reaches_the_coroutine_of_a_decorated_handler(shop, tmp_path):
    job = shop.submit("waits_decorated", gate=str(tmp_path / "gate"))
    shop.until("the handler", lambda: list(tmp_path.glob("gate.*")))
    shop.rota("cancel", job.id, "--running")
    assert shop.result("count_thread") == 0, "the worker's only thread is free"
    assert "giving up" not in shop.logged()


@pytest.fixture
def own_shop(store_url, broker_url, tmp_path):
    with closing(Shop(store_url, broker_url, tmp_path)) as found:
        yield found


@pytest.mark.parametrize("processes", [pytest.param("1", marks=pytest.mark.tier("core")), "2"])
def test_sigterm_to_the_process_group_drains(own_shop, tmp_path, processes):
    shop, gate = own_shop, tmp_path / "gate"
    worker = subprocess.Popen([ROTA, "worker", "--processes", processes], env=shop.env, start_new_session=True)
    try:
        shop.until("the workers", lambda: shop.logged().count(" joined") == int(processes))
        jobs = [shop.submit(f"waits_{shape}", gate=str(gate)) for shape in SHAPES]
        # The process of the isolated handler may still be starting.
        shop.until("the runs", lambda: len(list(tmp_path.glob("gate.*"))) >= len(SHAPES) - 1)
        shop.until("the begins", lambda: shop.value("select count(*) from rota.run where state = 'running'") == 4)
        os.killpg(worker.pid, signal.SIGTERM)
        shop.until("the drain", lambda: shop.logged().count("draining") == int(processes))
        if processes == "2":
            os.killpg(worker.pid, signal.SIGTERM)  # as late as the parent's may be
        gate.touch()
        assert worker.wait(BOUND) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
    assert [shop.client.wait(job, BOUND) for job in jobs] == ["through"] * len(SHAPES)


@pytest.mark.tier("long")
def test_a_worker_process_is_replaced_whatever_its_exit_code(own_shop):
    parent = own_shop.start("worker", "--processes", "2")
    job = own_shop.submit("ends_the_process", code=66)
    own_shop.until("the run", lambda: parent.poll() is not None or own_shop.value("select count(*) from rota.history"))
    assert parent.poll() is None
    assert own_shop.client.wait(job, BOUND) == "again"


@pytest.mark.tier("long")
def test_rota_dev_outlives_exits_and_forks_and_logs_in_isolated_handlers(tmp_path):
    log = tmp_path / "app.log"
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROTA_")}
    env |= {"PYTHONPATH": str(Path(__file__).parent), "ORDINARY_LOG": str(log)}
    command = [forks.program("rota"), "dev", "ordinary_app:app", "--log-level", "info"]
    with subprocess.Popen(command, cwd=tmp_path, env=env, stdout=subprocess.DEVNULL) as dev:
        try:
            until(lambda: log.exists() and "queues ordinary" in log.read_text())
            with Client.open(f"sqlite:///{tmp_path}/.rota/dev.db") as client:
                with pytest.raises(RunFailed, match="SystemExit"):
                    client.wait(client.submit(Call("exits_task", {}, "ordinary")), BOUND)
                for call in (
                    Call("terminate_thread", {}, "ordinary"),
                    Call("greet_process", {"text": "hi"}, "ordinary"),
                ):
                    client.wait(client.submit(call), BOUND)
        finally:
            dev.terminate()
    assert dev.returncode == 0
    assert "INFO hi\n" in log.read_text()
