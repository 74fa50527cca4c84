"""A fleet whose connections fall silent: it replaces each of them, says so, and ends on time after SIGTERM."""

from __future__ import annotations

import itertools
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
from rota import Call, Client, Unreachable
from servers import process

from tests.conftest import BOUND
from tests.field.relay import Silencer
from tests.integration.conftest import fleet_on
from tests.integration.monitoring.test_metrics_and_health import read
from tests.schedule import repeat

HANDLERS = {
    "effect": {},
    "aeffect": {},
    "written_effect": {"parts": 1},
    "isolated_written_effect": {"parts": 1},
    "paged_effect": {"pages": 2, "hold": 0.0},
}
"""Together they use each kind of connection that a handler has."""
KINDS = ("scheduler", "worker", "web")


class SilentFleet:
    """A scheduler, a worker and a console. Each reaches each server through a relay of its own."""

    def __init__(self, fleet, stack):
        self.fleet, self._stack, self.relays, self.processes = fleet, stack, {}, {}
        self.ports = {kind: process.free_port() for kind in KINDS}

    def relay(self, who, url):
        self.relays[who, url.partition(":")[0]] = relay = self._stack.enter_context(Silencer(url))
        return relay.url

    def start(self, kind, *options):
        fleet, before, address = self.fleet, self.fleet.env, f"127.0.0.1:{self.ports.get(kind)}"
        urls = {name: self.relay(kind, url) for name in ("ROTA_STORE", "ROTA_BROKER") if "://" in (url := before[name])}
        fleet.env = (
            before | urls | {"ROTA_WEB" if kind == "web" else "ROTA_METRICS": address} | {"DEMO_RESOURCE": fleet.store}
        )
        self.processes[kind] = fleet.start(kind, *options)
        fleet.env = before
        return self.processes[kind]

    def ready(self, kind):
        """The answer of `/ready`. None while the port is not open."""
        try:
            return read(f"http://127.0.0.1:{self.ports[kind]}/ready")
        except OSError:
            return None

    def connections(self):
        """All working connections, by their process, server and name."""
        return {(*way, each.name): each for way, relay in self.relays.items() for each in relay.open("rota ")}


@contextmanager
def silent_fleet(store, broker, logs):
    with ExitStack() as relays, fleet_on(store, broker, logs) as fleet:
        yield SilentFleet(fleet, relays)


@contextmanager
def traffic(silent):
    """Runs rounds of jobs during the block, and loads a page. Yields a function that returns the keys of ended jobs."""
    ended, stop = [], threading.Event()

    def submit(client):
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            calls = {
                f"{name} {number}": Call(name, {"key": f"{name} {number}", **args}, "demo")
                for name, args in HANDLERS.items()
            }
            for job in [
                silent.fleet.until("a submit", partial(_submit, client, call, key)) for key, call in calls.items()
            ]:
                client.wait(job, BOUND)
            silent.ready("web")
            ended.extend(calls)
            stop.wait(0.5)

    with Client.open(silent.relay("client", silent.fleet.store)) as client, ThreadPoolExecutor(1) as thread:
        submitting = thread.submit(submit, client)
        try:
            yield lambda: (submitting.done() and submitting.result()) or ended
        finally:
            stop.set()
        submitting.result()


def _submit(client, call, key):
    try:
        return client.submit(call, key=key)
    except Unreachable:
        return None


@pytest.fixture
def broker(request):
    return "store" if request.param == "store" else request.getfixturevalue("broker_url")


@pytest.mark.tier("long")
@pytest.mark.parametrize("broker", ["rabbitmq", repeat("store")], indirect=True)
def test_each_connection_of_a_running_fleet_is_replaced_when_it_falls_silent(store_url, broker, tmp_path):
    with silent_fleet(store_url, broker, tmp_path) as silent:
        fleet, done = silent.fleet, set()
        nodes = [silent.start(kind) for kind in KINDS]
        fleet.until_working()
        with traffic(silent) as ended:
            fleet.until("the console and a round of jobs", lambda: silent.ready("web") and ended())
            while left := sorted((found := silent.connections()).keys() - done):
                done.add(name := left[0])
                found[name].silence(server_too=len(done) % 2 == 0)
                fleet.until(f"{name} to be closed", lambda name=name: ended() and found[name].closed)
                count = len(ended())
                fleet.until(f"jobs after {name}", lambda count=count: len(ended()) > count)
        assert {key: fleet.effects(key) for key in ended()} == dict.fromkeys(ended(), 1)
        assert [node.poll() for node in nodes] == [None] * len(KINDS)
    names = {f"{who}: {name}" for who, _, name in done}
    assert names >= {
        "worker: rota writes",
        "worker: rota handlers",
        "scheduler: rota listen",
        "web: rota client",
        "client: rota wait",
    }


@pytest.mark.tier("long")
def test_an_idle_fleet_has_six_connections_and_reports_one_that_falls_silent(store_url, tmp_path):
    with silent_fleet(store_url, "store", tmp_path) as silent:
        fleet = silent.fleet
        silent.start("scheduler")
        worker = silent.start("worker")
        idle = {
            (kind, "postgresql", f"rota {name}")
            for kind in ("scheduler", "worker")
            for name in (kind, "heartbeat", "listen")
        }
        fleet.until(
            "six connections", lambda: silent.connections().keys() == idle and silent.ready("worker") == (200, "ok\n")
        )
        lost = silent.relays["worker", "postgresql"].silence()
        fleet.until("a failing /ready", lambda: "silent_connection" in silent.ready("worker")[1])
        status = fleet.until(
            "the status", lambda: "silent_connection" in (found := fleet.status())["degraded"] and found
        )
        assert re.match(
            r"worker \d+: connection 'rota \w+' to the store was silent", status["causes"]["silent_connection"]
        )
        fleet.until("the end", lambda: not fleet.status()["degraded"] and silent.ready("worker")[0] == 200)
        assert all(each.closed for each in lost)
        assert len(re.findall("was silent for", fleet.log_of(worker))) == len(lost)


@pytest.mark.parametrize("broker", ["rabbitmq", repeat("store")], indirect=True)
def test_each_kind_of_process_ends_after_sigterm_although_no_server_answers(store_url, broker, tmp_path):
    with silent_fleet(store_url, broker, tmp_path) as silent:
        fleet = silent.fleet
        fleet.env["ROTA_DRAIN_TIMEOUT"] = "1"
        nodes = [silent.start(kind) for kind in KINDS]
        fleet.until("readiness", lambda: all(silent.ready(kind) == (200, "ok\n") for kind in KINDS))
        for relay in silent.relays.values():
            relay.hold()
        for node in nodes:
            node.send_signal(signal.SIGTERM)
        assert [node.wait(BOUND) for node in nodes] == [0] * len(KINDS)
        assert all("exiting without waiting any longer" in fleet.log_of(node) for node in nodes[:2])
