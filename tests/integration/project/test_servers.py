"""The servers that the tests rely on."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pika
import psycopg
import pytest
from servers import Postgres, RabbitMQ, process

pytestmark = pytest.mark.empty_vhost


def test_an_empty_database_has_no_rota_schema(empty_store_url: str) -> None:
    with psycopg.connect(empty_store_url) as connection:
        assert connection.execute("SELECT to_regnamespace('rota') IS NULL").fetchone() == (True,)


def test_every_vhost_is_a_new_one(make_vhost: Callable[[], str]) -> None:
    assert make_vhost() != make_vhost()


def test_a_quorum_queue_can_be_declared_in_a_fresh_vhost(broker_url: str) -> None:
    connection = pika.BlockingConnection(pika.URLParameters(broker_url))
    connection.channel().queue_declare("rota.q.mail", durable=True, arguments={"x-queue-type": "quorum"})
    connection.close()


async def test_async_tests_are_run() -> None:
    await asyncio.sleep(0)
    assert asyncio.get_running_loop().is_running()


@pytest.mark.tier("long")
def test_the_tests_of_an_xdist_group_run_in_one_process(tmp_path: Path) -> None:
    (tmp_path / "test_group.py").write_text(
        "import os, pathlib, pytest\n"
        "@pytest.mark.xdist_group('group')\n"
        "@pytest.mark.parametrize('number', range(20))\n"
        "def test_worker(number):\n"
        f"    pathlib.Path({str(tmp_path)!r}, os.environ['PYTEST_XDIST_WORKER']).touch()\n",
        encoding="utf-8",
    )
    pytest_ = Path(sys.executable).parent / "pytest"
    outer = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    options = ["-q", "-n", "2", "--dist", "loadgroup", "--rootdir", tmp_path, "-c", os.devnull]
    subprocess.run([pytest_, *options, tmp_path], cwd=tmp_path, env=outer, check=True, capture_output=True)
    assert len(list(tmp_path.glob("gw*"))) == 1


def test_committed_rows_survive_a_crash_of_postgres(make_postgres: Callable[..., Postgres]) -> None:
    server = make_postgres()
    with psycopg.connect(server.url) as connection:
        connection.execute("CREATE TABLE kept (n int)")
        connection.execute("INSERT INTO kept VALUES (1)")
    server.crash()
    assert not server.running
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(server.url)
    server.start()
    with psycopg.connect(server.url) as connection:
        assert connection.execute("SELECT n FROM kept").fetchone() == (1,)


@pytest.mark.tier("repeat")  # as in tests/broker/test_outages.py
def test_a_killed_broker_restarts_with_the_same_url(node: RabbitMQ) -> None:
    url = node.url
    node.crash()
    assert not node.running
    node.start()
    assert node.url == url
    pika.BlockingConnection(pika.URLParameters(url)).close()


def test_a_chosen_port_is_not_chosen_again_before_its_server_listens(monkeypatch: pytest.MonkeyPatch) -> None:
    first = process.free_port()
    monkeypatch.setattr(process, "PORTS", range(first, first + 1))
    with pytest.raises(OSError, match="no free port"):
        process.free_port()
