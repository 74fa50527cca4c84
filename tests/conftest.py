"""Fixtures for real servers, and support for `async def` tests.

- `store_url` and `broker_url` are a migrated database and a vhost without messages, for one test. `make_database` and `make_vhost`
  create more of them.
- `mariadb_url` is a database on the one MariaDB server of a run.
- `node` is a broker that tests may stop, crash, freeze and starve. `node_url` is a clean vhost on it.
- `make_postgres` and `make_rabbitmq` start servers that belong to one test.

docs/contributing/README.md describes how the tests find or start their servers. tests/unit needs none.
"""

import asyncio
import contextlib
import gc
import inspect
import os
import re
import secrets
import signal
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, closing
from functools import cache
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import unquote, urlsplit

import psycopg
import pytest
import typer
from hypothesis import HealthCheck, settings
from rota.sched import watchdog
from rota.sched.base.stalls import Stalls
from servers import Missing, NotReady, PgBouncer, Postgres, RabbitMQ, Services, install, process
from servers.databases import Connection, create_database, drop_database
from servers.management import Management
from servers.postgres import NO_FSYNC, quick_verifier
from servers.rabbitmq import RabbitMQForTests
from servers.rabbitmq4 import RabbitMQ4
from servers.services import Urls

from tests import roles, schedule
from tests.quick_sqlite import _quick_sqlite  # noqa: F401 - a fixture
from tests.sql_servers import database_on, one_default_tls_context
from tests.time_report import TimeReport
from tests.vhosts import Vhosts
from tests.waiting import BOUND

ROOT = Path(__file__).resolve().parent.parent
ASYNC_BOUND = 300.0  # seconds after which an `async def` test counts as hung


# Every run tries the same examples. A slow example only shows that the machine is slow.
settings.register_profile("steady", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("steady")
# `--hypothesis-profile=search` tries new examples.
settings.register_profile("search", settings.get_profile("steady"), derandomize=False, print_blob=True)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tiers",
        type=schedule.tiers,
        default="core,rest,long",
        help=f"some of {','.join(schedule.TIERS)} (%(default)s)",
    )
    parser.addoption("--time-report", action="store_true", help="end with where the time went")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("time_report"):
        config.pluginmanager.register(TimeReport())
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(schedule.Alone(Path(config.getoption("basetemp")).parent))
    gc.set_threshold(20_000)  # most objects of a test are freed before a collection examines them
    # On SIGTERM, fixtures are torn down as on Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    gc.disable()  # imports leave little garbage
    try:
        return (yield)
    finally:
        gc.freeze()  # otherwise each full collection walks through all tests and modules
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    only_core = config.getoption("tiers") == {"core"} and collection_path.match("test_*.py")
    return (only_core and not schedule.has_core(collection_path)) or None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    schedule.select(config, items)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> schedule.ByFile | None:
    return schedule.ByFile(config, log) if config.getoption("dist") == "loadgroup" else None


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Runs each `async def` test in its own event loop, with a time limit."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    names = inspect.signature(pyfuncitem.obj).parameters
    arguments = {name: value for name, value in pyfuncitem.funcargs.items() if name in names}

    async def bounded() -> None:
        async with asyncio.timeout(ASYNC_BOUND):
            await pyfuncitem.obj(**arguments)

    asyncio.run(bounded())
    return True


@pytest.fixture(scope="session", autouse=True)
def _one_command_line() -> Iterator[None]:
    """Lets Typer's `CliRunner` build the commands of an app once. That takes longer than most commands run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("typer.testing._get_command", cache(typer.main.get_command))
        yield


@pytest.fixture(scope="session", autouse=True)
def _only_the_programs_of_core(pytestconfig: pytest.Config) -> Iterator[None]:
    """Lets a test of `make test` fail if it asks for a program that a newcomer should not have to install."""
    ensure = install.Product.ensure

    def checked(product: install.Product) -> Path:
        if product not in (install.POSTGRES, install.RABBITMQ):
            pytest.fail(f'`make test` runs without {product.name}: mark this test with `tier("rest")`', pytrace=False)
        return ensure(product)

    with pytest.MonkeyPatch.context() as patch:
        if pytestconfig.getoption("tiers") == {"core"}:
            patch.setattr(install.Product, "ensure", checked)
        yield


@pytest.fixture(autouse=True)
def _own_problems() -> Iterator[None]:
    """A process remembers a silent or refused connection for some seconds. Nodes in the next test must not report it."""
    yield
    watchdog._watchdog.problems, watchdog._watchdog.alert_until = Stalls(), 0.0


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """The log of this test alone. A task or loop that an earlier test has dropped logs an error whenever it is collected."""
    gc.collect()
    return caplog


def missing(error: Exception) -> None:
    """Fails the test in CI and under make, and skips it elsewhere, because a server is unavailable."""
    if os.environ.get("CI") or os.environ.get("MAKELEVEL"):
        pytest.fail(str(error), pytrace=False)
    pytest.skip(str(error))


@pytest.fixture(scope="session")
def services() -> Iterator[Urls]:
    """The URLs of the servers. Servers that are not running yet are started, and stopped at the end."""
    with contextlib.ExitStack() as stack:
        try:
            urls = stack.enter_context(Services(ROOT).use(fsync=False))
        except (Missing, NotReady) as error:
            missing(error)
        yield urls


# Postgres


class MakeDatabase(Protocol):
    def __call__(self, *, migrated: bool = True) -> str: ...


@pytest.fixture(scope="session")
def administrator(services: Urls) -> Iterator[Connection]:
    """A connection to the shared server, whose name is the prefix of this session's databases.

    Databases that dead sessions left behind are dropped.
    """
    prefix = f"rota_test_{secrets.token_hex(4)}"
    with psycopg.connect(services.store, autocommit=True, application_name=prefix) as connection:
        for (name,) in connection.execute(
            "SELECT d.datname FROM pg_database d WHERE d.datname ~ '^rota_test_[0-9a-f]{8}_' AND NOT EXISTS"
            " (SELECT FROM pg_stat_activity a WHERE a.application_name = substr(d.datname::text, 1, 18))"
        ).fetchall():
            drop_database(services.store, name, connection)
        yield connection


@pytest.fixture(scope="session")
def database_prefix(administrator: Connection) -> str:
    """The prefix of this session's databases."""
    return administrator.info.parameter_status("application_name")


def create_roles(url: str, shared: str | None = None) -> None:
    """Creates the documented roles, and lets the owner create the schema in a database.

    shared: the URL of a database that all test processes on this server use. They take turns with a lock there.
    """
    with psycopg.connect(shared or url) as connection:
        # The roles belong to the server, and all test processes start at the same time.
        connection.execute("select pg_advisory_xact_lock(1919251554)")
        for kind in roles.ROLES:
            name = roles.role(kind)
            if not connection.execute("select 1 from pg_roles where rolname = %s", [name]).fetchone():
                connection.execute(f"create role {name} login password '{quick_verifier(name)}'")
        connection.execute(roles.grants("owner", urlsplit(url).path[1:]))
    with psycopg.connect(url) as connection:
        # Tests create the tables of handlers.
        users = f"{roles.role('owner')}, {roles.role('worker')}"
        connection.execute(f"alter default privileges in schema public grant all on tables to {users}")
        connection.execute(f"alter default privileges in schema public grant all on sequences to {users}")


def migrate_with_roles(url: str, shared: str | None = None) -> None:
    """Migrates a database as the documented owner, and gives each role its documented rights."""
    from rota.sched.store import open_store  # noqa: PLC0415 - tests that need no store can run without it

    create_roles(url, shared)
    owner = roles.as_role("owner", url)
    with contextlib.closing(open_store(owner)) as store:
        store.migrate()
    grant_rights(url)


_EXISTS = "select to_regclass(%s)"
"""Older schemas lack some tables."""


def grant_rights(url: str) -> None:
    """Runs the documented grants that follow each migration."""
    with psycopg.connect(roles.as_role("owner", url)) as connection:

        def existing(listed: re.Match[str]) -> str:
            names = listed[0].split(", ")
            names += ["rota.paused_run"] * ("rota.pause" in names)  # its name in earlier releases
            return ", ".join(name for name in names if connection.execute(_EXISTS, [name]).fetchone()[0])

        for kind in ("worker", "client", "reader"):
            for line in roles.grants(kind).splitlines():
                if " on  " not in (known := re.sub(r"(?<= on )rota\.\w+(, rota\.\w+)*", existing, line)):
                    connection.execute(known)


@pytest.fixture(scope="session")
def template_database(services: Urls, database_prefix: str) -> Iterator[str]:
    """The name of the migrated database that serves as a template for the others. Each role has its documented rights there."""
    name = f"{database_prefix}_template"
    migrate_with_roles(create_database(services.store, name), services.store)
    yield name
    drop_database(services.store, name)


@pytest.fixture(scope="session")
def _databases(
    services: Urls, administrator: Connection, database_prefix: str, request: pytest.FixtureRequest
) -> Callable[[], AbstractContextManager[MakeDatabase]]:
    """A context with a function that creates databases. They are dropped at its end."""

    @contextlib.contextmanager
    def databases() -> Iterator[MakeDatabase]:
        def make(*, migrated: bool = True) -> str:
            name = f"{database_prefix}_{secrets.token_hex(4)}"
            template = request.getfixturevalue("template_database") if migrated else "template1"
            url = create_database(services.store, name, template, administrator)
            stack.callback(drop_database, services.store, name, administrator)
            if migrated:
                with psycopg.connect(url) as connection:  # a copy has the id of its original
                    connection.execute("update rota.store set id = default")
            return url

        with contextlib.ExitStack() as stack:
            yield make

    return databases


@pytest.fixture
def make_database(_databases: Callable[[], AbstractContextManager[MakeDatabase]]) -> Iterator[MakeDatabase]:
    """Creates a clean database, migrated or empty, and returns its URL. It is dropped after the test."""
    with _databases() as make:
        yield make


@pytest.fixture(scope="module")
def module_store_url(_databases: Callable[[], AbstractContextManager[MakeDatabase]]) -> Iterator[str]:
    """The URL of a migrated database that a module's read-only tests share."""
    with _databases() as make:
        yield make()


@pytest.fixture
def store_url(make_database: MakeDatabase) -> str:
    """The URL of a clean, migrated database."""
    return make_database()


@pytest.fixture
def empty_store_url(make_database: MakeDatabase) -> str:
    """The URL of an empty database."""
    return make_database(migrated=False)


@pytest.fixture
def database(store_url: str) -> str:
    """Another name for `store_url`."""
    return store_url


# MariaDB


@pytest.fixture(scope="session")
def mariadb_server() -> Iterator[str]:
    """The URL of the MariaDB server that all test processes share, or of the MySQL server in ROTA_TEST_MYSQL."""
    with contextlib.ExitStack() as stack:
        try:
            url = os.environ.get("ROTA_TEST_MYSQL") or stack.enter_context(Services(ROOT).use_mariadb())
        except (Missing, NotReady) as error:
            missing(error)
        stack.enter_context(one_default_tls_context())
        yield url


@pytest.fixture(scope="module")
def mariadb_url(mariadb_server: str) -> Iterator[str]:
    """The URL of an empty database there, which the tests of a module share."""
    with database_on(mariadb_server) as url:
        yield url


# RabbitMQ


@pytest.fixture(scope="session")
def management(services: Urls) -> Management:
    """RabbitMQ's HTTP API."""
    found = Management(services.broker, services.management)
    if not process.wait_until(found.answers, BOUND, every=0.5):
        missing(Missing("RabbitMQ's management API does not answer: set ROTA_TEST_BROKER_MANAGEMENT=http://..."))
    return found


@pytest.fixture(scope="session")
def vhosts(management: Management) -> Iterator[Vhosts]:
    """The vhosts of all tests in this process."""
    with closing(Vhosts(management)) as found:
        yield found


@pytest.fixture
def make_vhost(vhosts: Vhosts) -> Iterator[Callable[[], str]]:
    """Creates an empty vhost and returns its URL. It is deleted after the test."""
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(vhosts.lend(declared=False))


@pytest.fixture(scope="module")
def module_broker_url(vhosts: Vhosts) -> Iterator[str]:
    """The URL of a vhost that a module's read-only tests share."""
    with vhosts.lend(declared=False) as url:
        yield url


@pytest.fixture
def broker_url(vhosts: Vhosts, request: pytest.FixtureRequest) -> Iterator[str]:
    """The URL of a vhost with Rota's shared topology, and without messages. For a test marked `empty_vhost`, it has nothing."""
    with vhosts.lend(declared=not request.node.get_closest_marker("empty_vhost")) as url:
        yield url


@pytest.fixture
def make_user(management: Management, broker_url: str) -> Iterator[Callable[..., str]]:
    """Creates AMQP users of the test's vhost with the documented permissions of a service.

    `make_user("shop")` returns the URL of a user whose unique name begins with `shop`.
    """
    vhost = unquote(urlsplit(broker_url).path[1:])
    names: list[str] = []

    def make(name: str) -> str:
        names.append(f"{name}-{secrets.token_hex(4)}")
        rights = roles.permissions("service `shop` with answer queues", shop=names[-1])
        return management.create_user(names[-1], vhost, **rights)

    yield make
    for name in names:
        management.delete_user(name)


# Servers that belong to one test


@pytest.fixture
def make_postgres(tmp_path: Path) -> Iterator[Callable[..., Postgres]]:
    """Starts a PostgreSQL server that belongs to this test: `make_postgres(settings={...})`."""
    yield from own(lambda path, settings=(): Postgres(path, settings={**NO_FSYNC, **dict(settings)}), tmp_path)


@pytest.fixture
def make_rabbitmq(services: Urls, tmp_path: Path) -> Iterator[Callable[..., RabbitMQ]]:
    """Starts a RabbitMQ node that belongs to this test. Takes the arguments of `RabbitMQ` except the folder."""
    yield from own_rabbitmq(services, tmp_path)


def own_rabbitmq(services: Urls, folder: Path) -> Iterator[Callable[..., RabbitMQ]]:
    """The same for fixtures of any scope. Under `make test-rabbitmq4`, the nodes run RabbitMQ 4.x."""
    shared = Services(ROOT).rabbitmq4
    if shared.running and services.broker == shared.url:
        yield from own(lambda path, **options: RabbitMQ4(shared.root, path.name, **options), folder)
    else:
        yield from own(RabbitMQForTests, folder)


@pytest.fixture(scope="session")
def _node(services: Urls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RabbitMQ]:
    with contextlib.contextmanager(own_rabbitmq)(services, tmp_path_factory.mktemp("node")) as make:
        yield make()


@pytest.fixture(scope="session")
def _node_vhosts(_node: RabbitMQ) -> Vhosts:
    return Vhosts(Management(_node.url, _node.management_url))


@pytest.fixture
def node_url(_node_vhosts: Vhosts) -> Iterator[str]:
    """The URL of an empty vhost on `node`."""
    with _node_vhosts.lend(declared=False) as url:
        yield url


@pytest.fixture
def node(_node: RabbitMQ, node_url: str) -> Iterator[RabbitMQ]:
    """A RabbitMQ node that the test may stop, crash and freeze. It runs again afterwards, and serves one test at a time."""
    yield _node
    _node.thaw()
    _node.start()


# The calls behind `rabbitmqctl set_vm_memory_high_watermark` and `set_disk_free_limit`, each with a value that raises the node's
# alarm and one that clears it.
ALARMS = {
    "memory": ("vm_memory_monitor:set_vm_memory_high_watermark", "0.0000001", "{absolute, 1000000000}"),
    "disk": ("rabbit_disk_monitor:set_disk_free_limit", "1000000000000000", "50000000"),
}


@contextlib.contextmanager
def low_on(resource: str, node: RabbitMQ) -> Iterator[None]:
    """Raises the node's alarm for "memory" or "disk", during which it accepts no publishes."""
    call, low, enough = ALARMS[resource]
    node.eval(f"{call}({low}).")
    try:
        yield
    finally:
        node.eval(f"{call}({enough}).")


@pytest.fixture
def make_pgbouncer(tmp_path: Path) -> Iterator[Callable[..., PgBouncer]]:
    """Starts a pooler in transaction mode that belongs to this test: `make_pgbouncer(store=URL)`."""
    yield from own(PgBouncer, tmp_path)


def own(kind: Callable[..., Postgres | RabbitMQ | PgBouncer], folder: Path) -> Iterator[Callable[..., Any]]:
    """Yields a function that starts servers of one kind, and removes them afterwards. For fixtures of any scope."""
    with contextlib.ExitStack() as stack:

        def start(**options: Any) -> Postgres | RabbitMQ | PgBouncer:
            server = kind(folder / secrets.token_hex(4), **options)
            stack.callback(server.destroy)
            try:
                server.start()
            except Missing as error:
                missing(error)
            return server

        yield start
