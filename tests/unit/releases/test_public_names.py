"""Pins the public names of `rota`, because removing one breaks users' code."""

import subprocess
import sys

import rota

RELEASED = [
    "App",
    "Approval",
    "AsyncClient",
    "Backfilled",
    "BatchMember",
    "Breaker",
    "BrokerClient",
    "Calendar",
    "Call",
    "CallTimedOut",
    "Cancel",
    "Cancelled",
    "CancelledRun",
    "CauseRow",
    "ChildFailed",
    "Client",
    "Conflict",
    "Context",
    "DayRow",
    "DeadResult",
    "DeadRun",
    "Decided",
    "Each",
    "Edited",
    "EndedScheduleRow",
    "Erased",
    "Event",
    "HandlerFigures",
    "HandlerPeriod",
    "Held",
    "JobRef",
    "JobRow",
    "JobView",
    "LateRun",
    "Limit",
    "LimitRow",
    "LogHandler",
    "NoRetry",
    "NoSignal",
    "NotFound",
    "NotMigrated",
    "PauseResult",
    "Refused",
    "ResultLost",
    "Retry",
    "RetryAfter",
    "RotaError",
    "RunFailed",
    "RunFilter",
    "RunRow",
    "Schedule",
    "Signalled",
    "Snooze",
    "StatusView",
    "StreamItem",
    "Submission",
    "Superseded",
    "Suspend",
    "TimedOut",
    "Timeline",
    "TimelineRow",
    "Together",
    "Triggered",
    "Unreachable",
    "UsageError",
    "When",
    "__version__",
    "after",
    "at",
    "cron",
    "current_run",
    "every",
    "rrule",
    "step",
]


def test_every_released_name_can_be_imported():
    imported = {}
    exec("from rota import *", imported)
    assert set(RELEASED) <= imported.keys()


def test_the_result_of_a_pause_keeps_its_former_name():
    assert rota.Held is rota.PauseResult


def test_importing_the_package_shadows_no_module_of_the_standard_library():
    code = "import rota, sched; print(sched.scheduler.__name__)"
    done = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "scheduler"
