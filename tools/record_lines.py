"""Records the lines of Rota that a process runs. Each interpreter in the environment of `make coverage` imports this module.

coverage.py saves its data when a process exits, so it would miss the schedulers and workers that tests kill. This module stores
each line at once, the first time that it runs: byte N of a source file's record is 1 if line N has run in any process.
"""

import os
import sys
from os import O_CREAT, O_WRONLY, close, pwrite  # tests replace some functions of `os`
from os import open as open_file
lazy from types import CodeType

ROOT = os.path.dirname(os.path.dirname(__file__))  # noqa: PTH120 - tests check which modules a start imports
SOURCES = tuple(f"{ROOT}/{name}/" for name in ("api", "contrib", "sched", "workers", "cli"))


def record_of(source: str, folder: str) -> str:
    """Return the path of a source file's record."""
    return f"{folder}/{source[len(ROOT) + 1 :].replace('/', '.')}"


def start(folder: str) -> None:
    """Record the lines of this process and of its forks in `folder`."""
    monitoring = sys.monitoring

    def ran(code: CodeType, line: int) -> object:
        if code.co_filename.startswith(SOURCES):
            try:
                file = open_file(record_of(code.co_filename, folder), O_WRONLY | O_CREAT)
                pwrite(file, b"\1", line)
                close(file)
            except OSError:  # the test has taken this process's rights or descriptors
                return None
        return monitoring.DISABLE

    monitoring.free_tool_id(monitoring.COVERAGE_ID)  # Python reads the .pth files of a virtual environment twice
    monitoring.use_tool_id(monitoring.COVERAGE_ID, "rota")
    monitoring.register_callback(monitoring.COVERAGE_ID, monitoring.events.LINE, ran)
    monitoring.set_events(monitoring.COVERAGE_ID, monitoring.events.LINE)
