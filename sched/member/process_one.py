"""Keeps Rota from being process 1 of a container.

The kernel drops each signal for which process 1 has no handler, and makes it the parent of all orphans. A worker cannot wait for
those, because it would also take the exit codes of its handlers' programs. So process 1 starts its command again as a child, and runs
this file instead. The file imports nothing of Rota, so that the process stays small.
"""

from __future__ import annotations

import os
import signal
import sys

_FROM_KERNEL = 0x80
"""The `si_code` of a signal that no process has sent, such as that of Ctrl-C."""


def step_aside() -> None:
    """In process 1, starts this program again as a child, and never returns. Call this before anything slow."""
    if os.getpid() != 1 or sys.platform != "linux":
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # the kernel keeps blocked signals
    child = os.posix_spawn(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ, setsigmask=before)
    os.execv(sys.executable, [sys.executable, "-P", "-S", __file__, str(child)])  # noqa: S606 - this file


def _supervise(child: int) -> int:
    """Passes signals on to the child, and reaps all processes. Returns the child's exit code, as a shell would."""
    import ctypes  # noqa: PLC0415 - other commands should not wait for it

    ctypes.CDLL(None).prctl(4, 0)  # as `hide_environment` does
    while True:
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == child:
                code = os.waitstatus_to_exitcode(ended[1])
                return code if code >= 0 else 128 - code
        got = signal.sigwaitinfo(signal.valid_signals())
        # A terminal sends its signals to the child as well, except the one for its own end.
        if got.si_signo != signal.SIGCHLD and (got.si_code != _FROM_KERNEL or got.si_signo == signal.SIGHUP):
            os.kill(child, got.si_signo)


if __name__ == "__main__":
    os._exit(_supervise(int(sys.argv[1])))
