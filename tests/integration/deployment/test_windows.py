"""Rota without the modules and functions that Windows lacks. This is an imitation on the system that runs the tests."""

import os
import subprocess
import sys

import pytest

from tests.conftest import BOUND

LIKE_WINDOWS = """
import asyncio, multiprocessing.connection, os, random, signal, socket, subprocess, sys, time, uuid
sys.modules.update(dict.fromkeys(["fcntl", "termios", "tty", "pty", "pwd", "grp", "resource"]))
for module, names in {
    os: "fork register_at_fork killpg setsid getsid getpgrp getuid geteuid waitid sched_getaffinity",
    signal: "SIGKILL SIGHUP SIGQUIT SIGALRM SIGPIPE SIGWINCH pthread_sigmask",
    time: "clock_gettime CLOCK_MONOTONIC CLOCK_BOOTTIME tzset",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
os.process_cpu_count = os.cpu_count  # as Python 3.13 defines it without sched_getaffinity
"""
PROGRAM = """
import rota, rota.plugin
from rota.commands import rota_command
from rota.testing import Sandbox
for name in rota.__all__:
    getattr(rota, name)
app = rota.App("shop", store=sys.argv[1])
app.handler(rota_command)

@app.handler
def double(n: int) -> int:
    return 2 * n

with rota.Client.open(sys.argv[1]) as client:
    client.store.migrate()
    for job in (client.submit(double.call(1)), double.call(2).submit(), asyncio.run(double.call(3).asubmit())):
        assert client.get(job.id).job["handler"] == "double"
with Sandbox(app) as sandbox:
    job = double.call(4).submit()
    sandbox.advance("1s")
    print(sandbox.client.wait(job, 0))
"""


def like_windows(code, *arguments, folder):
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROTA_")}
    command = [sys.executable, "-c", LIKE_WINDOWS + code, *arguments]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=BOUND, check=False)


@pytest.mark.tier("long")
@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_handlers_import_and_clients_and_the_sandbox_work(store, request, tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db" if store == "sqlite" else request.getfixturevalue("store_url")
    done = like_windows(PROGRAM, url, folder=tmp_path)
    assert done.stdout == "8\n", done.stderr


@pytest.mark.tier("long")
@pytest.mark.parametrize("command", ["dev", "run", "worker", "scheduler", "top", "web"])
def test_commands_that_need_unix_say_what_to_use_instead(command, tmp_path):
    done = like_windows("from rota.cli.main import main; main()", command, folder=tmp_path)
    assert done.returncode == 2
    assert f"`rota {command}` does not run on Windows: run it in WSL" in done.stderr
    assert not list(tmp_path.iterdir())
