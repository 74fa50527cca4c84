"""No program of `rota_command` outlives its worker or its cancel, or it would overlap with the retry."""

from __future__ import annotations

import os
import select
import subprocess
import sys

import pytest

pytestmark = [
    pytest.mark.tier("rest"),
    pytest.mark.skipif(sys.platform != "linux", reason="other systems have no /proc"),
]

WORKER = """
import datetime, multiprocessing, os, subprocess, sys, threading, time, types
from rota.commands import rota_command

way, command = sys.argv[1:]
if way == "starting":
    class Stuck(subprocess.Popen):
        def __init__(self, words, **options):
            super().__init__(words, **options)
            if command in words:
                time.sleep(60)
    subprocess.Popen = Stuck
if way == "isolated":
    os.setsid()
    multiprocessing.parent_process = object
ctx = types.SimpleNamespace(job_id="j", scheduled_for=datetime.date.min, attempt=1, idempotency_key="k", cancelled=False)
threading.Thread(target=rota_command, args=(ctx, command, "", {"HOME": os.getcwd()}), daemon=True).start()
input()
if way == "cancelled":
    ctx.cancelled = True
elif way != "forked" or os.fork():
    os.kill(os.getpid(), 9)
sys.stdin.read()
"""


def read(pipe):
    assert select.select([pipe], [], [], 10)[0], "the program has neither written nor ended"
    return pipe.read(100)


@pytest.mark.parametrize("prefix", ["", "timeout 30"], ids=["plain", "own group"])
@pytest.mark.parametrize("way", ["running", "starting", "forked", "isolated", "cancelled"])
def test_a_program_ends_with_its_worker_or_its_cancel(tmp_path, way, prefix):
    os.mkfifo(tmp_path / "pipe")
    program = """trap 'trap "" TERM; sleep 0.3; echo tidy; exit' TERM; (echo ready; exec sleep 30) & wait"""
    (tmp_path / "program").write_text(program, encoding="utf-8")
    words = [sys.executable, "-c", WORKER, way, f"{prefix} sh program > pipe & wait"]
    with (
        os.fdopen(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb", 0) as pipe,
        subprocess.Popen(words, bufsize=0, stdin=subprocess.PIPE, cwd=tmp_path) as worker,
    ):
        assert read(pipe) == b"ready\n"
        worker.stdin.write(b"\n")
        if way == "cancelled":
            assert read(pipe) == b"tidy\n"
        assert read(pipe) == b""


@pytest.mark.parametrize("way", ["running", "cancelled"])
def test_a_program_that_starts_during_the_search_for_programs_ends_too(tmp_path, way):
    os.mkfifo(tmp_path / "pipe")
    starts = "trap '' TERM; echo ready; for n in $(seq 2000); do timeout 30 sleep 30 & sleep 0.005; done"
    (tmp_path / "program").write_text(starts, encoding="utf-8")
    hasty = f"import rota.commands; rota.commands.GRACE = 0\n{WORKER}"
    words = [sys.executable, "-c", hasty, way, "trap '' TERM; sh program > pipe & wait"]
    with (
        os.fdopen(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb", 0) as pipe,
        subprocess.Popen(words, bufsize=0, stdin=subprocess.PIPE, cwd=tmp_path) as worker,
    ):
        assert read(pipe) == b"ready\n"
        worker.stdin.write(b"\n")
        assert read(pipe) == b""
