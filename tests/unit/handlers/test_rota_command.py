"""The handler that runs shell commands as cron does: without the worker's environment, and with bounded output."""

from __future__ import annotations

import json
import os
import pwd
import select
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from rota import App, NoRetry
from rota.commands import KEPT, rota_command
from rota.workers.attempts.judge_attempt import describe

ME = pwd.getpwuid(os.getuid()).pw_name


def context(**fields):
    defaults = {"job_id": "j", "scheduled_for": datetime(2027, 1, 1, tzinfo=UTC), "attempt": 1, "idempotency_key": "k"}
    return SimpleNamespace(**{**defaults, "cancelled": False, **fields})


def test_rota_command_belongs_to_no_app_but_can_be_added_to_one():
    app = App("jobs")
    assert "rota_command" not in app.handlers
    handler = app.handler(queue="cron")(rota_command)
    assert handler.call(command="date").args == {"command": "date"}


def test_a_command_reads_its_input_and_its_output_is_the_result():
    done = rota_command(context(), "cat; echo err >&2", stdin="Dear root\n", user=ME)
    assert done == {"exit": 0, "output": "Dear root\nerr\n"}


def test_a_command_does_not_inherit_the_workers_environment(monkeypatch):
    monkeypatch.setenv("ROTA_STORE", "postgresql://secret")
    output = rota_command(context(), "env", env={"PATH": "/usr/bin:/bin:/opt", "X": "1"})["output"]
    assert "secret" not in output
    lines = output.splitlines()
    assert {"X=1", "PATH=/usr/bin:/bin:/opt", f"USER={ME}", "ROTA_IDEMPOTENCY_KEY=k"} <= set(lines)


def test_only_the_end_of_a_long_output_is_kept():
    output = rota_command(context(), "yes 0123456789 | head -c 1000000; echo end")["output"]
    assert (len(output), output[-4:]) == (KEPT, "end\n")


def test_a_nonzero_exit_status_is_an_error_with_the_end_of_the_output():
    with pytest.raises(RuntimeError, match=r"exit status 3 of 'echo why; exit 3': why"):
        rota_command(context(), "echo why; exit 3")


@pytest.mark.parametrize(("number", "name"), [(9, "SIGKILL"), (40, "40")])
def test_the_error_of_a_killed_command_names_the_signal(number, name):
    with pytest.raises(RuntimeError, match=f"signal {name} of .*: why"):
        rota_command(context(), f"echo why; kill -{number} $$")


def test_the_stored_message_of_a_long_output_has_its_last_line():
    with pytest.raises(RuntimeError) as raised:
        rota_command(context(), f"seq 5000; echo the cause; exit 1 # {'x' * 300}")
    assert json.loads(describe(1, raised.value))["message"].rstrip().endswith("the cause")


def test_a_command_for_another_user_is_not_run():
    with pytest.raises(NoRetry, match="runs as"):
        rota_command(context(), "touch /nowhere", user="nobody-there")


def test_a_cancelled_command_is_stopped_together_with_its_child_processes():
    with pytest.raises(RuntimeError, match=r"SIGTERM of 'sleep 100 \| sleep 100'"):
        rota_command(context(cancelled=True), "sleep 100 | sleep 100")


@pytest.mark.parametrize(
    ("trap", "grace", "said"),
    [("", 0.1, b""), ("sleep 0.5; echo tidy; exit", 5.0, b"tidy\n")],
    ids=["ignores SIGTERM", "cleans up"],
)
def test_a_child_that_outlives_its_cancelled_shell_has_the_grace_time_to_end(tmp_path, monkeypatch, trap, grace, said):
    class CancelledWhenReady(SimpleNamespace):
        cancelled = property(lambda _: (tmp_path / "ready").exists())

    monkeypatch.setattr("rota.commands.GRACE", grace)
    os.mkfifo(tmp_path / "pipe")
    command = f"(trap '{trap}' TERM; sh -c ': > ready; exec sleep 60'; true) > pipe & wait"
    with os.fdopen(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb", 0) as pipe:
        with pytest.raises(RuntimeError, match="SIGTERM"):
            rota_command(CancelledWhenReady(**vars(context())), command, env={"HOME": str(tmp_path)})
        assert (pipe.read(100) or b"") == said
        assert select.select([pipe], [], [], 20)[0], "the child still has the pipe open"


def test_a_command_that_rota_has_stopped_fails_even_if_it_exits_with_0(tmp_path):
    class CancelledWhenReady(SimpleNamespace):
        cancelled = property(lambda _: (tmp_path / "ready").exists())

    command = "trap 'exit 0' TERM; sh -c ': > ready; exec sleep 60' & wait"
    with pytest.raises(RuntimeError, match=r"exit status 0 .* Rota has stopped"):
        rota_command(CancelledWhenReady(**vars(context())), command, env={"HOME": str(tmp_path)})


def test_a_variable_reaches_bash_although_sh_would_drop_its_name():
    assert rota_command(context(), "printenv a.b", env={"SHELL": "/bin/bash", "a.b": "1"})["output"] == "1\n"


def test_a_command_does_not_wait_for_its_background_processes():
    done = rota_command(context(), "echo now; sleep 2 & ")
    assert done["output"] == "now\n"
