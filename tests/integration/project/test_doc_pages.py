"""Runs every code block of the README and of each page in docs/, from top to bottom.

A page has an empty folder, an empty store and an empty vhost. Its Python blocks share a namespace. A block that begins with a
file name (`# billing.py`) is saved as that file. `rota dev`, and processes that a shell block starts with `&`, run until the page
ends. Pages have the documented rights of the owner in Postgres, and of the nodes in RabbitMQ.

    <!-- test: until COMMAND -->    runs the command again and again, until it succeeds, before the next block
    <!-- test: skip REASON -->      only checks the next block with `bash -n` or mypy. Name the test that runs the block
"""

from __future__ import annotations

import ast
import asyncio
import doctest
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
from contextlib import suppress
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pika
import psycopg
import pytest
import rota
from rota.sched.client import default
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from servers import install
from sqlalchemy import text

from tests import forks, roles
from tests.conftest import BOUND
from tests.integration.conftest import ROTA
from tests.schedule import repeat
from tests.typecheck import mypy
from tests.waiting import until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.empty_vhost

ROOT = Path(__file__).resolve().parents[3]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
FIRST_PAGES = ["README.md", "docs/getting-started.md"]
BLOCK = re.compile(r"^(?:<!-- test: (until|skip) (.+?) -->\n+)?^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FILE = re.compile(r"# ([\w/]+\.\w+)\n")
BLOCK_BOUND = 6 * BOUND
"""Seconds after which a block counts as hung. A block can be a whole suite of tests, which shares the processor with this one."""
SAMPLES = {"docs/contributing/stores.md": "-k 'claimed_once or fence or dry_run'"}
"""Options for the `pytest` of pages that would repeat a whole suite."""
TOOLS = {"jq": install.jq_bin, "pg_dump": install.postgres_bin}


def name_of(page: Path) -> str:
    return str(page.relative_to(ROOT))


def skipped(page: str) -> list[str]:
    """The blocks of a page that need a test of their own."""
    return [code for note, _, _, code in BLOCK.findall((ROOT / page).read_text(encoding="utf-8")) if note == "skip"]


class Shell:
    """Runs commands in the folder of a page."""

    def __init__(self, folder: Path, *, fork: bool = False) -> None:
        self._folder = folder
        self._programs = Path(forks.program("rota") if fork else ROTA).parent
        self._log = folder / ".log"
        self._groups: list[int] = []

    def run(self, commands: str) -> int:
        """Returns the exit code. Background processes go on."""
        with self._log.open("ab") as log:
            bash = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", commands],
                cwd=self._folder,
                env={**os.environ, "PATH": f"{self._programs}{os.pathsep}{os.environ['PATH']}"},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._groups.append(bash.pid)
        try:
            return bash.wait(BLOCK_BOUND)
        except subprocess.TimeoutExpired:
            bash.kill()  # or its warning would fail a later test
            bash.wait()
            pytest.fail(f"`{commands}` has not ended\n{self.output()}")

    def output(self) -> str:
        return self._log.read_text(errors="replace")[-4000:] if self._log.exists() else ""

    def close(self) -> None:
        """Ends all background processes."""
        for number in (signal.SIGTERM, signal.SIGKILL):
            left = [group for group in self._groups if _signal(group, number)]
            end = time.monotonic() + 15
            while left and time.monotonic() < end:
                time.sleep(0.1)
                left = [group for group in left if _signal(group, 0)]


def _signal(group: int, number: int) -> bool:
    """Whether the process group still exists."""
    with suppress(ProcessLookupError):
        os.killpg(group, number)
        return True
    return False


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """An empty working directory, from which Python imports. What it imported is forgotten afterwards."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    before = set(sys.modules)
    yield tmp_path
    new = {name: sys.modules[name] for name in set(sys.modules) - before}
    # A package without `__init__.py` has only a path.
    places = {name: getattr(each, "__file__", None) or str(getattr(each, "__path__", "")) for name, each in new.items()}
    for name, place in places.items():
        if str(tmp_path) in place:
            del sys.modules[name]


@pytest.fixture(autouse=True)
def default_clients() -> Iterator[None]:
    """Closes the connections of `call.submit()`, which would stay open until the process ends."""
    yield
    default.close()


@pytest.fixture
def owner_url(store_url: str) -> str:
    """The owner's URL of a store that has existed since yesterday. The owner may create the tables of handlers."""
    url, today = roles.as_role("owner", store_url), datetime.now(UTC).date()
    with psycopg.connect(store_url) as db:
        db.execute(roles.grants("owner", db.info.dbname))  # a copy of a database lacks the grants on the original
        db.execute(f"grant create on schema public to {roles.role('owner')}")
    with psycopg.connect(url) as db:
        day = today - timedelta(days=1)
        db.execute(
            f"create table if not exists rota.history_{day:%Y%m%d} partition of rota.history"
            f" for values from ('{day} 00:00Z') to ('{today} 00:00Z')"
        )
    return url


def check(language: str, code: str, where: str) -> None:
    if language == "python":
        done = mypy("-c", f"# mypy: allow-untyped-defs, allow-untyped-calls, allow-untyped-decorators\n{code}", cwd=".")
        assert done.returncode == 0, f"{where}\n{done.stdout}"
    else:
        assert subprocess.run(["bash", "-n", "-c", code], check=False).returncode == 0, where


def run_python(code: str, scope: dict[str, Any], where: str) -> None:
    if ">>>" in code:
        test = doctest.DocTestParser().get_doctest(code, scope, where, None, None)
        test.globs = scope  # the parser has made a copy
        report: list[str] = []
        result = doctest.DocTestRunner(optionflags=doctest.ELLIPSIS).run(test, out=report.append, clear_globs=False)
        assert not result.failed, "".join(report)
    else:
        exec(compile(code, where, "exec"), scope)


@pytest.mark.parametrize(
    ("page", "options"),
    [
        *(pytest.param(page, SAMPLES.get(name_of(page), ""), id=name_of(page)) for page in PAGES),
        *(repeat(ROOT / page, "", id=f"{page}-whole") for page in SAMPLES),
    ],
)
def test_every_code_block_runs(page, options, folder, monkeypatch, request):
    if page.name in {"agents.md", "approvals.md"}:
        pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it
    monkeypatch.setenv("PYTEST_ADDOPTS", f"{options} -p no:hypothesispytest")  # it would import all of Hypothesis
    blocks = list(BLOCK.finditer(page.read_text(encoding="utf-8")))
    if any(block[3] in {"python", "sh"} for block in blocks):
        monkeypatch.setenv("ROTA_STORE", request.getfixturevalue("owner_url"))
        monkeypatch.setenv("ROTA_BROKER", request.getfixturevalue("broker_url"))
    tools = [str(find()) for name, find in TOOLS.items() if any(name in block[4] for block in blocks)]
    monkeypatch.setenv("PATH", os.pathsep.join([os.environ["PATH"], *tools]))
    scope: dict[str, Any] = {"__name__": "page"}
    shell = Shell(folder, fork=name_of(page) not in FIRST_PAGES)
    try:
        for block in blocks:
            note, text, language, code = block.groups()
            where = f"{name_of(page)}, line {block.string[: block.start(4)].count(chr(10))}"
            if note == "skip":
                check(language, code, where)
                continue
            if note == "until":
                until(lambda text=text: shell.run(text) == 0, f"`{text}` ({where})", report=shell.output)
            if language == "json":
                json.loads(code)
            elif language == "sh":
                code = f"{code.rstrip()} &" if code.startswith("rota dev ") else code
                assert shell.run(code) == 0, f"{where}\n{shell.output()}"
            elif language == "python" and (file := FILE.match(code)):
                ast.parse(code, where)
                (folder / file[1]).parent.mkdir(parents=True, exist_ok=True)
                (folder / file[1]).write_text(code, encoding="utf-8")
            elif language == "python":
                run_python(code, scope, where)
    finally:
        shell.close()


def test_the_examples_of_the_python_reference_run(owner_url, monkeypatch):
    """Blocks that follow a heading are signatures."""
    monkeypatch.setenv("ROTA_STORE", owner_url)
    monkeypatch.setattr("rota.sched.apps.app.OWN_MASKS", [])  # a mask would outlast the test
    page = (ROOT / "docs" / "reference" / "python.md").read_text(encoding="utf-8")
    examples = re.findall(r"^[^#\n][^\n]*\n\n```py\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert len(examples) > 10
    refresh = rota.App("billing").handler(name="refresh")(lambda: None)
    with rota.Client.open(owner_url) as client:
        rows = [HandlerRow(name, "billing", "billing", {}) for name in ("refresh", "send_invoice")]
        client.run(client.store.announce(rows, ["billing"]))
        scope = {name: getattr(rota, name) for name in rota.__all__}
        scope |= {"client": client, "refresh": refresh, "poll": refresh, "text": text, "datetime": datetime}
        scope |= {"customer": "Ada", "response": SimpleNamespace(status_code=200)}
        scope |= {"request_id": ContextVar("request_id", default="7f3a")}
        for example in examples:
            code = example.replace("postgresql://app:secret@127.0.0.1/app", owner_url)
            done = eval(compile(code, code, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope)
            if done is not None:
                asyncio.run(done)
            scope["client"] = client


def test_the_installation_works(folder, monkeypatch):
    """pip finds the dependencies in this checkout's environment, so it needs no network."""
    (commands,), (others,) = map(skipped, FIRST_PAGES)
    assert others.replace("\n", " && ") == commands.replace("\n", " && "), "both pages give the same commands"
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, folder)
    for name in ("api", "contrib", "sched", "workers", "cli"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    monkeypatch.setenv("PYTHONPATH", sysconfig.get_path("purelib"))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_NO_BUILD_ISOLATION", "0")  # pip inverts this value
    shell = Shell(folder)
    assert shell.run(f"{commands}.venv/bin/rota --version") == 0, shell.output()


def test_a_shell_loads_the_settings_of_the_units(folder, owner_url, broker_url):
    (commands,) = (code for code in skipped("docs/guides/deploying.md") if "set -a" in code)
    settings = (ROOT / "deploy/systemd/rota.env").read_text(encoding="utf-8")
    settings = re.sub(r"postgresql://[^']+", owner_url, re.sub(r"amqps://[^']+", broker_url, settings))
    (folder / "rota.env").write_text(settings, encoding="utf-8")
    shell = Shell(folder)
    assert shell.run(commands.replace("/etc/rota/", "./").replace("/opt/app/venv/bin/rota", ROTA)) == 0, shell.output()


@pytest.mark.tier("long")
def test_the_commands_for_rabbitmqctl_run(folder, node, owner_url, monkeypatch):
    create, _, delete = skipped("docs/guides/broker.md")
    for name, value in {**node._environment(node._load()["ports"]), "ROTA_STORE": owner_url}.items():
        monkeypatch.setenv(name, value)
    shell, port = Shell(folder), node.port("amqp")
    ctl = shlex.join(node._command("rabbitmqctl"))
    assert shell.run(create.replace("rabbitmqctl", ctl).replace(":5672", f":{port}")) == 1
    assert re.findall(r"^failed +(\w+)", shell.output(), re.MULTILINE) == ["no_scheduler", "no_worker"], shell.output()
    with pika.BlockingConnection(pika.URLParameters(f"amqp://rota:secret@127.0.0.1:{port}/rota")) as connection:
        connection.channel().queue_declare("rota.q.mail", durable=True, arguments={"x-queue-type": "quorum"})
    assert shell.run(delete.replace("rabbitmqctl", ctl)) == 0, shell.output()
    assert "successfully deleted" in shell.output()


def test_the_commands_that_follow_events_print_them(fleet):
    (commands,) = skipped("docs/guides/amqp.md")
    fleet.start("worker", "--queue", "mail")
    fleet.until_connected()
    followers = [fleet.start(*shlex.split(line)[1:]) for line in commands.splitlines()]
    jobs = []

    def printed():  # a follower misses the events before its start
        jobs.append(client.submit(Call("fail", {"times": 9}, "mail"), retry={"attempts": 1}).id)
        return all(any(job in fleet.log_of(each) for job in jobs) for each in followers)

    with rota.Client.open(fleet.store) as client:
        fleet.until("an event in each terminal", printed)
