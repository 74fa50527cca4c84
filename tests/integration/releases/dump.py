"""Writes the dumps of a release: its nodes fill each kind of store that it has with `dumped_app.py`, and are killed.

python tools/services.py run -- .venv/bin/python -m tests.integration.releases.dump 0.6.0
"""

import os
import re
import socket
import sqlite3
import subprocess
import sys
import tempfile
import tomllib
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import urlsplit

from servers import Services
from servers.databases import create_database, drop_database
from servers.management import Management

from tests import previous
from tests.conftest import ROOT
from tests.sql_servers import database_on
from tests.vhosts import Vhosts
from tests.waiting import BOUND, until

HERE = Path(__file__).parent


def empty_store(kind, folder, stack):
    if kind == "sqlite":
        return f"sqlite:///{folder}/jobs.db"
    if kind == "mariadb":
        server = stack.enter_context(Services(ROOT).use_mariadb())
        return stack.enter_context(database_on(server, "character set utf8mb4"))
    server, name = os.environ["ROTA_TEST_STORE"], f"dump_{os.getpid()}"
    url = create_database(server, name)
    stack.callback(drop_database, server, name)
    return url


def fill(folder, store, broker):
    env = os.environ | {"ROTA_STORE": store, "ROTA_BROKER": broker, "PYTHONPATH": str(folder / "app")}
    rota = folder / ".venv/bin/rota"
    subprocess.run([rota, "migrate"], env=env, check=True)
    with ExitStack() as stack:
        for words in (["scheduler"], ["worker", "dumped_app:app", "--concurrency", "8"]):
            stack.callback(stack.enter_context(subprocess.Popen([rota, *words], env=env)).kill)
        first = [rota, "submit", "echo", "--args", '{"value": "first"}', "--key", "first"]
        until(lambda: not subprocess.run(first, env=env, check=False).returncode, "the worker")
        subprocess.run([folder / ".venv/bin/python", "-m", "dumped_app"], env=env, check=True, timeout=BOUND)


def script(kind, url):
    """The SQL that creates the store again."""
    place = urlsplit(url)
    if kind == "sqlite":
        with closing(sqlite3.connect(place.path[1:])) as db:
            return "\n".join(db.iterdump()) + "\n"
    if kind == "mariadb":
        options = ["--no-defaults", "--compact", "--hex-blob", "--default-character-set=utf8mb4", "--user=root"]
        command = ["mariadb-dump", *options, f"--host={place.hostname}", f"--port={place.port}", place.path[1:]]
    else:
        command = ["pg_dump", "--inserts", "--no-owner", "--no-privileges", url]
    text = subprocess.check_output(command, text=True)
    # Only the programs' own clients understand their commands, and the comments only repeat the statements. Other empty lines
    # stay, because they can be part of a function or a value.
    return re.sub(r"(?m)^\n*(\\\w+ .*|/\*M?!999999.*|--( (Name|Data|Dumped|PostgreSQL)\b.*)?)\n+", "", text)


def main(version):
    management = Management(os.environ["ROTA_TEST_BROKER"], os.environ["ROTA_TEST_BROKER_MANAGEMENT"])
    with tempfile.TemporaryDirectory() as name, closing(Vhosts(management)) as vhosts:
        folder = Path(name).resolve()
        previous.unpack(folder, version)
        previous.install(folder)
        (folder / "app").mkdir()
        (folder / "app/dumped_app.py").write_bytes((HERE / "dumped_app.py").read_bytes())
        project = tomllib.loads((folder / "pyproject.toml").read_text(encoding="utf-8"))["project"]
        pip = [folder / ".venv/bin/python", "-I", "-m", "pip", "install", "--quiet"]
        subprocess.run([*pip, *project["dependencies"]], check=True)  # an old release may need older versions
        kinds = project.get("entry-points", {}).get("rota.stores", ["postgres"])
        for kind in sorted({"postgres", "sqlite", "mariadb"}.intersection(kinds)):
            with ExitStack() as stack:
                store = empty_store(kind, folder, stack)
                fill(folder, store, stack.enter_context(vhosts.lend(declared=False)))
                text = script(kind, store).replace(str(folder), "/srv").replace(sys.base_prefix, "/usr")
            text = re.sub(rf"\b{re.escape(socket.gethostname())}\b", "host", text)
            (HERE / "dumps" / f"{version}-{kind}.sql").write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1])
