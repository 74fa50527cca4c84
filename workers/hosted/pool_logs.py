"""Preserves the logs and stacks of attempts that run in a host's forked processes, in case such a process is killed.

Each attempt writes its log to its own part of a `CrashLog`, which the host shares with its forks.
"""

import faulthandler
import os
import time
from collections import deque
from functools import cache

from rota.workers.attempts.log_buffer import ReadLog
from rota.workers.attempts.tracebacks import STACK
from rota.workers.execution import log_capture
from rota.workers.execution.crash_log import ANSWER_SECONDS, CrashLog
lazy from rota.workers.attempts.attempt import Attempt

SLOTS = 1024
"""The number of slots.

Further concurrent attempts lose their logs if they are killed. A slot takes memory only once it is used.
"""

_files: list[CrashLog] = []
_free = deque(range(SLOTS))


def prepare(size: int) -> None:
    """Call this in the host, before it forks."""
    log_capture.keep(size)
    _files[:] = _files or [CrashLog(size, SLOTS)]


def take_slot() -> int | None:
    if not _free:
        return None
    _files[0].clear(slot := _free.pop())
    return slot


def give_back(slot: int | None, *, killed: bool) -> None:
    """Frees a slot. A process that is being killed may still write to its slot, so that slot is reused last."""
    if slot is not None:
        _free.appendleft(slot) if killed else _free.append(slot)


def begin(attempt: Attempt, slot: int | None, size: int) -> None:
    """Directs an attempt's log to its slot.

    Call this in the pool process, before the handler. A process that was spawned instead of forked lacks the shared
    file, and keeps the log only in its own memory.
    """
    _set_up(os.getpid(), size)
    if _files and slot is not None:
        attempt.execution.log = _files[0].buffer(slot)


@cache
def _set_up(_pid: int, size: int) -> None:
    log_capture.keep(size)
    if _files:
        _files[0].write_stacks(crashes=not faulthandler.is_enabled())


def recover(attempt: Attempt, slot: int | None, error: BaseException, living: int | None) -> None:
    """Attaches the log from a slot to an attempt whose process has died, and the process's stack to the error.

    living: the id of the process, if it is still alive and about to be killed.
    """
    if slot is None:
        return
    file, deadline = _files[0], time.monotonic() + ANSWER_SECONDS
    if living is not None and living != os.getpid():
        file.ask(living)
        while not file.stack() and time.monotonic() < deadline:
            time.sleep(0.002)
    if living is not None or (file.crashed() and "SIGKILL" not in str(error)):
        vars(error)[STACK] = file.stack()
        file.forget_stack()
    attempt.execution.log = attempt.execution.log or ReadLog(file.size, file.lines(slot))
