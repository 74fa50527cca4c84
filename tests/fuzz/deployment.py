"""The environment of a fuzz run: a new database and vhost with their own users, two schedulers and two workers."""

from __future__ import annotations

import os
import secrets
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlsplit, urlunsplit

import psycopg
from app import prepare
from nodes import Nodes
from psycopg import sql
from servers import NotReady, Services
from servers.databases import create_database, drop_database
from servers.management import Management
from servers.process import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

ROOT = Path(__file__).resolve().parents[2]
KINDS = (*["scheduler"] * 2, *["worker"] * 2)
SETTINGS = {"ROTA_LEASE": "30", "ROTA_BEAT": "2"}
START = 120.0
"""Seconds until the nodes must have started."""
PAGE = os.sysconf("SC_PAGE_SIZE")


class Deployment:
    """The nodes, and the URLs and passwords of their servers. Create it with `open_deployment`."""

    def __init__(self, store: str, broker: str, management: Management, logs: Path) -> None:
        self.store = store
        self.broker = broker
        self.passwords = [str(urlsplit(url).password) for url in (store, broker)]
        self.logs = logs
        self._management = management
        self.nodes = Nodes(store, broker, logs, **SETTINGS)
        self.database = psycopg.connect(store, autocommit=True)

    def start(self) -> None:
        """Start the nodes and wait until they accept work. Raises `NotReady`."""
        self.nodes.rota("migrate")
        prepare(self.store)
        for kind in KINDS:
            self.nodes.start(kind)
        ready = "select exists(select from rota.handler) and exists(select from rota.member where kind = 'scheduler' and state = 'live')"
        if not wait_until(lambda: self.value(ready) and self._connected(), START):
            raise NotReady(f"the nodes did not start within {START:.0f} s: see {self.logs}")

    def _connected(self) -> bool:
        """Whether both connections of each node are up. Before that, the exchange for commands may be missing."""
        logs = [path.read_text(encoding="utf-8") for path in self.logs.glob("*.log")]
        return len(logs) == len(KINDS) and all(log.count('message="broker connection') >= 2 for log in logs)

    def value(self, query: str, *params: Any) -> Any:
        """Query one value."""
        row = self.database.execute(query, params or None).fetchone()
        return row[0] if row else None

    def resident(self) -> dict[int, float]:
        """Return the resident memory of each live node in megabytes, by process id."""
        return {
            node.pid: int(Path(f"/proc/{node.pid}/statm").read_text(encoding="ascii").split()[1]) * PAGE / 1e6
            for node in self.nodes.alive
            if node.process.poll() is None
        }

    def silent(self) -> list[int]:
        """Return the process ids of nodes whose last heartbeat is older than half a lease."""
        late = (
            "select coalesce(array_agg(pid), '{}') from rota.member where beat_at < clock_timestamp() - interval '15 s'"
        )
        return list(self.value(late))

    def purge_parked(self) -> None:
        """Purge the queue `rota.parked`, because every `rota parked` reads all of it."""
        vhost = urlsplit(self.broker).path[1:]
        self._management.request("DELETE", f"/api/queues/{vhost}/rota.parked/contents")

    def log_lines(self) -> Iterator[tuple[str, str]]:
        """Yield each line of the nodes' logs, with the name of the file."""
        for log in sorted(self.logs.glob("*.log")):
            for line in log.read_text(encoding="utf-8", errors="replace").splitlines():
                yield log.name, line


@contextmanager
def open_deployment(logs: Path) -> Iterator[Deployment]:
    """Set up a deployment on the checkout's servers and remove it at the end."""
    name = f"rota_fuzz_{secrets.token_hex(4)}"
    with ExitStack() as stack:
        urls = stack.enter_context(Services(ROOT).use())
        management = Management(urls.broker, urls.management)
        store = _database(stack, urls.store, name)
        broker = _vhost(stack, management, name)
        deployment = Deployment(store, broker, management, logs)
        stack.callback(deployment.database.close)
        stack.callback(deployment.nodes.stop)
        deployment.start()
        yield deployment


def _database(stack: ExitStack, server: str, name: str) -> str:
    password = f"store-{secrets.token_hex(12)}"
    user = sql.Identifier(name)
    with psycopg.connect(server, autocommit=True) as connection:
        connection.execute(sql.SQL("create role {} login password {}").format(user, sql.Literal(password)))
        stack.callback(_drop_role, server, name)
        url = create_database(server, name)
        stack.callback(drop_database, server, name)
        connection.execute(sql.SQL("alter database {} owner to {}").format(user, user))
    return _as(url, name, password)


def _drop_role(server: str, name: str) -> None:
    with psycopg.connect(server, autocommit=True) as connection:
        connection.execute(sql.SQL("drop role {}").format(sql.Identifier(name)))


def _vhost(stack: ExitStack, management: Management, name: str) -> str:
    password = f"broker-{secrets.token_hex(12)}"
    url = management.create_vhost(name)
    stack.callback(management.delete_vhost, name)
    management.request("PUT", f"/api/users/{name}", {"password": password, "tags": ""})
    stack.callback(management.request, "DELETE", f"/api/users/{name}")
    everything: Mapping[str, str] = {"configure": ".*", "write": ".*", "read": ".*"}
    management.request("PUT", f"/api/permissions/{quote(name)}/{name}", everything)
    return _as(url, name, password)


def _as(url: str, user: str, password: str) -> str:
    parts = urlsplit(url)
    return urlunsplit(parts._replace(netloc=f"{user}:{password}@{parts.netloc.rpartition('@')[2]}"))
