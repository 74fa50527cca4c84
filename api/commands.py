"""A handler that runs shell commands, as cron does. `rota import crontab` submits jobs for it.

Anyone who can submit jobs for this handler can run any command on its workers. So no app has it until you add it:

    from rota.commands import rota_command

    app.handler(queue="cron")(rota_command)

The command runs with `sh -c` as the worker's user, in that user's home directory. It gets a small environment as under cron,
`ROTA_` variables that describe the run, and none of the worker's variables. The run's result keeps the end of the output, with
stdout and stderr combined.

On Linux, a running worker hides its environment from commands, because ROTA_STORE and ROTA_BROKER contain passwords.
This does not protect against hostile commands. They can read and change the user's files, they can read the environment
of a process that is just starting, and as root they can read everything. Run untrusted commands on a separate worker,
with separate users on the host, in Postgres and in RabbitMQ.
"""

import multiprocessing as mp
import os
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO
lazy import pwd

from rota.sched.handlers.exceptions import NoRetry
from rota.sched.node.lifecycle import LAST_ACTS
lazy from rota.sched.handlers.context import Context

KEPT = 8_000
"""The number of characters that are kept from the end of the output."""
GRACE = 5.0
"""Seconds between SIGTERM and SIGKILL when a command has to stop."""
_POLL = 0.2
"""Seconds between two checks of whether the command has to stop."""
_GUARDS: set[IO[bytes]] = set()
"""The inputs of the guards of the running commands."""
_SEND = r"""
exec 2>/dev/null
send() {
  groups=$(cat /proc/[0-9]*/stat | sed -n "s/.*) . [0-9]* \([0-9]*\) $2 .*/\1/p" | sort -u)
  missed=1
  for group in ${groups:-$2}; do kill -s $1 -- -$group && missed=0; done
  return $missed
}
end() {
  kill -s KILL -- -$1
  known=none
  until send KILL $1; [ "$groups" = "$known" ]; do known=$groups; done
}
"""
"""Defines two functions of the shell.

`send SIGNAL SESSION` signals all process groups of a session. Without /proc, it finds only the leader's.
`end SESSION` kills them. A program may start a group during a search, so it searches until the result stays the same.
"""


def rota_command(
    ctx: Context, command: str, stdin: str = "", env: dict[str, str] | None = None, user: str | None = None
) -> dict[str, int | str]:
    """Runs one shell command and returns `{"exit": 0, "output": "..."}`.

    A cancel with `running`, the end of a worker's drain, or the handler's timeout stops the command: its programs get
    SIGTERM, and SIGKILL five seconds later or when the worker exits. With `isolate="process"`, the worker kills them at once.
    A program survives if it starts its own session. On systems other than Linux, its own process group can be enough.

    Args:
        ctx: the context of the run.
        command: the command line for `sh -c`.
        stdin: the command's input.
        env: additional environment variables. `SHELL` replaces `sh`, and `HOME` sets the directory. Like the command
            line, a variable shows in `ps` if a shell does not accept its name, as for `a.b`.
        user: the user that the command belongs to. A worker cannot switch users, so it has to run as this user already.

    Raises:
        RuntimeError: the exit status is not 0, or Rota has stopped the command. The message contains the end of the output.
        NoRetry: the worker runs as another user.
    """
    me = pwd.getpwuid(os.getuid())
    if user is not None and user != me.pw_name:
        raise NoRetry(
            f"the command belongs to user {user}, but this worker runs as {me.pw_name}: start a worker for its queue as {user}"
        )
    variables = {
        "HOME": me.pw_dir,
        "LOGNAME": me.pw_name,
        "USER": me.pw_name,
        "PATH": "/usr/bin:/bin",
        "SHELL": "/bin/sh",
    }
    variables |= {"ROTA_JOB_ID": ctx.job_id, "ROTA_SCHEDULED_FOR": ctx.scheduled_for.isoformat()}
    variables |= {"ROTA_ATTEMPT": str(ctx.attempt), "ROTA_IDEMPOTENCY_KEY": ctx.idempotency_key, **(env or {})}
    # With `isolate="process"`, this process leads a session that the worker kills, so the command needs none of its own.
    isolated = mp.parent_process() is not None and os.getpgrp() == os.getpid()
    # The new process itself reports its session to the guard, so the command never runs unguarded.
    start = f'echo {os.getpid() if isolated else "$$"}; exec >&2; exec /usr/bin/env -- "$@"'
    dropped_by_sh = [
        f"{name}={text}" for name, text in variables.items() if not (name.isascii() and name.isidentifier())
    ]
    with tempfile.TemporaryFile() as source, _guard() as guard:
        source.write(stdin.encode())
        source.seek(0)
        process = subprocess.Popen(  # noqa: S603 - running the user's command is the purpose
            ["/bin/sh", "-c", start, "sh", *dropped_by_sh, variables["SHELL"], "-c", command],
            stdin=source,
            stdout=guard,
            stderr=subprocess.PIPE,
            cwd=variables["HOME"],
            env=variables,
            start_new_session=not isolated,
        )
        assert process.stderr is not None
        kept = bytearray()
        reader = threading.Thread(target=_keep_end, args=(process.stderr, kept), daemon=True)
        reader.start()
        stopped = not isolated and _stop_if_cancelled(ctx, process)
        status = process.wait()
    reader.join(_POLL)  # a background process may keep the pipe open for a long time
    text = bytes(kept).decode(errors="replace")[-KEPT:].replace("\0", "\ufffd")
    if status != 0 or stopped:  # many programs exit with 0 after SIGTERM, although their work is not done
        names = {each.value: each.name for each in signal.Signals}  # most real-time signals have no name
        how = f"signal {names.get(-status, -status)}" if status < 0 else f"exit status {status}"
        why = ", which Rota has stopped for a timeout, a cancel or a worker's stop" * stopped
        raise RuntimeError(f"{how} of {command!r:.200}{why}: {text[-1_700:]}")  # a stored message has at most 2,000
    return {"exit": 0, "output": text}


@contextmanager
def _guard() -> Iterator[IO[bytes]]:
    """Yields the input of a shell that reads a session, and kills it if the worker ends in this block, in whatever way."""
    words = ["/bin/sh", "-c", f"trap '' TERM; {_SEND} if read id && [ $id ] && ! read line; then end $id; fi"]
    with subprocess.Popen(words, bufsize=0, stdin=subprocess.PIPE, env={}, start_new_session=True) as guard:  # noqa: S603
        assert guard.stdin is not None
        _GUARDS.add(guard.stdin)
        try:
            yield guard.stdin
        finally:
            _GUARDS.discard(guard.stdin)
        guard.communicate(b"\n")


def _leave_guards() -> None:
    """Keeps another handler's fork from holding the input of a guard open."""
    while _GUARDS:
        _GUARDS.pop().close()


def _stop_if_cancelled(ctx: Context, process: subprocess.Popen[bytes]) -> bool:
    """Waits for the command to end, and stops it if the attempt is cancelled before. Returns whether it has done so."""
    while process.poll() is None and not ctx.cancelled:
        with suppress(subprocess.TimeoutExpired):
            process.wait(_POLL)
    if process.returncode is not None:
        return False
    _call(f"send TERM {process.pid}")
    deadline = time.monotonic() + GRACE
    while time.monotonic() < deadline and (process.poll() is None or _call(f"send 0 {process.pid}")):
        time.sleep(_POLL / 2)
    _call(f"end {process.pid}")
    return True


def _call(function: str) -> bool:
    """Calls a function of _SEND. Returns whether it has succeeded: `send` does if it has reached any program."""
    words = ["/bin/sh", "-c", f"{_SEND} {function}"]
    return subprocess.call(words, env={}, start_new_session=True) == 0  # noqa: S603


def _give_time(_code: int) -> None:
    """Lets `_stop_if_cancelled` send SIGTERM, and the commands react, before a worker exits at the end of its drain."""
    if _GUARDS:
        time.sleep(1)


LAST_ACTS.append(_give_time)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_guards)


def _keep_end(stream: IO[bytes], kept: bytearray) -> None:
    """Reads a stream to its end, so that the writer never blocks, and keeps the last part of it."""
    with stream:
        while chunk := os.read(stream.fileno(), 65_536):
            kept += chunk
            del kept[: -4 * KEPT]
