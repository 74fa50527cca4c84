"""Change the clock of a single process with libfaketime, which reads an offset from a file at every call.

The monotonic clock stays correct, as on a host whose clock is changed.
"""

from __future__ import annotations

import os
from pathlib import Path

from servers.install import faketime_library

FILE = "FAKETIME_TIMESTAMP_FILE"
PATHS = (
    Path(__file__).parent / "clocked",
    Path(__file__).parents[2] / "compose" / "demo",
    Path(__file__).resolve().parent,
)
"""Folders for PYTHONPATH: a `time.sleep` that works with libfaketime, the demo app, and its versions."""


def library() -> Path:
    """Return the path of libfaketime's build for threads, and install the library if necessary. Raises `Missing`."""
    return faketime_library().with_name("libfaketimeMT.so.1")


def environment(library: Path, file: Path) -> dict[str, str]:
    """Return the environment for a process whose clock follows `file`. The clock is correct at first."""
    step(file, "+0")
    return {
        "LD_PRELOAD": str(library),
        "PYTHONPATH": os.pathsep.join(map(str, PATHS)),
        FILE: str(file),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "DONT_FAKE_MONOTONIC": "1",
        # This workaround of libfaketime ends each wait for the GIL at once. Threads then run a hundred times slower.
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }


def step(file: Path, seconds: str) -> None:
    """Set the clock to an offset from the correct time, in seconds with a sign: `+60`."""
    new = file.with_suffix(".new")
    new.write_text(seconds + "\n", encoding="ascii")
    new.replace(file)  # atomic: libfaketime reads either the old or the new file
