"""Acts as a minimal init process when Rota is started as process 1 of a container.

The kernel drops each signal for which process 1 has no handler, and makes process 1 the parent of all orphans. A worker
cannot reap these orphans, because it would also consume the exit codes of programs that its handlers have started.

So process 1 starts the same command again as a child, and then replaces itself with this file, which forwards signals
and reaps orphans. The file imports nothing from Rota, so that the process stays small.
"""

import os
import signal
import sys
lazy import ctypes

_FROM_KERNEL = 0x80
"""The `si_code` of a signal that comes from the kernel and not from a process, as for Ctrl-C in a terminal."""


def step_aside() -> None:
    """In process 1, starts this program again as a child, and never returns. Call this before anything slow."""
    if os.getpid() != 1 or sys.platform != "linux":
        return
    # Blocked signals stay pending, even for process 1.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    child = os.posix_spawn(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ, setsigmask=before)
    os.execv(sys.executable, [sys.executable, "-P", "-S", __file__, str(child)])  # noqa: S606 - this file


def _supervise(child: int) -> int:
    """Passes signals on to the child, and reaps all processes. Returns the child's exit code, as a shell would."""
    ctypes.CDLL(None).prctl(4, 0)  # as `hide_environment` does
    while True:
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == child:
                code = os.waitstatus_to_exitcode(ended[1])
                return code if code >= 0 else 128 - code
        got = signal.sigwaitinfo(signal.valid_signals())
        # A terminal's signals, such as Ctrl-C, reach the child directly. Only its SIGHUP has to be forwarded.
        if got.si_signo != signal.SIGCHLD and (got.si_code != _FROM_KERNEL or got.si_signo == signal.SIGHUP):
            os.kill(child, got.si_signo)


if __name__ == "__main__":
    os._exit(_supervise(int(sys.argv[1])))
