"""The example in docs/examples/shop, on real servers and with `rota dev`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import threading
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
import sqlalchemy as sa
from rota import Client
from rota.sched.base.errors import RotaError
from rota.sched.store import open_store
from sqlalchemy.orm import Session

from tests import forks, roles
from tests.conftest import BOUND, ROOT
from tests.integration.conftest import ROTA
from tests.waiting import until

if TYPE_CHECKING:
    from collections.abc import Callable

pytestmark = pytest.mark.empty_vhost

EXAMPLE = ROOT / "docs" / "examples" / "shop"


class Partners:
    """The services that the shop calls. The first request for a mail fails."""

    def __init__(self) -> None:
        partners = self
        self.seen: list[tuple[str, dict[str, object], str]] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                first = not any(path == self.path for path, _, _ in partners.seen)
                partners.seen.append((self.path, body, self.headers["Idempotency-Key"]))
                self.send_response(503 if first and self.path == "/mail" else 204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever).start()

    def calls(self, path: str) -> Counter[str]:
        """The number of requests to `path`, by idempotency key."""
        return Counter(key for each, _, key in self.seen if each == path)


@pytest.fixture
def partners():
    found = Partners()
    yield found
    found.server.shutdown()
    found.server.server_close()


@pytest.fixture
def nodes(tmp_path, monkeypatch, partners):
    """Starts `rota` in a copy of the example, in the background."""
    folder = tmp_path / "shop"
    shutil.copytree(EXAMPLE, folder)
    monkeypatch.syspath_prepend(str(folder))
    monkeypatch.setenv("SHOP_SERVICES", f"http://127.0.0.1:{partners.server.server_port}")
    monkeypatch.setenv("PYTHONPATH", str(folder))
    started: list[forks.Process] = []

    def start(*command: str, **env: str) -> forks.Process:
        with (tmp_path / "log").open("ab") as log:
            process = forks.start([ROTA, *command], os.environ | env, log, log, cwd=folder)
        started.append(process)
        return process

    def answer(condition: Callable[[], Any]) -> Any:
        with suppress(RotaError):  # `rota dev` may still be creating its store
            return condition()

    def tail() -> str:
        return (tmp_path / "log").read_text(errors="replace")[-4000:]

    start.folder, start.until = folder, lambda condition: until(lambda: answer(condition), report=tail)
    yield start
    for process in started:
        process.kill()
        process.wait()
    for name in ("shop", "orders"):
        sys.modules.pop(name, None)


@pytest.fixture(params=["servers", "embedded"])
def store(request, nodes, monkeypatch):
    """The URL of a store in which the shop runs."""
    if request.param == "servers":
        url = request.getfixturevalue("store_url")
        # The administrator is named like Rota's schema, and would create the tables of the shop there.
        monkeypatch.setenv("PGOPTIONS", "-c search_path=public")
        monkeypatch.setenv("ROTA_STORE", url)
        monkeypatch.setenv("ROTA_BROKER", request.getfixturevalue("broker_url"))
        nodes("scheduler", ROTA_STORE=roles.as_role("owner", url))
        nodes("worker", "shop:app", ROTA_STORE=roles.as_role("worker", url))
        return url
    nodes("dev", "shop.py")
    return f"sqlite:///{nodes.folder}/.rota/dev.db"


@pytest.fixture
def engine(store):
    """A pool of connections for the tables of the shop."""
    found = open_store(store).engine("shop", 2)
    yield found
    found.dispose()


@pytest.mark.tier("long")
def test_each_job_of_the_shop_runs(store, engine, nodes, partners):
    from orders import place_order  # noqa: PLC0415 - the fixture `nodes` puts it on the path
    from shop import import_products, notify  # noqa: PLC0415

    with Client.open(store) as client:
        nodes.until(lambda: "poll_returns" in client.run(client.store.handlers()))

        def rows(table):
            with engine.connect() as connection:
                return connection.execute(sa.text(f"select * from {table}")).all()

        with engine.begin() as connection:
            for statement in (nodes.folder / "tables.sql").read_text().split(";")[:-1]:
                connection.execute(sa.text(statement))
        with Session(engine) as session:
            place_order(session, client, 1, 4200)
            session.commit()
            place_order(session, client, 2, 100)
            session.rollback()
        nodes.until(lambda: rows("purchase") == [(1, 4200, "invoiced")])
        assert [*partners.calls("/payments").values()] == [1]
        assert [*partners.calls("/mail").values()] == [2], "the first one failed"

        jobs = client.submit_many([import_products.call(1000), *(notify.call("acme", f"event {n}") for n in range(20))])
        assert [client.wait(job, BOUND) for job in jobs] == ["1000 products", *[None] * 20]
        assert (len(partners.calls("/products")), len(partners.calls("/hooks/acme"))) == (10, 20)

        for name in ("nightly-report", "poll-returns"):
            client.wait(nodes.until(lambda name=name: client.trigger(name)).key, BOUND)
        assert [cents for _, cents in rows("report")] == [4200]
        assert partners.calls("/returns")


DJANGO = """
import os, urllib.parse
from django.conf import settings

url = urllib.parse.urlsplit(os.environ["ROTA_STORE"])
database = {"NAME": url.path[1:], "HOST": url.hostname, "PORT": url.port, "USER": url.username, "PASSWORD": url.password}
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}}, ROTA={"STORE": url.geturl()}
)

from django_orders import place_order

place_order(3, 700)
"""


def installed(folder):
    """Installs the packages for Node. Returns whether that worked."""
    with suppress(FileNotFoundError, subprocess.TimeoutExpired):
        command = ["npm", "ci", "--no-audit", "--no-fund", "--fetch-retries=0"]
        return not subprocess.run(command, cwd=folder, check=False, timeout=BOUND).returncode
    return False


@pytest.mark.tier("long")
@pytest.mark.parametrize("store", ["servers"], indirect=True)
def test_django_and_node_submit_jobs(store, nodes, partners):
    with Client.open(store) as client, psycopg.connect(store, autocommit=True) as database:
        database.execute((nodes.folder / "tables.sql").read_text())
        subprocess.run([forks.program("python"), "-c", DJANGO], cwd=nodes.folder, check=True, timeout=BOUND)
        nodes.until(lambda: database.execute("select state from purchase where id = 3").fetchone() == ("invoiced",))

        if not installed(nodes.folder):
            pytest.skip("Node is missing, or npm cannot install its packages")
        nodes.until(lambda: "notify" in client.run(client.store.handlers()))

        def node(*words):
            return subprocess.check_output(["node", "notify.mjs", *words], cwd=nodes.folder, timeout=BOUND, text=True)

        for _ in range(2):
            assert (
                node("import-1", "import_products", '{"count": 100}')
                == "succeeded 100 products\nits state is succeeded\n"
            )
        died, state = node("charge-9", "charge", '{"order": 9, "cents": 0}').splitlines()
        assert (died.startswith("dead "), "order 9 costs nothing" in died, state) == (
            True,
            True,
            "its state is discarded",
        )
    assert sum(partners.calls("/products").values()) == 1
