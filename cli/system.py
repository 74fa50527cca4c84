"""Refuses commands that this operating system cannot run."""

from __future__ import annotations

from rota.sched.base.errors import UsageError


def need_unix(command: str, instead: str = "") -> None:
    """Raises UsageError on Windows, which lacks the signals, process groups and terminals that `command` needs."""
    try:
        import fcntl  # noqa: F401, PLC0415 - every Unix has it
    except ImportError:
        raise UsageError(
            f"{command} does not run on Windows: run it in WSL (`wsl --install`) or in a Linux container{instead}"
        ) from None
