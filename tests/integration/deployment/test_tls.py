"""Schedulers and workers on a Postgres and a RabbitMQ that accept only TLS with client certificates."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import psycopg
import pytest
from rota import BrokerClient, Call, Unreachable
from servers import process
from servers.management import Management

from tests import roles
from tests.conftest import BOUND, migrate_with_roles
from tests.integration.conftest import fleet_on

if TYPE_CHECKING:
    from collections.abc import Callable


FILES = ("ca.pem", "server.pem", "server.key")
POSTGRES = {"ssl_ca_file": "ca.pem", "ssl_cert_file": "server.pem", "ssl_key_file": "server.key", "ssl": "on"}
RABBITMQ = {"cacertfile": "ca.pem", "certfile": "server.pem", "keyfile": "server.key"}


class Servers(NamedTuple):
    store: str
    broker: str
    connections: Callable[[], list[str]]
    """Returns `true` for each connection to RabbitMQ that uses TLS, and `false` for the others."""


def certify(folder: Path, name: str, subject: str, *options: str) -> None:
    """Creates a certificate and its key."""
    words = ["-subj", f"/CN={subject}", "-keyout", f"{name}.key", "-out", f"{name}.pem", *options]
    kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"]
    kind += [
        "-addext",
        "keyUsage=critical,digitalSignature,keyCertSign",
    ]  # without it, Python 3.13 rejects the authority
    subprocess.run(["openssl", "req", "-x509", *kind, *words], cwd=folder, capture_output=True, check=True)


@pytest.fixture
def certificates(tmp_path: Path) -> Path:
    """A folder with a certificate authority, and the certificates of `localhost` and of each Postgres role."""
    if not shutil.which("openssl"):
        pytest.skip("openssl is not installed")
    folder = tmp_path / "certificates"
    folder.mkdir()
    certify(folder, "ca", "Test CA")
    certify(folder, "other-ca", "Other CA")
    signed = ("-CA", "ca.pem", "-CAkey", "ca.key", "-addext")
    certify(folder, "server", "localhost", *signed, "subjectAltName=DNS:localhost")
    for name, role in (("client", "rota"), ("scheduler", roles.role("owner")), ("worker", roles.role("worker"))):
        certify(folder, name, role, *signed, "subjectAltName=DNS:client")
    return folder


def secure_postgres(server, certificates):
    """Makes a server reject connections without TLS and a client certificate. Returns its port."""
    data = server.data.resolve()
    for name in FILES:
        copy = shutil.copy(certificates / name, data)
        shutil.chown(copy, data.stat().st_uid)
        Path(copy).chmod(0o600)
    with psycopg.connect(server.url, autocommit=True) as connection:
        for name, value in POSTGRES.items():
            connection.execute(f"alter system set {name} = '{value}'")
        (data / "pg_hba.conf").write_text("hostssl all all all scram-sha-256 clientcert=verify-full\n")
        connection.execute("select pg_reload_conf()")
    return server.port("postgres")


def secure_rabbitmq(node, certificates):
    """Restarts a node with a second port, which needs TLS and a client certificate. Returns the port."""
    port = process.free_port()
    for name in FILES:
        shutil.copy(certificates / name, node.folder)
    files = {f"ssl_options.{option}": f"{node._home() / name}" for option, name in RABBITMQ.items()}
    rules = {"ssl_options.verify": "verify_peer", "ssl_options.fail_if_no_peer_cert": "true"}
    node.configuration |= {"listeners.ssl.default": f"127.0.0.1:{port}", **files, **rules}
    node.reload()
    return port


@pytest.fixture
def servers(make_postgres, make_rabbitmq, certificates) -> Servers:
    server, node = make_postgres(), make_rabbitmq()
    migrate_with_roles(server.url)
    management = Management(node.url, node.management_url)
    assert process.wait_until(management.answers, BOUND, every=0.5)
    management.create_user("member", "/", **roles.permissions("schedulers, workers"))
    store, broker = secure_postgres(server, certificates), secure_rabbitmq(node, certificates)
    ca, certificate, key = (certificates / name for name in ("ca.pem", "client.pem", "client.key"))
    return Servers(
        f"postgresql://rota:rota@localhost:{store}/rota?sslmode=verify-full&sslrootcert={ca}&sslcert={certificate}&sslkey={key}",
        f"amqps://member:member@localhost:{broker}/?cacertfile={ca}&certfile={certificate}&keyfile={key}",
        lambda: node.ctl("list_connections", "--silent", "ssl").split(),
    )


async def submit_over(url):
    async with BrokerClient.open(url, timeout=BOUND) as client:
        await client.submit(Call("noop", {}))


def test_all_connections_of_nodes_work_with_tls_and_others_are_refused(servers, tmp_path):
    with fleet_on(servers.store, servers.broker, tmp_path) as fleet:
        for kind in ("scheduler", "worker"):  # the certificate must name the role
            fleet.start(kind, "--store", fleet.env_of(kind)["ROTA_STORE"].replace("/client.", f"/{kind}."))
        fleet.until_working()
        for handler in ("effect", "aeffect", "isolated_effect"):
            fleet.rota("submit", handler, "--args", f'{{"key": "{handler}"}}')
            fleet.until(handler, lambda handler=handler: fleet.effects(handler))
        names = {
            name
            for (name,) in fleet.db.execute(
                "select application_name from pg_stat_activity where client_addr is not null"
            )
        }
        assert names >= {f"rota {each}" for each in ("scheduler", "listen", "heartbeat", "worker", "handlers")}
        fleet.until("two connections of each node to RabbitMQ", lambda: servers.connections() == ["true"] * 4)

        by_address = servers.broker.replace("localhost", "127.0.0.1")
        for url in (
            servers.broker,
            f"{by_address}&server_name_indication=localhost",
            f"{by_address}&verify=verify_none",
        ):
            asyncio.run(submit_over(url))
        for url in (by_address, servers.broker.replace("ca.pem", "other-ca.pem")):
            with pytest.raises(Unreachable, match=r"is not trusted.*was not stored"):
                asyncio.run(submit_over(url))

        right = dict(fleet.env)
        for wrong in (("localhost", "127.0.0.1"), ("ca.pem", "other-ca.pem")):
            fleet.env |= {name: right[name].replace(*wrong) for name in ("ROTA_STORE", "ROTA_BROKER")}
            assert "certificate" in fleet.rota("status", code=3)
            fleet.env["ROTA_STORE"] = right["ROTA_STORE"]
            assert "certificate verify failed" in fleet.doctor()[1]["broker"]["text"]
