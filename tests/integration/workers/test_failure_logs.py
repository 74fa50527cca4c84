"""The log and the stack of a failed attempt, for each kind of handler and each way to fail. The buffer's own tests are in tests/unit."""

import re
from contextlib import closing
from pathlib import Path

import pytest
from rota import Call, Client

from tests.conftest import BOUND
from tests.integration.conftest import Fleet


class Failing(Fleet):
    def __init__(self, store, broker, folder, **env):
        super().__init__(store, broker, folder)
        self.env |= {"ROTA_APP": "failing_app:app", "PYTHONPATH": str(Path(__file__).parent), **env}
        self.client = Client.open(store)
        self.start("scheduler")
        self.worker = self.start("worker", "--concurrency", "200")

    def submit(self, handler, timeout=None, **args):
        return self.client.submit(Call(handler, args, "failing"), timeout=timeout)

    def error(self, job):
        return self.until("the death", lambda: self.client.get(job).dead)[0]["errors"][-1]

    def close(self):
        self.client.close()
        super().close()


@pytest.fixture(scope="module")
def failing(module_store_url, module_broker_url, tmp_path_factory):
    with closing(Failing(module_store_url, module_broker_url, tmp_path_factory.mktemp("failing"))) as found:
        yield found


def lines(error):
    return [(line["level"], line["message"]) for line in error.get("log", ())]


def functions(error):
    return re.findall(r'^  File ".*", line \d+, in (.*)$', error["traceback"], re.MULTILINE)


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("handler", "way", "kind", "stack"),
    [
        ("thread", "exception", "KeyError", ["fail"]),
        ("task", "exception", "KeyError", ["afail", "fail"]),
        ("process", "exception", "KeyError", ["fail"]),
        ("async_process", "exception", "KeyError", ["afail", "fail"]),
        *[(handler, "write", "ProgrammingError", []) for handler in ("thread", "task", "process")],
        ("thread", "timeout", "TimeoutError", ["fail", "wait", "wait"]),
        ("task", "timeout", "TimeoutError", ["afail", "sleep"]),
        ("process", "timeout", "TimeoutError", ["fail", "wait", "wait"]),
        ("process", "native", "TimeoutError", ["fail"]),
        ("async_process", "timeout", "TimeoutError", ["afail", "sleep"]),
        ("async_process", "native", "TimeoutError", ["afail", "fail"]),
        ("process", "kill", "ProcessDied", []),
        ("process", "crash", "ProcessDied", ["fail", "string_at"]),
        ("async_process", "crash", "ProcessDied", ["afail", "fail", "string_at"]),
    ],
)
def test_a_failed_attempt_keeps_its_log_and_its_own_stack(failing, handler, way, kind, stack):
    error = failing.error(failing.submit(handler, timeout=1 if kind == "TimeoutError" else None, way=way))
    assert (error["type"], functions(error)) == (kind, stack)
    assert lines(error)[0] == ("INFO", f"failing by {way}")
    assert [line["logger"] for line in error["log"] if not line["logger"].startswith("rota.")] == ["shop"]
    if way == "crash":
        assert "ctypes.string_at(0)" in error["traceback"]
        assert "Fatal Python error: Segmentation fault" in failing.log_of(failing.worker)


@pytest.mark.parametrize("end", ["raise", "kill"])
def test_an_isolated_handler_keeps_what_it_prints_and_the_worker_prints_it_too(failing, end):
    before = failing.submit("prints", text="earlier", end="return")
    failing.client.wait(before, BOUND)
    error = failing.error(job := failing.submit("prints", text=end, end=end))
    own = [("stdout", end), ("WARNING", "logged"), ("stderr", "password=***")]
    assert lines(error)[:3] == own
    assert sorted(lines(error)[3:]) == sorted([("stdout", f"{end} from a program"), ("stdout", "no newline")])
    assert failing.client.get(before).history[0]["errors"] is None
    assert f"{end}\npassword=HUNTER2\n" in failing.log_of(failing.worker)
    assert f"{end} from a program\n" in failing.log_of(failing.worker)
    assert re.search(r"\| \d\d:\d\d:\d\d.\d{3} WARNING shop: logged\n", failing.rota("show", job.id))


def test_an_isolated_run_gets_no_line_of_what_an_earlier_run_has_left_behind(failing, tmp_path):
    pid = failing.client.wait(failing.submit("leaves_work_behind", folder=str(tmp_path)), BOUND)
    error = failing.error(failing.submit("comes_next", folder=str(tmp_path)))
    assert error["message"] == str(pid)
    assert lines(error) == [("stdout", "from its own thread"), ("stdout", "from its own program")]
    assert failing.log_of(failing.worker).count("for the first tenant\n") == 3


@pytest.mark.tier("long")
def test_each_of_200_runs_at_once_keeps_its_own_lines(failing):
    calls = [Call(f"crowd_{'task' if n % 2 else 'thread'}", {"n": n}, "failing") for n in range(200)]
    for n, job in enumerate(failing.client.submit_many(calls)):
        assert lines(failing.error(job)) == [("INFO", str(n))] * 5 + [("stdout", f"printed {n}")]


@pytest.mark.tier("core")
def test_show_prints_the_log_of_an_earlier_attempt(failing):
    failing.error(job := failing.submit("thread", way="exception"))
    failing.client.redrive(job, args={"way": "write"})
    failing.until("the second death", lambda: [run for run in failing.client.get(job).dead if run["redrives"]])
    assert re.findall(r"shop: failing by (\w+)", failing.rota("show", job.id)) == ["exception", "write"]


@pytest.mark.tier("core")
def test_on_dead_gets_the_log(failing):
    failing.submit("alerting", way="exception")
    (run,) = failing.until("the alert", lambda: list(failing.client.runs(handler="alert", state="succeeded")))
    assert run["result"] == ["failing by exception"]


@pytest.mark.tier("long")
def test_the_setting_switches_logs_off_but_not_stacks(store_url, broker_url, tmp_path):
    with closing(Failing(store_url, broker_url, tmp_path, ROTA_ATTEMPT_LOG="off")) as failing:
        jobs = [failing.submit("thread", way="exception"), failing.submit("process", timeout=1, way="timeout")]
        errors = [failing.error(job) for job in (*jobs, failing.submit("prints", text="a", end="raise"))]
    assert [("log" in error, functions(error)[0]) for error in errors] == [(False, "fail")] * 2 + [(False, "prints")]
