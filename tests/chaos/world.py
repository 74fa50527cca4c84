"""The environment of a chaos run: private Postgres and RabbitMQ servers, and nodes that connect to them through proxies.

Data and logs are in a folder below `.rota/chaos`. If a run is killed, the next run stops its servers and removes its folder.
"""

from __future__ import annotations

import fcntl
import json
import logging
import secrets
import shutil
import threading
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit, urlunsplit

import clocks
import family_app
import order_app
import psycopg
from app import prepare
from batch_app import TABLES
from crew import Crew, kill_leftovers
from failover import Failovers
from flow_app import TABLE
from plan import ACK_TIMEOUT, LOSING, RECONCILE
from proxy import Proxy
from servers import Missing, NotReady, PgBouncer, Postgres, RabbitMQ, signals
from servers.cluster import Cluster
from servers.instance import remove
from servers.patroni import Patroni
from servers.process import wait_until
from servers.rabbitmq4 import RabbitMQ4
from servers.small_disk import SmallDiskPostgres

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from progress import Progress

FOLDER = Path(__file__).resolve().parents[2] / ".rota" / "chaos"
RABBITMQ4 = FOLDER.parent / "rabbitmq4"
"""The folder into which tools/servers installs RabbitMQ 4."""
IMPATIENT: dict[str, Any] = {
    "configuration": {"consumer_timeout": f"{ACK_TIMEOUT * 1000:.0f}"},
    "advanced": {"channel_tick_interval": 1000},
}
"""Settings of each node, in milliseconds: the acknowledgement timeout, and how often the broker checks it (by default once a
minute)."""
STORE_BACK = 120.0
"""Seconds that a query of the chaos run itself waits for Postgres to restart."""
START = 120.0
"""Seconds until the nodes must have started."""
POOL = 60
"""The connections of the pooler. Every slot of the workers can have a transaction open."""


class Database:
    """Queries the store without the proxy and waits for Postgres during outages. Each thread has its own connection."""

    def __init__(self, url: str) -> None:
        self.url = url
        self._local = threading.local()

    def rows(self, sql: str, *params: Any) -> list[tuple[Any, ...]]:
        """Run a query and return its rows. Retries while Postgres is down."""
        end = time.monotonic() + STORE_BACK
        while True:
            try:
                return self._connection().execute(sql, params or None).fetchall()
            except psycopg.OperationalError:
                if time.monotonic() > end:
                    raise
                self._local.connection = None
                time.sleep(0.1)

    def _connection(self) -> psycopg.Connection[tuple[Any, ...]]:
        connection: psycopg.Connection[tuple[Any, ...]] | None = getattr(self._local, "connection", None)
        if connection is None or connection.closed:
            connection = self._local.connection = psycopg.connect(self.url, autocommit=True)
        return connection


class World:
    """The servers, their proxies, and the nodes. Create it with `open_world`."""

    def __init__(
        self, folder: Path, progress: Progress, kinds: tuple[str, ...], *, rabbitmq4: bool, alone: bool, pooler: bool
    ) -> None:
        self.alone = alone
        """Whether the broker is in the store."""
        self._pooler = pooler
        self.progress = progress
        self.kinds = kinds
        self.postgres = (SmallDiskPostgres if "disk_full" in kinds else Postgres)(folder / "postgres")
        self.rabbitmq: RabbitMQ | Cluster
        self.nodes: list[RabbitMQ]
        self.failovers: Failovers | None = None
        self._folder = folder
        if {"cluster", "failover"} & {*kinds}:
            self.rabbitmq = cluster = _cluster(folder)
            self.nodes = [*cluster.nodes]
        else:
            self.rabbitmq = single = _node4(folder) if rabbitmq4 else RabbitMQ(folder / "rabbitmq", **IMPATIENT)
            self.nodes = [single]
        self.logs = folder / "log"
        self.kept_logs = FOLDER / f"log-{folder.name}"
        self.keep_logs = False
        self.stopping = threading.Event()
        self.broker_up = threading.Event()

    def start(self, stack: ExitStack) -> None:
        """Start servers, proxies and nodes, and create the schema. `stack` ends all of them."""
        own_url = self._start_patroni(stack) if "failover" in self.kinds else self._start_single(stack)
        self.database = Database(own_url)
        self.crew = Crew(
            self.store_url, "store" if self.alone else self._start_rabbitmq(stack), self.logs, self.database
        )
        stack.callback(self.crew.end)
        if {*LOSING} & {*self.kinds}:
            self.crew.env["ROTA_RECONCILE_AFTER"] = str(RECONCILE)
        if "silence" in self.kinds:
            # Rota cannot rescue a connection that a handler has opened by itself, so those bypass the proxy.
            self.crew.env["DEMO_RESOURCE"] = self._behind_proxy
        self.crew.rota("migrate")
        self.crew.rota("access", "allow", "*", "change,redrive")
        prepare(own_url)
        with psycopg.connect(own_url) as connection:
            connection.execute(";".join([*TABLES, TABLE, *order_app.TABLES, *family_app.TABLES]))
        self.progress.log("starting the nodes")
        if not self.crew.start_all(self._clocks()) or not self.reaches(self._working, START):
            raise NotReady(f"the nodes did not start within {START:.0f} s: see {self.kept_logs}")

    def _start_rabbitmq(self, stack: ExitStack) -> str:
        """Start the broker, and return the nodes' URL."""
        self.progress.log(f"starting {self.rabbitmq.name}")
        stack.callback(self.rabbitmq.destroy)
        self.rabbitmq.start()
        self.broker_up.set()
        self.broker_proxy = stack.enter_context(Proxy(*(node.port("amqp") for node in self.nodes)))
        self.broker_url = _through(self.rabbitmq.url, self.broker_proxy.port)
        return ";".join(node.url for node in self.nodes) if self.failovers else self.broker_url

    def _start_patroni(self, stack: ExitStack) -> str:
        """Start the cluster, set the nodes' URL, and return the URL without proxies."""
        self.failovers = Failovers(self._folder / "patroni", stack.enter_context(ExitStack()))
        cluster = self.failovers.cluster
        self.progress.log(f"starting {cluster.name}")
        stack.callback(cluster.destroy)
        stack.callback(self._copy_logs, cluster)
        cluster.start()
        self.store_url = self.failovers.open_for_nodes()
        return cluster.url

    def _copy_logs(self, cluster: Patroni) -> None:
        self.logs.mkdir(exist_ok=True)
        for node in cluster.nodes:
            if node.log.exists():
                shutil.copy(node.log, self.logs / f"patroni-{node.label}.log")

    def _start_single(self, stack: ExitStack) -> str:
        """The same for a single server."""
        self.progress.log(f"starting {self.postgres.name}")
        stack.callback(self.postgres.destroy)
        self._start_postgres()
        port = self.postgres.port("postgres")
        if self._pooler:
            pooler = PgBouncer(self._folder / "pgbouncer", self.postgres.url, pool=POOL)
            stack.callback(pooler.destroy)
            pooler.start()
            port = pooler.port("pgbouncer")
        self._behind_proxy = _through(self.postgres.url, port)
        self.store_proxy = stack.enter_context(Proxy(port))
        self.store_url = _through(self.postgres.url, self.store_proxy.port)
        return self.postgres.url

    def _start_postgres(self) -> None:
        try:
            self.postgres.start()
        except Missing as error:
            if "disk_full" not in self.kinds:
                raise
            self.progress.log(f"leaving out disk_full: {error}")
            self.kinds = tuple(kind for kind in self.kinds if kind != "disk_full")
            self.postgres = Postgres(self.postgres.folder)
            self.postgres.start()

    def _working(self) -> bool:
        """Whether a worker has announced its handlers and a scheduler is live. Before that, AMQP submissions are refused."""
        ready = "select exists(select from rota.handler) and exists(select from rota.member where kind = 'scheduler' and state = 'live')"
        return bool(self.database.rows(ready)[0][0])

    def _clocks(self) -> dict[str, dict[str, str]]:
        wanted = [kind for kind in ("scheduler", "worker") if f"clock_{kind}" in self.kinds]
        if not wanted:
            return {}
        try:
            library = clocks.library()
        except Missing as error:
            self.progress.log(f"leaving out clock faults: {error}")
            self.kinds = tuple(kind for kind in self.kinds if not kind.startswith("clock_"))
            return {}
        return {kind: clocks.environment(library, self.logs / f"{kind}.clock") for kind in wanted}

    def stale_writes_rejected(self) -> int:
        """Return how many writes the store rejected because their attempt had lost its run. The nodes count them."""
        counted = json.loads(self.crew.rota("status", "--json")).get("superseded", {})
        return sum(counted.values())

    def guard_copies(self) -> int:
        """Count the messages of long runs that workers replaced by copies before the acknowledgement timeout."""
        logs = (log.read_text(errors="replace") for log in self.logs.glob("worker*.log"))
        return sum(log.count("a copy in the delay ladder") for log in logs)

    def reaches(self, done: Callable[[], object], seconds: float) -> bool:
        """Wait up to `seconds` for a condition and return whether it was met. Gives up when the run is stopping."""
        return wait_until(lambda: self.stopping.is_set() or bool(done()), seconds, 0.03) and not self.stopping.is_set()


@contextmanager
def open_world(progress: Progress, kinds: tuple[str, ...], **servers: bool) -> Iterator[World]:
    """Start a world for these kinds of faults. Stop and remove it at the end, also after a signal.

    Raises `Missing` if a server cannot be installed. Faults that are impossible on this machine are logged and removed from
    `World.kinds`.
    """
    logging.getLogger("pika").setLevel(logging.CRITICAL)  # pika logs a traceback for every connection that is cut
    _sweep()
    folder = FOLDER / secrets.token_hex(4)
    folder.mkdir(parents=True)
    stack = ExitStack()
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        world = World(folder, progress, kinds, **servers)
        try:
            world.start(stack)
            yield world
        except NotReady:
            world.keep_logs = True
            raise
        finally:
            with signals.ignored():
                world.stopping.set()
                stack.close()
                if world.keep_logs:
                    world.logs.rename(world.kept_logs)
                remove(folder)


def _sweep() -> None:
    """Stop the servers and nodes of runs that were killed, and remove their folders."""
    for lock in FOLDER.glob("*/lock"):
        with lock.open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            folder = lock.parent
            kill_leftovers(folder / "log")
            for server in (SmallDiskPostgres(folder / "postgres"), RabbitMQ(folder / "rabbitmq"), _cluster(folder)):
                server.destroy()
            _node4(folder).destroy()
            PgBouncer(folder / "pgbouncer", "").destroy()
            Patroni(folder / "patroni").destroy()
            remove(folder)


def _node4(folder: Path) -> RabbitMQ4:
    return RabbitMQ4(RABBITMQ4, f"chaos-{folder.name}", **IMPATIENT)


def _cluster(folder: Path) -> Cluster:
    return Cluster(RABBITMQ4, f"chaos-{folder.name}", **IMPATIENT)


def _through(url: str, port: int) -> str:
    parts = urlsplit(url)
    return urlunsplit(parts._replace(netloc=parts.netloc.replace(f":{parts.port}", f":{port}")))
