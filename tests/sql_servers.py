"""A database in MariaDB, or in the MySQL server of ROTA_TEST_MYSQL. Import the fixture into the module that needs it."""

import os
import secrets
from contextlib import contextmanager

import pytest
import sqlalchemy as sa
from servers import MariaDB

from tests.conftest import own


def engine_of(url, **options):
    """An engine as a user creates it, with the defaults of the database and the driver."""
    url = sa.make_url(url)
    driver = {"postgresql": "+psycopg", "sqlite": ""}.get(url.drivername, "+pymysql")
    return sa.create_engine(url.set(drivername=url.drivername + driver), poolclass=sa.NullPool, **options)


@pytest.fixture(scope="module")
def mariadb_url(tmp_path_factory):
    with contextmanager(own)(MariaDB, tmp_path_factory.mktemp("mariadb")) as start:
        server, name = sa.make_url(os.environ.get("ROTA_TEST_MYSQL") or start().url), f"rota_{secrets.token_hex(4)}"
        with engine_of(server).begin() as connection:
            connection.execute(sa.text(f"create database {name}"))
        yield server.set(database=name).render_as_string(hide_password=False)
        with engine_of(server).begin() as connection:
            connection.execute(sa.text(f"drop database {name}"))
