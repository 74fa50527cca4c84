"""Decides when to recycle a process, that is, replace it because it has reached `--max-runs` or `--max-memory`."""

import resource
import sys
from pathlib import Path

lazy from rota.sched.node.settings import Settings

_STATM = Path("/proc/self/statm")


def resident_memory() -> int:
    """Returns the memory that this process uses, in bytes. Without /proc, as on macOS, returns the most that it has used."""
    try:
        return int(_STATM.read_bytes().split()[1]) * resource.getpagesize()
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def recycle_reason(settings: Settings, runs: int, memory: int) -> str | None:
    """Returns why a process that has begun `runs` runs and uses `memory` bytes should be recycled, or None.

    A process that has begun no run is never recycled, because its successor would use the same memory.
    """
    if runs and 0 < settings.max_memory < memory:
        return f"uses {memory / 1e6:.0f} MB, and ROTA_MAX_MEMORY is {settings.max_memory / 1e6:.0f} MB"
    if 0 < settings.max_runs <= runs:
        return f"has begun {runs} runs, and ROTA_MAX_RUNS is {settings.max_runs}"
    return None
