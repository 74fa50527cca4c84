"""Connections to the servers of the SQL store."""

import secrets
from contextlib import contextmanager, suppress

import pymysql
import pytest
import sqlalchemy as sa


def engine_of(url, **options):
    """An engine as a user creates it, with the defaults of the database and the driver."""
    url = sa.make_url(url)
    driver = {"postgresql": "+psycopg", "sqlite": ""}.get(url.drivername, "+pymysql")
    return sa.create_engine(url.set(drivername=url.drivername + driver), poolclass=sa.NullPool, **options)


@contextmanager
def database_on(server, options=""):
    """Yields the URL of a new database on a MariaDB or MySQL server, and drops it afterwards, with its connections."""
    name, engine = f"rota_{secrets.token_hex(4)}", engine_of(server)
    with engine.begin() as connection:
        connection.execute(sa.text(f"create database {name} {options}"))
    yield sa.make_url(server).set(database=name).render_as_string(hide_password=False)
    with engine.begin() as connection:
        # The drop would wait for a day if a connection has an open transaction.
        users = sa.text("select id from information_schema.processlist where db = :name")
        for user in connection.scalars(users, {"name": name}).all():
            with suppress(sa.exc.DBAPIError):  # it has ended by itself
                connection.execute(sa.text(f"kill {user}"))
        connection.execute(sa.text(f"drop database {name}"))


@contextmanager
def one_default_tls_context():
    """Lets PyMySQL's connections without TLS options share a context. Each would read all certificates of the system again."""
    create = pymysql.Connection._create_ssl_ctx
    default = create(None, {})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pymysql.Connection, "_create_ssl_ctx", lambda self, tls: create(self, tls) if tls else default)
        yield
