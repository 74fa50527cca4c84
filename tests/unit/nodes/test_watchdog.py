"""The rule by which the watchdog finds a connection silent. The tests are its thread and its clock."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import threading
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from rota.sched import watchdog
from rota.sched.base.errors import Unreachable
from rota.sched.base.sockets import traffic
from rota.sched.watchdog import Watch

from tests.waiting import until, until_async


class Server:
    """`works` is its answer for all sessions, or the error of the question."""

    def __init__(self):
        self.works, self.questions, self.ended = False, 0, []

    def working(self, sessions):
        self.questions += 1
        if isinstance(self.works, Exception):
            raise self.works
        return [self.works] * len(sessions)

    def end(self, session):
        self.ended.append(session)


class Process:
    def __init__(self, monkeypatch):
        self.now, self.server, self.cut = 1000.0, Server(), []
        self.dog = watchdog._Watchdog()
        monkeypatch.setattr(self.dog, "_start", lambda: None)
        monkeypatch.setattr(watchdog, "_watchdog", self.dog)
        for module in ("rota.sched.watchdog", "rota.sched.base.stalls"):
            monkeypatch.setattr(f"{module}.time", SimpleNamespace(monotonic=lambda: self.now, sleep=time.sleep))

    def waiting(self, name="writes", **options):
        watch = Watch(name, options.pop("server", self.server), lambda: self.cut.append(name), **options)
        watch.session = name
        watch.waits()
        return watch

    def run(self, seconds):
        for _ in range(round(seconds * 4)):
            self.now += 0.25
            self.dog._look()


@pytest.fixture
def process(monkeypatch):
    return Process(monkeypatch)


def no_answer():
    error = Unreachable("timeout")
    error.late = True
    return error


def test_a_connection_for_which_the_server_does_not_work_is_cut_logged_and_reported_for_a_while(process, caplog):
    process.waiting()
    process.run(3)
    assert (process.server.questions, watchdog.problems()) == (0, {})
    process.run(2)
    assert (process.cut, process.server.ended) == (["writes"], ["writes"])
    assert "writes was silent for 4.2s" in watchdog.problems()["silent_connection"]
    process.run(15)
    assert (process.cut, watchdog.problems()) == (["writes"], {})
    assert [record.levelname for record in caplog.records] == ["WARNING"]


@pytest.mark.tier("rest")
def test_a_long_statement_waits_for_hours_and_costs_few_questions(process):
    process.server.works = True
    process.waiting()
    process.run(7200)
    assert (process.cut, watchdog.problems()) == ([], {})
    assert process.server.questions < 730
    process.server.works = False
    process.run(12)
    assert process.cut == ["writes"]


def test_an_answer_that_was_on_its_way_at_the_first_question_saves_the_connection(process):
    watch = process.waiting()
    process.run(3.5)
    assert process.server.questions == 1
    watch.heard()
    watch.waits()
    process.run(3.5)
    assert process.cut == []


def test_a_server_that_answers_nobody_is_reported_at_once_and_given_up_later(process):
    process.server.works = no_answer()
    process.waiting()
    process.run(20)
    assert (process.cut, list(watchdog.problems())) == ([], ["silent_connection"])
    process.run(10)
    assert (process.cut, process.server.ended) == (["writes"], [])


def test_a_server_that_refuses_the_question_keeps_a_statement_for_ten_minutes(process):
    process.server.works = Unreachable("password authentication failed")
    process.waiting()
    process.run(590)
    assert (process.cut, watchdog.problems()) == ([], {})
    process.run(20)
    assert process.cut == ["writes"]


def test_after_one_silent_connection_the_others_are_checked_at_once(process):
    process.waiting("first")
    process.run(5)
    process.waiting("second")
    process.waiting("broker", server=None, heartbeat=5)
    process.run(2)
    assert process.cut == ["first", "second"]
    process.run(5)
    assert process.cut == ["first", "second", "broker"]


async def test_a_finding_wakes_the_tasks_that_ping(process):
    with watchdog.on_silence(alarm := asyncio.Event()):
        process.waiting()
        process.run(5)
        await asyncio.sleep(0)
        assert alarm.is_set()


async def test_a_blocked_event_loop_reads_its_data_before_its_connection_is_cut(process):
    loop = asyncio.get_running_loop()
    served, _ = (process.waiting(name, server=None, heartbeat=5, loop=loop) for name in ("served", "silent"))
    process.run(60)
    loop.call_soon(served.heard)
    await until_async(lambda: process.cut)
    assert process.cut == ["silent"]


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_leaves_the_connections_of_its_parent_alone(process):
    process.waiting()
    if (child := os.fork()) == 0:
        os._exit(len(watchdog._watchdog.waiting))
    assert (os.waitpid(child, 0)[1], len(process.dog.waiting)) == (0, 1)


@pytest.fixture
def ends():
    """The two ends of a TCP connection on which the server has greeted."""
    with (
        socket.create_server(("127.0.0.1", 0)) as door,
        socket.create_connection(door.getsockname()) as near,
        door.accept()[0] as far,
    ):
        far.sendall(b"!")
        near.recv(1)
        yield near, far


@pytest.mark.parametrize("heartbeats", [False, True])
def test_an_answer_that_waits_unread_is_no_silence(process, ends, heartbeats):
    watch = process.waiting(**({"server": None, "heartbeat": 5} if heartbeats else {}))
    watch.socket, far = ends
    watch.sends()
    far.sendall(b"answer")
    process.run(700)
    assert process.cut == []
    watch.socket.recv(100)
    process.run(10)
    assert process.cut == ["writes"]


@pytest.mark.parametrize(
    ("direction", "heartbeats", "cut"),
    [("up", False, False), ("down", False, False), ("down", True, False), ("up", True, True)],
)
def test_bytes_that_move_are_no_silence_unless_they_are_own_heartbeats(process, ends, direction, heartbeats, cut):
    watch = process.waiting(**({"server": None, "heartbeat": 5} if heartbeats else {}))
    watch.socket = ends[0]
    watch.sends()
    source, sink = ends if direction == "up" else reversed(ends)
    for _ in range(10):
        before = traffic(watch.socket)
        source.sendall(b".")
        sink.recv(1)
        until(lambda before=before: traffic(watch.socket) != before)
        process.run(2)
    assert bool(process.cut) == cut


def test_a_large_request_gets_time_to_arrive(process, ends):
    watch = process.waiting()
    watch.socket, far = ends
    watch.sends()
    watch.socket.sendall(b"x" * 80_000)
    far.recv(80_000, socket.MSG_WAITALL)
    until(lambda: watch.travel_seconds() == 10)
    process.run(10)
    assert process.cut == []
    process.run(10)
    assert process.cut == ["writes"]


def test_no_deadline_is_shorter_than_the_timeouts_of_the_url(process):
    process.server.works = no_answer()
    process.waiting().timeout = 120
    process.run(120)
    assert process.cut == []
    process.run(5)
    assert process.cut == ["writes"]


def test_checks_that_reach_the_right_server_only_now_and_then_still_find_the_silence(process):
    answers = itertools.cycle([[False], [Unreachable("another server")]])
    process.server.working = lambda _: next(answers)
    process.waiting()
    process.run(7)
    assert process.cut == ["writes"]


def test_a_slow_check_does_not_delay_other_servers(process, monkeypatch):
    monkeypatch.setattr(watchdog, "ANSWER_SECONDS", 0.0)
    process.server.working = lambda _: login.wait() and [True]
    login = threading.Event()
    process.waiting()
    process.waiting("broker", server=None, heartbeat=5)
    process.run(10)
    login.set()
    assert process.cut == ["broker"]


def test_the_end_of_a_lost_session_is_repeated_if_it_reaches_another_server(process):
    process.server.end = Mock(side_effect=[Unreachable("another server"), None])
    process.waiting()
    process.run(10)
    assert process.server.end.call_count == 2
