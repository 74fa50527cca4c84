"""URLs of Postgres and RabbitMQ as providers, SQLAlchemy and Celery write them."""

import pytest
from psycopg.conninfo import conninfo_to_dict
from rota import UsageError
from rota.sched.base.masks import mask
from rota.sched.base.urls import Tls, parse_broker
from rota.sched.broker import open_broker
from rota.sched.store import open_store


@pytest.mark.parametrize(
    ("options", "meant"),
    [
        ("ssl=require", {"sslmode": "require"}),
        ("ssl=true", {"sslmode": "require"}),
        ("sslmode=verify-full&ssl=true", {"sslmode": "verify-full"}),
        ("sslMode=VERIFY_CA&ssl_ca=%2Fca.pem", {"sslmode": "verify-ca", "sslrootcert": "/ca.pem"}),
        ("sslmode=require&sslaccept=strict", {"sslmode": "verify-full"}),
        ("host=127.0.0.2:1&host=127.0.0.3", {"host": "127.0.0.2,127.0.0.3", "port": "1,5432"}),
        ("host=127.0.0.2&host=127.0.0.3&port=7", {"host": "127.0.0.2,127.0.0.3", "port": "7"}),
        ("sslmode=no-verify", {"sslmode": "require"}),
        ("pgbouncer=true&connection_limit=1&schema=public&prepared_statement_cache_size=0", {}),
        ("options=-c%20role%3Dx&channel_binding=require", {"options": "-c role=x", "channel_binding": "require"}),
    ],
)
def test_the_options_of_other_clients_reach_libpq(options, meant):
    store = open_store(f"postgresql+asyncpg://127.0.0.1/jobs?{options}")
    assert conninfo_to_dict(store.url) == {"host": "127.0.0.1", "dbname": "jobs", **meant}


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("postgresql://127.0.0.1/jobs?sslfactory=x", "no connection option 'sslfactory'"),
        ("postgresql://127.0.0.1/jobs?schema=shop", "search_path"),
        ("postgresql://127.0.0.1/jobs?ssl=maybe", "ssl=maybe is unknown"),
        ("postgresql://127.0.0.1/jobs?ssl=require&sslmode=disable", "contradict"),
        ("jdbc:postgresql://127.0.0.1/jobs", "Begin the URL with postgresql://"),
        ("db+mysql://127.0.0.1/jobs", "Begin the URL with mysql://"),
        ("postgis://127.0.0.1/jobs", "Begin the URL with postgresql://"),
    ],
)
def test_the_refusal_of_a_store_names_the_option_or_scheme(url, message):
    with pytest.raises(UsageError, match=message):
        open_store(url)


@pytest.mark.parametrize(
    ("url", "port", "tls"),
    [
        ("pyamqp://guest@127.0.0.1//", 5672, None),
        ("amqp://127.0.0.1:5673//", 5673, None),
        ("librabbitmq://127.0.0.1", 5672, None),
        ("pyamqp://127.0.0.1//;pyamqp://127.0.0.2//", 5672, None),
        ("pyamqp://127.0.0.1//?ssl=1", 5671, Tls()),
        ("amqp://127.0.0.1/?ssl=false", 5672, None),
        ("amqps://127.0.0.1//?ssl_cert_reqs=CERT_REQUIRED&ssl_ca_certs=ca.pem", 5671, Tls(ca_file="ca.pem")),
        ("amqps://127.0.0.1?ssl_cert_reqs=none&ssl_certfile=c&ssl_keyfile=k", 5671, Tls(None, "c", "k", verify=False)),
        ("amqps://127.0.0.1?cafile=ca.pem&no_verify_ssl=0", 5671, Tls(ca_file="ca.pem")),
    ],
)
def test_the_brokers_of_celery_and_aio_pika_are_read(url, port, tls):
    address = parse_broker(url)
    assert (address.host, address.port, address.vhost, address.tls) == ("127.0.0.1", port, "/", tls)
    assert type(open_broker(url)) is type(open_broker("amqp://127.0.0.1"))


@pytest.mark.parametrize(
    "url",
    [
        "amqps://127.0.0.1?ssl=0",
        "pyamqp://127.0.0.1?ssl_ca_certs=x",
        "amqps://127.0.0.1?verify=verify_peer&no_verify_ssl=1",
    ],
)
def test_a_broker_never_gets_weaker_tls_than_an_option_asks_for(url):
    with pytest.raises(UsageError, match=r"contradict|only amqps"):
        parse_broker(url)


def test_the_password_of_a_key_is_masked():
    assert "hunter" not in mask("mysql://127.0.0.1/jobs?ssl_key_password=hunter&sslKeyPassword=hunter")
