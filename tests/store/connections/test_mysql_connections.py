"""All connections to MariaDB and MySQL follow the URL's TLS, and Rota leaves one that has become read-only."""

import gc
import shutil
import subprocess
from contextlib import closing, contextmanager

import pytest
import sqlalchemy as sa
from rota import Client, RotaError, Unreachable, UsageError
from rota.sched.model.job import Call
from rota.sched.store import open_store
from rota.sched.store.transaction import Query, Transaction
from servers import MariaDB
from servers.mariadb import FOR_TESTS

from tests.conftest import own
from tests.sql_servers import database_on, engine_of
from tests.store.sql import execute

CIPHER = sa.text("show session status like 'Ssl_cipher'")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Has two certificates for the name localhost: the server's, and another."""
    if not shutil.which("openssl"):
        pytest.skip("openssl is not installed")
    folder = tmp_path_factory.mktemp("certificates")
    for name in ("server", "other"):
        key = ["-newkey", "rsa:2048", "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
        subprocess.run(["openssl", "req", "-x509", *key, *subject], cwd=folder, capture_output=True, check=True)
    return folder


def serve(tmp_path_factory, *options):
    with contextmanager(own)(MariaDB, tmp_path_factory.mktemp("mariadb")) as start:
        yield start(options=(*FOR_TESTS, *options)).url


@pytest.fixture(scope="module")
def secure(tmp_path_factory, folder):
    yield from serve(tmp_path_factory, f"--ssl-cert={folder}/server.pem", f"--ssl-key={folder}/server.key")


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    yield from serve(tmp_path_factory, "--skip-ssl")


async def encrypted(url, kind):
    """Whether a connection of this kind has TLS."""
    store = open_store(url)
    if kind == "connection":
        connection = store.connection("test")
        try:
            return bool(connection.run(execute(CIPHER))[0][1])
        finally:
            connection.close()
    if kind == "handler":
        engine = store.engine("test", 1)
        try:
            with engine.connect() as driver:
                return bool(driver.execute(CIPHER).one()[1])
        finally:
            engine.dispose()
    engine = store.async_engine("test", 1)
    try:
        async with engine.connect() as driver:
            return bool((await driver.execute(CIPHER)).one()[1])
    finally:
        await engine.dispose()


each_kind = pytest.mark.parametrize("kind", ["connection", "handler", "async handler"])


@each_kind
async def test_every_connection_has_the_tls_of_the_url(secure, folder, kind):
    assert await encrypted(secure, kind)
    assert await encrypted(f"{secure}?ssl-mode=REQUIRED", kind)
    assert await encrypted(f"{secure}?ssl-mode=VERIFY_CA&ssl-ca={folder}/server.pem", kind)
    assert await encrypted(f"{secure.replace('127.0.0.1', 'localhost')}?ssl_ca={folder}/server.pem", kind)
    assert not await encrypted(f"{secure}?ssl-mode=DISABLED", kind)


@each_kind
@pytest.mark.parametrize("options", ["ssl=true", "ssl_ca={}/server.pem", "ssl-mode=VERIFY_CA&ssl-ca={}/other.pem"])
async def test_no_connection_trusts_a_certificate_of_another_authority_or_host(secure, folder, kind, options):
    with pytest.raises((Unreachable, sa.exc.OperationalError)) as raised:
        await encrypted(f"{secure}?{options.format(folder)}", kind)
    assert ("ssl-ca=FILE" if kind == "connection" else "CERTIFICATE_VERIFY_FAILED") in str(raised.value)


@each_kind
async def test_a_server_without_tls_is_used_only_if_the_url_allows_it(plain, kind):
    assert not await encrypted(plain, kind)
    with pytest.raises((Unreachable, sa.exc.OperationalError), match=r"requires TLS|SSL is required"):
        await encrypted(f"{plain}?ssl-mode=REQUIRED", kind)


def test_a_missing_certificate_is_named(secure):
    with pytest.raises(RotaError, match=r"ssl-ca=/missing\.pem, which cannot be loaded"):
        open_store(f"{secure}?ssl-ca=/missing.pem").migrate()


def test_a_read_only_connection_is_left(mariadb_url):
    store, read_only = open_store(mariadb_url), "set session transaction read only"
    store.migrate()
    with Client(store) as client:
        client.run(execute(sa.text(read_only)))
        assert not client.submit(Call("ship", {}, "shop")).duplicate

    engine, write = store.engine("test", 1), sa.text("delete from rota_job")
    with engine.begin() as connection:
        connection.exec_driver_sql(read_only)
    with pytest.raises(Unreachable, match="read-only"), store.outages(), engine.begin() as connection:
        connection.execute(write)
    with engine.begin() as connection:
        assert connection.execute(write).rowcount == 1
    engine.dispose()


def test_a_connection_that_is_left_keeps_no_lock(mariadb_server):
    with (
        database_on(mariadb_server) as url,
        closing(open_store(url)) as store,
        closing(store.connection("test")) as connection,
    ):
        store.migrate()
        connection.run(execute(sa.text("set session transaction read only")))

        def queries():
            yield Query("select count(*) from rota_job")
            yield Query("delete from rota_job")

        gc.disable()  # it would close the connection at some time
        try:
            connection.run(Transaction("write", queries, use_indexes=True))
            connection.run(execute(sa.text("set session lock_wait_timeout = 10")))
            connection.run(execute(sa.text("alter table rota_job comment 'free'")))
        finally:
            gc.enable()
        comment = "select table_comment from information_schema.tables where table_schema = database() and table_name = 'rota_job'"
        assert connection.run(execute(sa.text(comment))) == [("free",)]


def test_an_open_transaction_does_not_keep_a_database_of_the_tests(mariadb_server):
    with database_on(mariadb_server) as url:
        left_open = engine_of(url).connect()
        left_open.execute(sa.text("create table charge (id integer)"))
        left_open.execute(sa.text("insert into charge values (1)"))
    left_open.invalidate()
    with pytest.raises(sa.exc.OperationalError, match="Unknown database"):
        engine_of(url).connect()


def test_tidb_is_refused(tmp_path_factory):
    for url in serve(tmp_path_factory, "--version=8.0.11-TiDB-v8.5.5"):
        with closing(open_store(url)) as store, Client(store) as client:
            for request in (store.migrate, client.status, lambda: client.submit(Call("send", {}, "mail"))):
                with pytest.raises(UsageError, match=r"is TiDB \(8.0.11-TiDB-v8.5.5\).* use Postgres"):
                    request()
