"""Problems that users of other schedulers had, reproduced with Rota: real processes, a direct way to the store, and relays."""

from __future__ import annotations

import secrets
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import urlsplit, urlunsplit

import psycopg
import pytest

from tests.conftest import BOUND, missing
from tests.integration.conftest import DEMO, Fleet, fleet  # noqa: F401 - a fixture
from tests.store.conftest import PostgresCluster, PostgresTestbed, cluster  # noqa: F401 - a fixture

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from rota.sched.store.protocol import StoreConnection

    from tests.forks import Process

T = TypeVar("T")
HERE = Path(__file__).parent
sys.path.insert(0, str(HERE))  # for field_app, here and in the nodes


def at_once[T](where: PostgresCluster, number: int, work: Callable[[StoreConnection, int], T]) -> list[T]:
    """Runs `work` in several threads that begin together. Each gets its own connection and its number."""
    start = threading.Barrier(number)

    def one(n: int) -> T:
        with closing(where.store.connection("field")) as connection:
            connection.driver_connection()
            start.wait(BOUND)
            return work(connection, n)

    with ThreadPoolExecutor(number) as pool:
        return list(pool.map(one, range(number)))


class Field(Fleet):
    """A fleet that runs the app of the field cases."""

    def __init__(self, store: str, broker: str, folder: Path) -> None:
        from field_app import TABLES  # noqa: PLC0415 - needs the path above

        super().__init__(store, broker, folder)
        self.gates = folder / "gates"
        self.gates.mkdir()
        self.env |= {
            "ROTA_APP": "field_app:app",
            "PYTHONPATH": f"{HERE}:{DEMO}",
            "FIELD_GATES": str(self.gates),
        }
        self.db.execute(TABLES)

    def open(self, gate: str) -> None:
        """Opens a gate, so that the execution that waits there continues."""
        (self.gates / gate).touch()

    def executions(self, key: str) -> int:
        return int(self.value("select count(*) from field_seen where key = %s", key))


@pytest.fixture
def field(store_url: str, broker_url: str, tmp_path: Path) -> Iterator[Field]:
    """A fleet of the field app, without nodes."""
    with closing(Field(store_url, broker_url, tmp_path)) as found:
        yield found


class FleetWithClocks(Fleet):
    """A fleet whose nodes can have wrong host clocks."""

    library: Path

    def clock(self, seconds: int) -> dict[str, str]:
        # Only the time of day is wrong. Timers use the monotonic clock, as on a real host with a wrong clock.
        return {
            "LD_PRELOAD": str(self.library),
            "FAKETIME": f"{seconds:+d}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # see tests/chaos/clocks.py
        }

    def start(self, kind: str, *options: str, clock: int = 0) -> Process:
        right = self.env
        self.env = right | self.clock(clock)
        try:
            return super().start(kind, *options)
        finally:
            self.env = right


@pytest.fixture
def fleet_with_clocks(store_url: str, broker_url: str, tmp_path: Path) -> Iterator[FleetWithClocks]:
    """A fleet without nodes, whose host clocks can be wrong."""
    from app import prepare  # noqa: PLC0415 - only some tests need the demo app
    from servers import Missing  # noqa: PLC0415
    from servers.install import faketime_library  # noqa: PLC0415

    prepare(store_url)
    with closing(FleetWithClocks(store_url, broker_url, tmp_path)) as found:
        try:
            found.library = faketime_library()
        except Missing as error:
            missing(error)
        yield found


@pytest.fixture
def make_role(store_url: str) -> Iterator[Callable[[str], str]]:
    """Creates a database user with all privileges except those that a statement revokes, and returns its URL."""
    names: list[str] = []

    def make(revoke: str) -> str:
        name = f"rota_test_{secrets.token_hex(4)}"
        names.append(name)
        with psycopg.connect(store_url, autocommit=True) as admin:
            admin.execute(f"create role {name} login password 'rota'")
            for what in ("schema rota", "all tables in schema rota", "all sequences in schema rota"):
                admin.execute(f"grant all on {what} to {name}")
            admin.execute(f"{revoke} from {name}")
        parts = urlsplit(store_url)
        return urlunsplit(parts._replace(netloc=f"{name}:rota@{parts.netloc.rpartition('@')[2]}"))

    yield make
    with psycopg.connect(store_url, autocommit=True) as admin:
        for name in names:
            admin.execute(f"drop owned by {name}")
            admin.execute(f"drop role {name}")


@pytest.fixture
def cluster_on() -> Iterator[Callable[[str], PostgresCluster]]:
    """Creates a Cluster on a server that belongs to the test."""
    with ExitStack() as stack:

        def make(url: str) -> PostgresCluster:
            testbed = stack.enter_context(closing(PostgresTestbed(url)))
            testbed.store.migrate()
            return stack.enter_context(closing(PostgresCluster(testbed)))

        yield make
