"""Isolated handlers, first in a pool of real processes, then in whole workers."""

from __future__ import annotations

import asyncio
import json
import os
import select
import signal
import socket
import sys
import time
from contextlib import asynccontextmanager, closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from rota import Client
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Begun
from rota.sched.model.retry_and_policy import policy
from rota.sched.node.settings import Settings
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge
from rota.workers.concurrency import programs
from rota.workers.execution import isolated
from rota.workers.execution.isolated import CannotStart, Isolated, ProcessDied

from tests.conftest import BOUND
from tests.integration.conftest import DEMO, Fleet, alive
from tests.waiting import until, until_async

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE))  # for isolated_app, here and in the processes

import isolated_app  # noqa: E402 - needs the path above

NOWHERE = "postgresql://nobody@127.0.0.1:1/none"
KEY = RunKey("0199c1d2-7b31-7c0e-8000-000000000001", "2026-11-30T02:00:00.000000Z")


@asynccontextmanager
async def pool(store=NOWHERE, app="isolated_app:app", size=2):
    found = Isolated(Settings(store=store, app=app, concurrency=size))
    try:
        yield found
    finally:
        await found.close()


def attempt_of(name, /, begun=None, timeout=None, **args):
    run = begun or Begun(KEY, 7, name, "", None, 1, 0, 0, 0.0, 0.0)
    return Attempt(
        DeliveredRun(None, None, run.key, "isolated", 0.0),
        run._replace(args=json.dumps(args)),
        isolated_app.app.handlers[name],
        time.monotonic(),
        policy=policy(timeout=timeout),
    )


async def result(found, name, /, **args):
    verdict = await found.run(attempt_of(name, **args))
    assert verdict.kind == "succeeded"
    return json.loads(verdict.result)


async def pids_in(path):
    """Waits for the process ids that a handler writes to a file."""
    await until_async(lambda: path.exists() and path.read_text())
    return [int(pid) for pid in path.read_text().split()]


def gone(*pids):
    return not any(alive(pid) for pid in pids)


def end_soon(*pids):
    """Whether the processes end within a moment. A signal does not reach all processes of a group at the same time."""
    return until(lambda: gone(*pids), f"the end of {pids}")


@pytest.mark.tier("core")
async def test_a_process_returns_a_value_and_runs_the_next_attempt_in_its_main_thread():
    async with pool() as found:
        assert await result(found, "echo", value={"a": ["\u00e9\U0001f600", 1.5]}) == {"a": ["\u00e9\U0001f600", 1.5]}
        assert await result(found, "echo_later", value=[1]) == [1]
        first, second = [await result(found, "where") for _ in range(2)]
        assert first == second
        assert first["pid"] == first["group"] != os.getpid()
        assert (first["main"], first["attempt"], first["fence"]) == (True, 1, 7)
        assert (first["cancelled"], first["deadline"]) == (False, False)
    assert gone(first["pid"])


async def test_there_are_never_more_processes_than_the_concurrency():
    async with pool() as found:
        pids = {(await end)["pid"] for end in [asyncio.ensure_future(result(found, "where")) for _ in range(6)]}
        assert len(pids) <= 2


class GatedApp:
    """An app whose import notes the id of its process, and then waits until the test lets it pass or fail."""

    def __init__(self, folder):
        self._folder = folder
        (folder / "gated_app.py").write_text(
            "import os, pathlib, time\n"
            "mine = pathlib.Path(__file__).with_name(f'{os.getpid()}.loading')\n"
            "mine.touch()\n"
            "while not (word := mine.read_text()): time.sleep(0.01)\n"
            "assert word == 'pass', word\n"
            "from isolated_app import app\n"
        )

    def pids(self):
        return {int(path.stem) for path in self._folder.glob("*.loading")}

    async def next(self, *known):
        """Waits for the one process that loads the app next."""
        await until_async(lambda: self.pids() - set(known))
        (pid,) = self.pids() - set(known)
        return pid

    def let(self, pid, word="pass"):
        (self._folder / f"{pid}.loading").write_text(word)


@pytest.fixture
def gated(tmp_path, monkeypatch):
    """The app `gated_app:app` on two cores, where one process starts at a time however long attempts wait."""
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])
    monkeypatch.setattr(os, "process_cpu_count", lambda: 2)
    monkeypatch.setattr(isolated, "DOUBLE_SECONDS", 3600.0)
    monkeypatch.setattr(isolated, "START_SECONDS", 3600.0)
    monkeypatch.setattr(isolated, "CLOSE_SECONDS", 0.0)
    return GatedApp(tmp_path)


@pytest.mark.tier("long")
async def test_short_attempts_share_the_first_process_and_the_close_ends_one_that_still_starts(gated):
    async with pool(app="gated_app:app", size=8) as found:
        ends = asyncio.gather(*(result(found, "where") for _ in range(20)))
        first = await gated.next()
        gated.let(first)
        assert {end["pid"] for end in await ends} == {first}
        second = await gated.next(first)
    assert gated.pids() == {first, second}
    assert end_soon(first, second)


@pytest.mark.tier("long")
async def test_the_close_lets_a_starting_process_load_the_app_and_end_by_itself(gated, monkeypatch):
    monkeypatch.setattr(isolated, "CLOSE_SECONDS", 3600.0)
    async with pool(app="gated_app:app") as found:
        ends = asyncio.gather(*(result(found, "echo", value=1) for _ in range(2)))
        first = await gated.next()
        gated.let(first)
        await ends
        second = await gated.next(first)
        (start,) = found._starting
        gated.let(second)
    assert start.result()._pid == second
    assert end_soon(first, second)


@pytest.mark.tier("long")
async def test_long_attempts_get_one_new_process_after_the_other(gated, tmp_path):
    async with pool(app="gated_app:app", size=3) as found:
        ends = asyncio.gather(*(result(found, "waits", gate=str(tmp_path / "gate")) for _ in range(3)))
        pids: list[int] = []
        for _ in range(3):
            pids.append(await gated.next(*pids))
            gated.let(pids[-1])
        (tmp_path / "gate").touch()
        assert await ends == ["through"] * 3


async def test_an_import_that_waits_does_not_hold_back_other_starts_and_a_cancel_ends_them(gated, monkeypatch):
    monkeypatch.setattr(isolated, "DOUBLE_SECONDS", 0.05)
    async with pool(app="gated_app:app", size=3) as found:
        ends = asyncio.gather(*(result(found, "where") for _ in range(5)))
        await until_async(lambda: len(gated.pids()) == 3)
        ends.cancel()
        with pytest.raises(asyncio.CancelledError):
            await ends
        await until_async(lambda: gone(*gated.pids()))
    assert len(gated.pids()) == 3


async def test_a_failed_start_fails_only_the_attempt_that_has_waited_longest(gated):
    async with pool(app="gated_app:app") as found:
        older, younger = [asyncio.create_task(result(found, "echo", value=1)) for _ in range(2)]
        first = await gated.next()
        gated.let(first, "no database")
        gated.let(await gated.next(first))
        with pytest.raises(CannotStart, match="no database"):
            await older
        assert await younger == 1


async def test_a_failed_start_that_no_attempt_waits_for_is_logged(gated, caplog):
    async with pool(app="gated_app:app") as found:
        ends = asyncio.gather(*(result(found, "echo", value=1) for _ in range(2)))
        first = await gated.next()
        gated.let(first)
        assert await ends == [1, 1]
        gated.let(await gated.next(first), "no database")
        await until_async(lambda: "no database" in caplog.text)
        assert await result(found, "echo", value=1) == 1


async def test_an_attempt_that_is_cancelled_just_as_it_gets_a_process_passes_it_on(gated):
    async with pool(app="gated_app:app") as found:
        older, younger = [asyncio.create_task(result(found, "where")) for _ in range(2)]
        first = await gated.next()
        next(iter(found._waiting)).add_done_callback(lambda _: older.cancel())
        gated.let(first)
        assert (await younger)["pid"] == first
        assert older.cancelled()


async def test_an_idle_process_ends_after_a_while(monkeypatch):
    monkeypatch.setattr(isolated, "IDLE_SECONDS", 0.1)
    async with pool() as found:
        pid = (await result(found, "where"))["pid"]
        await until_async(lambda: gone(pid))
        assert (await result(found, "where"))["pid"] != pid


async def test_a_process_that_is_killed_while_idle_costs_no_attempt():
    async with pool() as found:
        pid = (await result(found, "where"))["pid"]
        os.kill(pid, signal.SIGKILL)
        await until_async(lambda: gone(pid))
        assert (await result(found, "where"))["pid"] != pid


async def test_a_run_whose_result_cannot_be_stored_is_dead():
    async with pool() as found:
        verdict = await found.run(attempt_of("large", size=2**20))
        assert (verdict.kind, verdict.result) == ("dead", None)
        assert verdict.reason.startswith(
            "the result cannot be stored, because it has 1048578 bytes, the limit is 1048576"
        )
        verdict = await found.run(attempt_of("not_json"))
        assert verdict.kind == "dead"
        assert verdict.reason.startswith("the result cannot be stored, because it is not JSON: ")


async def test_signals_keep_their_meaning_across_processes():
    async with pool() as found:
        ends = [await found.run(attempt_of("raises", error=e)) for e in ("cancel", "no retry", "snooze", "retry after")]
    assert [end.kind for end in ends] == ["cancelled", "dead", "snooze", "retry"]
    assert [end.reason for end in ends[:2]] == ["no need", "never"]
    assert [end.seconds for end in ends[2:]] == [7, 8]


async def test_an_error_that_cannot_be_pickled_keeps_its_text_and_its_traceback():
    async with pool() as found:
        entry = json.loads((await found.run(attempt_of("raises", error="odd"))).error)
        assert (entry["type"], entry["message"]) == ("Odd", "odd: it is")
        assert "in raises\n    raise ERRORS[error]" in entry["traceback"]


@pytest.mark.tier("long")
@pytest.mark.parametrize("error", ["exit", "cancelled", "timeout"])
async def test_exceptions_with_a_special_meaning_for_asyncio_fail_the_attempt(error):
    async with pool() as found:
        end = await found.run(attempt_of("raises", error=error))
        assert end.kind == "retry"
        assert json.loads(end.error)["type"] == type(isolated_app.ERRORS[error]).__name__
        assert await result(found, "echo", value=1) == 1


@pytest.mark.tier("long")
@pytest.mark.parametrize("way", ["sleep", "python", "C", "program", "fork"])
async def test_the_timeout_kills_a_handler_and_its_child_processes(tmp_path, way):
    pid_file = tmp_path / "pids"
    async with pool() as found:
        # On a busy machine, the timeout may come before the handler hangs.
        while not (pid_file.exists() and pid_file.read_text()):
            with pytest.raises(TimeoutError, match="did not end within its timeout of 1s: its process was killed"):
                await found.run(attempt_of("hangs", timeout=1, way=way, pid_file=str(pid_file)))
        assert end_soon(*await pids_in(tmp_path / "pids"))
        assert await result(found, "echo", value=1) == 1


async def test_a_command_and_its_child_processes_have_ended_when_its_timeout_is_reported(tmp_path):
    """Otherwise, a retry would run next to it. The command `timeout` creates its own process group."""
    pid_file = tmp_path / "pids"
    command = f"sleep 300 & echo $! > {pid_file}; timeout 300 sh -c 'echo $$ >> {pid_file}; sleep 300'"
    async with pool() as found:
        pids: list[str] = []
        while len(pids) < 2:  # on a busy machine, the timeout may come before both have begun
            with pytest.raises(TimeoutError):
                await found.run(attempt_of("rota_command", timeout=1, command=command))
            pids = pid_file.read_text().split() if pid_file.exists() else []
            assert gone(*map(int, pids))


@pytest.mark.skipif(not Path("/bin/ps").exists(), reason="ps is not installed")
async def test_processes_run_die_and_are_killed_with_their_sessions_as_on_macos(tmp_path, monkeypatch):
    """macOS has no /proc, and refuses a signal to a group of zombies."""
    monkeypatch.setattr(programs, "_listed_in_proc", programs._listed_by_ps)
    monkeypatch.setattr(os, "killpg", Mock(side_effect=PermissionError))
    async with pool() as found:
        assert await result(found, "echo", value=1) == 1
        with pytest.raises(ProcessDied, match="exit code 3"):
            await found.run(attempt_of("dies", way="exit"))
        task = asyncio.create_task(found.run(attempt_of("hangs", way="program", pid_file=str(tmp_path / "pids"))))
        pids = await pids_in(tmp_path / "pids")
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert end_soon(*pids)


@pytest.mark.tier("long")
@pytest.mark.parametrize("then", ["timeout", "cancel"])
async def test_an_end_counts_even_if_the_worker_reads_it_late(then):
    async with pool() as found:
        pid = (await result(found, "where"))["pid"]
        running = asyncio.create_task(found.run(attempt_of("echo", timeout=0.05, value=7)))
        await asyncio.sleep(0)
        (child,) = found._busy
        due = time.monotonic() + 0.2
        until(lambda: time.monotonic() > due and b'"end"' in peek(child._connection))  # this blocks the loop
        if then == "cancel":
            running.cancel()
        end = await running
        assert (end.kind, end.result, alive(pid)) == ("succeeded", "7", then == "timeout")


def peek(connection):
    return connection.recv(1000, socket.MSG_PEEK) if select.select([connection], [], [], 0)[0] else b""


@pytest.mark.tier("long")
async def test_the_timeout_starts_when_the_process_is_ready(tmp_path, monkeypatch):
    (tmp_path / "slow_app.py").write_text("import time; time.sleep(9)\nfrom isolated_app import app")
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])
    async with pool(app="slow_app:app") as found:
        await found.run(attempt_of("echo", timeout=8, value=1))


@pytest.mark.parametrize("way", ["C", "program"])
async def test_a_cancel_kills_the_process_and_waits_until_it_is_gone(tmp_path, way):
    async with pool() as found:
        task = asyncio.create_task(found.run(attempt_of("hangs", way=way, pid_file=str(tmp_path / "pids"))))
        pids = await pids_in(tmp_path / "pids")
        assert all(alive(pid) for pid in pids)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert end_soon(*pids)


async def test_a_cancel_during_the_start_of_a_process_does_not_break_the_pool():
    async with pool() as found:
        task = asyncio.create_task(found.run(attempt_of("echo", value=1)))
        await asyncio.sleep(0.05)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert await result(found, "echo", value=1) == 1


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("way", "text", "exitcode"),
    [
        ("signal", "died with signal 9 (SIGKILL)", -9),
        ("segfault", "died with signal 11 (SIGSEGV)", -11),
        ("exit", "ended with exit code 3", 3),
        ("fork", "died with signal 9 (SIGKILL)", -9),
        ("closed", "closed its connection to the worker, which killed it", None),
    ],
)
async def test_the_error_for_a_dead_process_says_how_it_died(way, text, exitcode):
    async with pool() as found:
        with pytest.raises(ProcessDied) as caught:
            await found.run(attempt_of("dies", way=way))
        assert (str(caught.value), caught.value.exitcode) == (f"the process of the handler {text}", exitcode)
        assert await result(found, "echo", value=1) == 1


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("module", "text"),
    [
        (
            "raise ValueError('broken')",
            "UsageError: app 'broken_app:app': importing module broken_app failed with ValueError: broken",
        ),
        ("import os; os._exit(4)", "while it loaded broken_app:app it ended with exit code 4"),
        ("import time; time.sleep(3600)", "it did not load broken_app:app within 2s"),
    ],
)
async def test_an_app_that_cannot_be_loaded_fails_the_attempt_and_delays_the_next_start(
    tmp_path, monkeypatch, module, text
):
    (tmp_path / "broken_app.py").write_text(module)
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])
    async with pool(app="broken_app:app") as found:
        found._backoff = backoff = Mock(pause=Mock(return_value=0.01))
        if "within 2s" in text:
            monkeypatch.setattr(isolated, "START_SECONDS", 2.0)
        with pytest.raises(CannotStart) as caught:
            await found.run(attempt_of("echo", value=1))
        monkeypatch.setattr(isolated, "START_SECONDS", 60.0)
        assert text in str(caught.value)
        backoff.pause.assert_called_once()
        (tmp_path / "broken_app.py").write_text("from isolated_app import app")
        assert await result(found, "echo", value=1) == 1


def effects(cluster):
    return cluster.sql("select count(*)::int from isolated_effect")[0][0]


@pytest.mark.parametrize("name", ["effect", "effect_later"])
async def test_a_transaction_in_the_process_completes_the_run_and_the_worker_knows_it(cluster, store_url, name):
    cluster.sql(isolated_app.TABLE)
    *_, begun = cluster.started()
    attempt = attempt_of(name, begun=begun, key="k")
    async with pool(store_url) as found:
        assert (await found.run(attempt)).kind == "succeeded"
    assert attempt.completed
    assert effects(cluster) == 1
    assert cluster.sql("select outcome from rota.history") == [("succeeded",)]


@pytest.mark.tier("core")
@pytest.mark.parametrize(("when", "count"), [("before the commit", 0), ("after the block", 0), ("after the commit", 1)])
async def test_the_worker_knows_whether_a_dead_process_had_committed(cluster, store_url, when, count):
    cluster.sql(isolated_app.TABLE)
    *_, begun = cluster.started()
    attempt = attempt_of("effect", begun=begun, key="k", dies=when)
    async with pool(store_url) as found:
        with pytest.raises(ProcessDied):
            await found.run(attempt)
    assert attempt.completed == (count == 1)
    assert effects(cluster) == count


@pytest.mark.tier("long")
async def test_a_run_that_commits_before_its_timeout_is_completed(cluster, store_url):
    cluster.sql(isolated_app.TABLE)
    *_, begun = cluster.started()
    attempt = attempt_of("effect", begun=begun, timeout=8, key="k", dies="hangs after the commit")
    async with pool(store_url) as found:
        with pytest.raises(TimeoutError) as caught:
            await found.run(attempt)
    assert judge(attempt, None, caught.value, 0.5).kind == "succeeded"


async def test_progress_and_checkpoints_outlive_the_process(cluster, store_url):
    *_, begun = cluster.started()
    attempt = attempt_of("steps", begun=begun)
    async with pool(store_url) as found:
        with pytest.raises(ProcessDied):
            await found.run(attempt)
        assert json.loads(attempt.progress) == {"fraction": 0.5, "note": "half"}
        ((kept,),) = cluster.sql("select checkpoint::text from rota.run")
        again = attempt_of("steps", begun=begun._replace(checkpoint=kept))
        assert json.loads((await found.run(again)).result) == {"page": 1}


async def test_a_superseded_attempt_is_reported_to_the_worker(cluster, store_url):
    cluster.sql(isolated_app.TABLE)
    *_, begun = cluster.started()
    attempt = attempt_of("effect", begun=begun._replace(fence=begun.fence + 1), key="k")
    async with pool(store_url) as found:
        assert (await found.run(attempt)).kind == "release"
    assert attempt.superseded
    assert effects(cluster) == 0


class IsolatedFleet(Fleet):
    """A fleet that runs the app of isolated handlers."""

    def __init__(self, store, broker, folder):
        super().__init__(store, broker, folder)
        self.env |= {"ROTA_APP": "isolated_app:app", "PYTHONPATH": f"{HERE}:{DEMO}"}
        self.db.execute(isolated_app.TABLE)

    def submit(self, name, /, **args):
        with Client.open(self.store) as client:
            return client.submit(isolated_app.app.handlers[name].call(**args)).id

    def ended(self, job):
        return self.db.execute(
            "select outcome, attempt, result, reason from rota.history where job_id = %s", [job]
        ).fetchone()

    def pids(self, path):
        self.until("the handler to hang", lambda: path.exists() and path.read_text())
        return [int(pid) for pid in path.read_text().split()]


@pytest.fixture
def nodes(store_url, broker_url, tmp_path):
    """One scheduler and one worker of isolated handlers."""
    with closing(IsolatedFleet(store_url, broker_url, tmp_path)) as found:
        found.start("scheduler")
        found.worker = found.start("worker", "--drain-timeout", "8s")
        found.until_working()
        yield found


@pytest.mark.tier("long")
def test_a_worker_runs_isolated_handlers_next_to_others(nodes, tmp_path):
    jobs = [nodes.submit("echo", value=1), nodes.submit("echo_later", value=1), nodes.submit("not_isolated")]
    printing = nodes.submit("where", text="printed in the process")
    effect = nodes.submit("effect", key="k", dies="after the commit")
    again = nodes.submit("effect", key="a", dies="after the block")
    late = nodes.submit("late", way="C", pid_file=str(tmp_path / "pids"))
    for job in (*jobs, printing, effect, again):
        nodes.until("the end", lambda job=job: nodes.ended(job))
        assert nodes.ended(job)[0] == "succeeded"
    death = "select reason from rota.dead where job_id = %s and attempt = 1"
    large = nodes.submit("large", size=2**20)
    assert "it has 1048578 bytes" in nodes.until("the death of a large job", lambda: nodes.value(death, large))
    assert "printed in the process\n" in nodes.log_of(nodes.worker)
    assert (nodes.ended(effect)[1], nodes.ended(again)[1]) == (1, 2)
    assert nodes.value("select count(*) from isolated_effect") == 2
    nodes.until("the hanging run to die", lambda: nodes.value("select count(*) from rota.dead where job_id = %s", late))
    reason = "its only attempt failed with TimeoutError: attempt 1 did not end within its timeout of 5s: its process was killed"
    assert nodes.value(death, late) == reason
    assert end_soon(*nodes.pids(tmp_path / "pids"))


@pytest.mark.tier("long")
def test_hanging_processes_end_when_their_worker_is_killed(nodes, tmp_path):
    for way in ("C", "program", "sleep"):
        nodes.submit("hangs", way=way, pid_file=str(tmp_path / way))
    nodes.submit("rota_command", command=f"echo $$ > {tmp_path}/command; exec sleep 300")
    pids = [pid for way in ("C", "program", "sleep", "command") for pid in nodes.pids(tmp_path / way)]
    assert len(pids) == 5
    nodes.worker.kill()
    nodes.until("all to be gone", lambda: gone(*pids))


def test_a_cancel_kills_the_process_of_a_running_handler(nodes, tmp_path):
    job = nodes.submit("hangs", way="C", pid_file=str(tmp_path / "pids"))
    pids = nodes.pids(tmp_path / "pids")
    nodes.rota("cancel", job, "--running")
    nodes.until("the run to end", lambda: nodes.ended(job))
    assert nodes.ended(job)[0] == "cancelled"
    assert end_soon(*pids)


def test_a_drain_waits_for_runs_that_end_in_time_and_returns_the_others(nodes, tmp_path):
    ends = nodes.submit("waits", gate=str(tmp_path / "gate"))
    hangs = nodes.submit("hangs", way="program", pid_file=str(tmp_path / "pids"))
    pids = nodes.pids(tmp_path / "pids")
    nodes.until("both to run", lambda: nodes.running_on(nodes.worker) == 2)
    os.kill(pids[0], signal.SIGTERM)  # a service manager signals all processes
    nodes.worker.terminate()
    (tmp_path / "gate").touch()
    nodes.until("the end of one", lambda: nodes.ended(ends))
    assert nodes.worker.wait(BOUND) == 0
    assert nodes.ended(ends)[:3] == ("succeeded", 1, "through")
    assert end_soon(*pids)
    found = nodes.db.execute("select state, attempt, losses from rota.run where job_id = %s", [hangs]).fetchone()
    assert found == ("waiting", 0, 0)


def test_the_end_of_a_membership_kills_its_running_processes(nodes, tmp_path):
    nodes.submit("hangs", way="C", pid_file=str(tmp_path / "pids"))
    pids = nodes.pids(tmp_path / "pids")
    nodes.freeze(nodes.worker)
    nodes.worker.send_signal(signal.SIGCONT)
    nodes.until("the processes to be gone", lambda: gone(*pids))
    assert nodes.worker.poll() is None


async def test_a_process_that_is_starting_survives_the_signal_for_the_workers_group(monkeypatch):
    start = isolated._Child.start

    def signalled(child):
        os.kill(child._pid, signal.SIGTERM)
        return start(child)

    monkeypatch.setattr(isolated._Child, "start", signalled)
    async with pool() as found:
        assert await result(found, "echo", value=1) == 1
