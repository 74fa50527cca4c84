"""Silence connections of a node, and measure how long Rota needs to resume its work.

No byte and no close reaches the client of a silent connection, but new connections work. Work has resumed when all this is true:

- The node has closed each silent connection that it uses. An idle connection may stay open.
- The node has stored a heartbeat.
- Every run has ended that was in flight, on any node, between the fault and the last close.
- Jobs that were submitted after the fault have their effects.

The first two have to be true after `RESUME` seconds, and every attempt that was running at the fault has to be over by then. How long
the other runs wait also depends on the backlog and on the machine's load. So they are overdue when `RESUME` seconds have passed in
which none of them has ended.

A node may use an idle connection much later. It then has `RESUME` seconds from that moment to close the connection.
If a silence is overdue, the run has failed. The proxy then resets the connections, so that the run can end and account for its jobs.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from plan import HANDLERS, IN_FAILOVERS, QUEUES, Batch, Job

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime

    from nodes import Node
    from plan import Silence
    from proxy import Connection, Proxy
    from world import World

RESUME = 60.0
"""Seconds within which work must resume."""
CONNECT = 5.0
"""Seconds to wait until the node has a connection."""
PROBES = 6
"""The number of jobs that are submitted after each silence."""
SHORT = sorted({*HANDLERS, *IN_FAILOVERS} - {"paged_effect"})
"""The handlers whose runs count as in flight. Others take long by design, or wait for a deploy or a backfill."""

IN_FLIGHT = (
    "select job_id::text, scheduled_for from rota.run where state in ('waiting', 'running') and handler = any(%s)"
)
LIVE = """
select count(*) from rota.run join unnest(%s::uuid[], %s::timestamptz[]) as r (job_id, scheduled_for) using (job_id, scheduled_for)
"""
ATTEMPTS = "select fence from rota.run where state = 'running' and handler = any(%s)"
BEATEN = "select exists(select from rota.member where pid = %s and state = 'live' and beat_at > %s)"
EFFECTS = "select count(distinct key) from demo_effect where key = any(%s)"


def ports_of(pid: int, remote: int) -> set[int]:
    """Return the local ports of a process's TCP connections to the port `remote`. A process that has ended has none."""
    files, lines = set(), []
    with suppress(FileNotFoundError, ProcessLookupError):
        for descriptor in list(Path(f"/proc/{pid}/fd").iterdir()):
            with suppress(FileNotFoundError):
                files.add(os.readlink(descriptor))  # noqa: PTH115 - the target is no path
        lines = Path(f"/proc/{pid}/net/tcp").read_text(encoding="ascii").splitlines()[1:]
    rows = [line.split() for line in lines]
    return {_port(row[1]) for row in rows if _port(row[2]) == remote and f"socket:[{row[9]}]" in files}


def _port(address: str) -> int:
    return int(address.rpartition(":")[2], 16)


@dataclass
class Silenced:
    """The result of one silence."""

    what: str
    proxy: Proxy
    connections: list[Connection]
    resumed: float = 0.0
    """Seconds from the fault until work had resumed, or until the run stopped waiting."""
    missing: str = ""
    """The condition that was not met in time."""

    @property
    def waiting(self) -> bool:
        """Whether the node uses a silent connection that it has not closed."""
        return any(connection.used_at is not None and connection.closed_at is None for connection in self.connections)

    @property
    def longest_wait(self) -> float:
        """The longest time in seconds from the first use of a silent connection to its close, or until now."""
        now = time.monotonic()
        return max(((each.closed_at or now) - each.used_at for each in self.connections if each.used_at), default=0.0)


class Silences:
    """Causes silences and records their results in `done`. `submit` is a function that submits a batch of jobs."""

    def __init__(self, world: World, submit: Callable[[Batch], None]) -> None:
        self._world = world
        self._submit = submit
        self.done: list[Silenced] = []

    def run(self, node: Node, way: Silence) -> Silenced:
        """Silence connections of a node, and wait until work has resumed or is overdue."""
        store = way.store or self._world.alone
        proxy = self._world.store_proxy if store else self._world.broker_proxy
        self._world.reaches(lambda: ports_of(node.pid, proxy.port), CONNECT)
        connections = proxy.silence(ports_of(node.pid, proxy.port), way.pick, close_server=way.close_server)
        began = time.monotonic()
        if not store:
            for connection in connections:
                connection.used_at = began  # AMQP has heartbeats, so no connection is idle
        what = (
            f"silenced {len(connections)} connections of {node.kind} {node.pid} to {'Postgres' if store else 'the broker'}, "
            f"with the server's side {'closed' if way.close_server else 'open'}"
        )
        silenced = Silenced(what, proxy, connections)
        if connections:
            self._await_work(node, silenced, began + RESUME)
            silenced.resumed = time.monotonic() - began
            self.done.append(silenced)
        return silenced

    def _await_work(self, node: Node, silenced: Silenced, deadline: float) -> None:
        rows = self._world.database.rows
        ((at,),) = rows("select clock_timestamp()")
        runs: set[tuple[str, datetime]] = {*rows(IN_FLIGHT, SHORT)}
        attempts = {*rows(ATTEMPTS, SHORT)}
        keys = [f"after-silence-{len(self.done)}-{n}" for n in range(PROBES)]
        jobs = (Job(key, "effect", QUEUES[n % len(QUEUES)], {"key": key}) for n, key in enumerate(keys))
        self._submit(Batch(0.0, "api", tuple(jobs)))

        fewest, first_deadline = None, deadline
        while not self._world.stopping.wait(0.1):
            if silenced.waiting:
                runs.update(rows(IN_FLIGHT, SHORT))
                reason = "the node has not closed a connection that it uses"
            elif node.process.poll() is None and not rows(BEATEN, node.pid, at)[0][0]:
                reason = "the node has stored no heartbeat"
            else:
                ((live,),) = rows(LIVE, [job for job, _ in runs], [tick for _, tick in runs])
                new = PROBES - rows(EFFECTS, keys)[0][0]
                if fewest is not None and live + new < fewest:
                    deadline = time.monotonic() + RESUME
                fewest = live + new if fewest is None else min(fewest, live + new)
                reason = f"{live} runs that were in flight have not ended, and {new} new jobs have no effect"
                reason = reason if live or new else ""
            if time.monotonic() > first_deadline and (attempts := attempts and attempts & {*rows(ATTEMPTS, SHORT)}):
                self._give_up(silenced, f"{len(attempts)} attempts that were running at the fault are stuck")
            elif time.monotonic() > deadline:
                self._give_up(silenced, reason or "work had not been seen to resume")
            if silenced.missing or not reason:
                return

    def watch(self) -> None:
        """Check the connections that were idle at first, until the run is stopping."""
        while not self._world.stopping.wait(0.2):
            for silenced in list(self.done):
                if not silenced.missing and silenced.longest_wait > RESUME:
                    self._give_up(silenced, "the node has not closed a connection that it began to use later")

    def _give_up(self, silenced: Silenced, reason: str) -> None:
        silenced.missing = reason
        silenced.proxy.reset(silenced.connections)

    def settled(self) -> bool:
        """Whether no node waits on a silent connection, except for those that have already failed the run."""
        return not any(each.waiting and not each.missing for each in self.done)

    def problems(self) -> list[str]:
        """Return a line for each silence after which work did not resume in time."""
        return [f"{each.what}: after {RESUME:.0f} s, {each.missing}" for each in self.done if each.missing]

    def figures(self) -> dict[str, Any]:
        """Return the number of silent connections and of overdue silences, and the longest times."""
        connections = [connection for each in self.done for connection in each.connections]
        return {
            "silent_connections": len(connections),
            "silent_used": sum(connection.used_at is not None for connection in connections),
            "silent_close_max_s": round(max((each.longest_wait for each in self.done), default=0.0), 1),
            "silence_resume_max_s": round(max((each.resumed for each in self.done), default=0.0), 1),
            "silences_overdue": len(self.problems()),
        }
