"""`--max-runs` and `--max-memory` in real workers, and the one port that counts all their processes."""

from __future__ import annotations

import os
import re
import signal
from contextlib import closing
from pathlib import Path

import pytest
from rota import Client
from rota.sched.model.job import Call
from servers import process

from tests.conftest import BOUND
from tests.integration.conftest import Fleet, alive
from tests.integration.monitoring.test_metrics_and_health import read


class Leaky(Fleet):
    """A scheduler, and a worker for the leaky app."""

    def __init__(self, store, broker, folder):
        super().__init__(store, broker, folder)
        self.env |= {"ROTA_APP": "leaky_app:app", "PYTHONPATH": str(Path(__file__).parent), "LEAKY_FOLDER": str(folder)}
        self.client = Client.open(store)
        self.start("scheduler")

    def work(self, *options, metrics=False):
        if metrics:
            self.env["ROTA_METRICS"] = f"127.0.0.1:{process.free_port()}"
        self.worker = self.start("worker", *options)
        self.until_logged(" joined")

    def until_logged(self, text, times=1):
        self.until(f"{text!r} in the log", lambda: self.log_of(self.worker).count(text) >= times)

    def submit(self, name, /, **args):
        return self.client.submit(Call(name, args, "leaky"))

    def result(self, name, /, **args):
        return self.client.wait(self.submit(name, **args), BOUND)

    def begun(self):
        """Waits for the handler `waits`, and returns its process."""
        path = self.logs / "begun"
        return int(self.until("the long run", lambda: path.exists() and path.read_text()))

    def ports(self):
        return re.findall(r" at (http://127\.0\.0\.1:\d+)/", self.log_of(self.worker))

    def values(self, pattern):
        """The values of the matching series, on all ports of the worker."""
        text = "".join(read(f"{port}/metrics")[1] for port in self.ports())
        return [float(value) for value in re.findall(rf"^{pattern} (\S+)$", text, re.MULTILINE)]

    def close(self):
        self.client.close()
        super().close()


@pytest.fixture
def leaky(store_url, broker_url, tmp_path):
    with closing(Leaky(store_url, broker_url, tmp_path)) as found:
        yield found


shapes = pytest.mark.parametrize("shape", ["thread", "process"])


@pytest.mark.tier("long")
@shapes
def test_a_replaced_process_finishes_its_long_run_whatever_the_drain_time(leaky, shape):
    leaky.work("--max-runs", "1", "--drain-timeout", "0.01s")
    job = leaky.submit(f"waits_{shape}")
    old = leaky.begun()
    if shape == "thread":
        leaky.until_logged(" retires: 1 running")
    new = leaky.result(f"count_{shape}")
    assert new != old
    leaky.until("the next process to be replaced", lambda: not alive(new))
    (leaky.logs / "gate").touch()
    assert leaky.client.wait(job, BOUND) == old == leaky.begun()
    leaky.until("the end of the old process", lambda: not alive(old))


@pytest.mark.tier("long")
@shapes
def test_a_process_that_leaks_is_replaced_but_serves_until_a_successor_can_start(leaky, shape):
    leaky.work("--max-memory", "250MB")
    old = leaky.result(f"count_{shape}")
    (leaky.logs / "broken").touch()
    assert leaky.result(f"count_{shape}", megabytes=250) == old
    leaky.until_logged("continues, because")
    assert leaky.result(f"count_{shape}") == old
    (leaky.logs / "broken").unlink()
    leaky.until("a new process", lambda: leaky.result(f"count_{shape}") != old)
    leaky.until("the end of the old process", lambda: not alive(old))
    leaky.worker.terminate()
    assert leaky.worker.wait(BOUND) == 0


@pytest.mark.tier("core")
def test_a_retired_process_still_obeys_a_cancel(leaky):
    leaky.work("--max-runs", "1")
    job = leaky.submit("waits_thread")
    leaky.until_logged(" retires: 1 running")
    old = leaky.begun()
    leaky.rota("cancel", job.id, "--running")
    leaky.until("the end of the old process", lambda: not alive(old))


@pytest.mark.tier("long")
def test_a_stop_drains_the_retired_processes_too(leaky):
    leaky.work("--max-runs", "1", "--drain-timeout", "1h")
    job = leaky.submit("waits_thread")
    leaky.until_logged(" retires: 1 running")
    leaky.worker.terminate()
    leaky.until_logged("draining: 1 running")
    (leaky.logs / "gate").touch()
    assert leaky.worker.wait(BOUND) == 0
    assert leaky.client.wait(job, BOUND) == leaky.begun()


@pytest.mark.tier("long")
def test_a_thread_of_the_app_cannot_keep_a_retired_process_alive(leaky):
    leaky.work("--max-runs", "1", "--drain-timeout", "1s")
    old = leaky.result("leaves_a_thread_thread")
    leaky.until("the end of the old process", lambda: not alive(old))


@pytest.mark.tier("long")
@pytest.mark.parametrize("processes", [1, 2])
def test_one_port_counts_all_processes_and_has_the_metrics_of_the_app(leaky, processes):
    leaky.work("--processes", str(processes), metrics=True)
    leaky.until_logged(" joined", processes)
    for job in [leaky.submit(f"count_{shape}", label=shape) for shape in ("thread", "process") * 4]:
        leaky.client.wait(job, BOUND)
    expected = {
        'rota_attempts_total{kind="worker",outcome="succeeded"}': [8],
        'rota_running{kind="worker"}': [0],
        'leaky_calls_total{shape="thread"}': [4],
        'leaky_calls_total{shape="process"}': [4],
        'leaky_sizes_bucket{le="10.0"}': [8],
    }
    leaky.until("all counts", lambda: {name: leaky.values(re.escape(name)) for name in expected} == expected)
    assert set(leaky.values(r"leaky_answer\S*")) == {42}
    assert len(leaky.ports()) == processes
    leaky.until("readiness", lambda: {read(f"{port}/ready")[0] for port in leaky.ports()} == {200})


@pytest.mark.tier("long")
@shapes
def test_counters_keep_the_counts_of_processes_that_were_replaced_or_killed(leaky, shape):
    leaky.work("--max-runs", "2", metrics=True)
    (old,) = {leaky.result(f"count_{shape}") for _ in range(2)}
    leaky.until("the end of the old process", lambda: not alive(old))
    new = leaky.result(f"count_{shape}")
    leaky.until("all counts", lambda: leaky.values(r"leaky_calls_total\S*") == [3])
    assert leaky.values(f'leaky_answer{{pid="{new}"}}') == [42]
    os.kill(new, signal.SIGKILL)
    leaky.until("the end of its gauge", lambda: not leaky.values(f'leaky_answer{{pid="{new}"}}'))
    assert leaky.values(r"leaky_calls_total\S*") == [3]
