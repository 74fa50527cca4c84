"""The SQL store takes URLs as providers and other libraries write them."""

from contextlib import closing

import pytest
import sqlalchemy as sa
from rota import Client, UsageError
from rota.sched.store import open_store
from rota.sched.store.sql.drivers import Address


@pytest.mark.parametrize(
    ("options", "mode"),
    [
        ("", "PREFERRED"),
        ("ssl-mode=REQUIRED", "REQUIRED"),
        ("sslMode=verify_identity", "VERIFY_IDENTITY"),
        ("sslmode=verify-ca", "VERIFY_CA"),
        ("ssl-mode=REQUIRED&ssl-ca=ca.pem", "VERIFY_CA"),
        ("ssl_ca=ca.pem", "VERIFY_IDENTITY"),
        ("ssl_ca=ca.pem&ssl_check_hostname=false", "VERIFY_CA"),
        ("ssl_cert=own.pem&ssl_key=own.key", "REQUIRED"),
        ("ssl_verify_cert=true&ssl_verify_identity=true", "VERIFY_IDENTITY"),
        ("ssl=true", "VERIFY_IDENTITY"),
        ('ssl={"rejectUnauthorized":true}', "VERIFY_IDENTITY"),
        ("sslaccept=strict", "VERIFY_IDENTITY"),
        ("tls=skip-verify", "REQUIRED"),
        ("useSSL=true&requireSSL=false", "REQUIRED"),
        ("ssl_disabled=false", "PREFERRED"),
        ("ssl_disabled=True", "DISABLED"),
    ],
)
def test_tls_options_ask_for_a_mode(options, mode):
    address = Address(f"mysql://rota@127.0.0.1/jobs?charset=utf8mb4&{options}")
    assert address.tls.mode.name == mode
    assert address.for_driver(asyncio=True).query == address.for_driver(asyncio=False).query == {"charset": "utf8mb4"}


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("mysql://127.0.0.1/jobs?ssl-mode=on", "ssl-mode=on is unknown"),
        ("mysql://127.0.0.1/jobs?ssl=false&ssl-mode=REQUIRED", "contradict"),
        ("mysql://127.0.0.1/jobs?ssl=true&ssl=false", "ssl twice"),
        ("mysql://127.0.0.1/jobs?serverTimezone=UTC", "no option serverTimezone"),
        ("mysql://127.0.0.1/jobs?connect_timeout=5s", "wrong value"),
        ("mysql://127.0.0.1,127.0.0.2/jobs", "several hosts"),
        ("mysql+mysqlconnector://127.0.0.1/jobs?ssl-mode=REQUIRED", "no option ssl-mode"),
        ("mysql+nothing://127.0.0.1/jobs", "no driver 'nothing'"),
        ("sqlite://data/jobs.db", "needs a file"),
    ],
)
def test_a_refusal_names_its_cause(url, message):
    with pytest.raises(UsageError, match=message):
        open_store(url).engine("test", 1)


@pytest.mark.parametrize("scheme", ["mysql", "mysql+pymysql", "mariadb+aiomysql"])
def test_a_url_names_one_driver_and_gets_both(scheme):
    store = open_store(f"{scheme}://127.0.0.1/jobs?read_timeout=5")
    assert (store.engine("test", 1).driver, store.async_engine("test", 1).driver) == ("pymysql", "aiomysql")


@pytest.mark.parametrize(
    "url",
    [
        "sqlite+aiosqlite:///{}/jobs.db",
        "sqlite+pysqlite:///{}/jobs.db",
        "sqlite:///file:{}?mode=memory&cache=shared&uri=true",
    ],
)
async def test_sqlite_works_with_either_driver_and_in_memory(url, tmp_path):
    with closing(open_store(url.format(tmp_path))) as store:
        store.migrate()
        engine = store.async_engine("test", 1)
        async with engine.connect() as connection:
            assert await connection.scalar(sa.text("select count(*) from rota_job")) == 0
        await engine.dispose()
        with Client(store) as client:
            assert list(client.jobs()) == []
