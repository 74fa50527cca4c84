"""Take the primary of a Patroni cluster away, in four ways, and measure how long Rota needs to recover.

    kill        kills Patroni and Postgres on the primary
    switchover  asks Patroni to hand over to the synchronous standby
    cut_off     holds back all traffic to and from the primary, so that it is silent and demotes itself
    split       cuts it off from etcd and the standbys only, and freezes its Patroni, so that it still answers Rota as a primary

The old primary comes back only after Rota has recovered. So Rota gets no help from the connections that end then.
"""

from __future__ import annotations

import statistics
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import psycopg
from proxy import Proxy
from rota.sched.store.postgres.connections.driver_connections import Connection, DeadlineError
from servers.errors import NotReady
from servers.patroni import Node, Patroni, url_of
from servers.process import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

WAYS = ("kill", "switchover", "cut_off", "split")
RECOVER = 120.0
"""Seconds until the standby must be promoted, and again until Rota must have recovered."""
COMMIT = "select pg_logical_emit_message(true, 'chaos', '') where not pg_is_in_recovery()"
BEATING = "select pid from rota.member where state = 'live' and beat_at > to_timestamp(%s)"
WORKING = """
select exists(select from demo_effect where fence > %(number)s) and (
  exists(select from rota.job where args ->> 'key' = %(key)s) or exists(select from rota.run where args ->> 'key' = %(key)s)
  or exists(select from demo_effect where key = %(key)s)
)
"""


@dataclass(frozen=True)
class Failover:
    """The result of one failover. Both times are seconds since the fault."""

    way: str
    promoted: float
    """The new primary has confirmed a commit."""
    recovered: float
    """The new primary has a new job of a running client, the effect of an attempt that began there, and a heartbeat of each node."""


class Failovers:
    """A Patroni cluster behind proxies, which `stack` closes."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._stack = stack
        self._to_peers: defaultdict[Node, list[Proxy]] = defaultdict(list)
        self._from_nodes: dict[Node, Proxy] = {}
        self.cluster = Patroni(folder, self._gate)
        self.done: list[Failover] = []

    def _gate(self, node: Node, port: int) -> int:
        self._to_peers[node].append(proxy := self._stack.enter_context(Proxy(port)))
        return proxy.port

    def open_for_nodes(self) -> str:
        """Return the URL for the nodes. Call this once, after the cluster has started."""
        for node in self.cluster.nodes:
            self._from_nodes[node] = self._stack.enter_context(Proxy(node.port("postgres")))
        return url_of([proxy.port for proxy in self._from_nodes.values()])

    def run(self, aim: Callable[[], None], submit: Callable[[str], None], pids: Callable[[], set[int]]) -> Failover:
        """Cause the next failover, and make the cluster whole again. Raises `NotReady` if Patroni or Rota do not recover.

        `aim` waits for runs in flight, `submit` submits a job with this key, and `pids` returns the processes of the nodes.
        """
        way, key = WAYS[len(self.done) % len(WAYS)], f"after-failover-{len(self.done)}"
        primary, standby = self.cluster.whole()
        aim()
        began = time.time()
        with getattr(self, f"_{way}")(primary, standby), ExitStack() as stack:
            new = stack.enter_context(self._promoted(primary))
            promoted = time.time()
            ((number,),) = new.execute("select last_value from rota.number")
            submit(key)

            def recovered() -> bool:
                beating = {pid for (pid,) in new.execute(BEATING, [promoted])}
                return pids() <= beating and new.execute(WORKING, {"number": number, "key": key}).fetchall() == [
                    (True,)
                ]

            if not wait_until(recovered, RECOVER, 0.1):
                raise NotReady(f"Rota did not recover within {RECOVER:.0f} s of the promotion after {way}")
            self.done.append(Failover(way, promoted - began, time.time() - began))
        self.cluster.whole()
        return self.done[-1]

    def _promoted(self, old: Node) -> psycopg.Connection[Any]:
        """Wait until another node confirms a commit, and return the connection to it."""
        url, end = (
            url_of([node.port("postgres") for node in self.cluster.nodes if node is not old]),
            time.monotonic() + RECOVER,
        )
        while time.monotonic() < end:
            with suppress(psycopg.OperationalError, DeadlineError):
                connection = Connection.connect(url, autocommit=True)
                connection.deadline = end  # without a standby, the commit would wait for ever
                connection.execute(COMMIT)
                connection.deadline = end + RECOVER
                return connection
            time.sleep(0.2)
        raise NotReady(f"Patroni had no new primary that commits within {RECOVER:.0f} s")

    @contextmanager
    def _kill(self, primary: Node, _: Node) -> Iterator[None]:
        primary.crash()
        yield
        primary.start()

    @contextmanager
    def _switchover(self, primary: Node, standby: Node) -> Iterator[None]:
        if not wait_until(lambda: self.cluster.switch_over(primary, standby), RECOVER, 1.0):
            raise NotReady(f"Patroni refused to switch over: see {primary.log}")
        yield

    @contextmanager
    def _cut_off(self, primary: Node, _: Node) -> Iterator[None]:
        with _held([*self._to_peers[primary], self._from_nodes[primary]]):
            yield

    @contextmanager
    def _split(self, primary: Node, _: Node) -> Iterator[None]:
        primary.freeze()
        with _held(self._to_peers[primary]):
            yield
            # This is a watchdog's job. If Patroni 3.0.2 woke up, it would take the key of the new primary and discard its commits.
            primary.crash()
        primary.start()

    def figures(self) -> dict[str, dict[str, float]]:
        """For each way: the number of failovers, and the median and longest times."""
        by_way = {way: [each for each in self.done if each.way == way] for way in WAYS}
        return {
            way: {
                "n": len(some),
                "promoted_p50_s": round(statistics.median(each.promoted for each in some), 1),
                "recovered_p50_s": round(statistics.median(each.recovered for each in some), 1),
                "recovered_max_s": round(max(each.recovered for each in some), 1),
            }
            for way, some in by_way.items()
            if some
        }


@contextmanager
def _held(proxies: list[Proxy]) -> Iterator[None]:
    with ExitStack() as stack:
        for proxy in proxies:
            stack.enter_context(proxy.held())
        yield
