"""Runs every code block of the README and of each page in docs/, from top to bottom.

A page has an empty folder, an empty store and an empty vhost. Its Python blocks share a namespace. A block that begins with a
file name (`# billing.py`) is saved as that file. `rota dev`, and processes that a shell block starts with `&`, run until the page
ends.

    <!-- test: until COMMAND -->    runs the command again and again, until it succeeds, before the next block
    <!-- test: skip REASON -->      only checks the syntax of the next block
"""

from __future__ import annotations

import ast
import asyncio
import doctest
import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pytest
import rota
from rota.sched.model.names import HandlerRow
from sqlalchemy import text

from tests.conftest import BOUND

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
BLOCK = re.compile(r"^(?:<!-- test: (until|skip) (.+?) -->\n+)?^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FILE = re.compile(r"# ([\w/]+\.\w+)\n")


def name_of(page: Path) -> str:
    return str(page.relative_to(ROOT))


class Shell:
    """Runs commands in the folder of a page."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._log = folder / ".log"
        self._groups: list[int] = []

    def run(self, commands: str) -> int:
        """Returns the exit code. Background processes go on."""
        with self._log.open("ab") as log:
            bash = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", commands],
                cwd=self._folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._groups.append(bash.pid)
        return bash.wait(BOUND)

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
    for name in set(sys.modules) - before:
        if str(tmp_path) in (getattr(sys.modules[name], "__file__", None) or ""):
            del sys.modules[name]


def check_syntax(language: str, code: str, where: str) -> None:
    if language == "python":
        ast.parse(code, where)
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


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_code_block_runs(page, folder, monkeypatch, request):
    blocks = list(BLOCK.finditer(page.read_text(encoding="utf-8")))
    if any(block[3] in {"python", "sh"} for block in blocks):
        monkeypatch.setenv("ROTA_STORE", request.getfixturevalue("store_url"))
        monkeypatch.setenv("ROTA_BROKER", request.getfixturevalue("broker_url"))
    scope: dict[str, Any] = {"__name__": "page"}
    shell = Shell(folder)
    try:
        for block in blocks:
            note, text, language, code = block.groups()
            where = f"{name_of(page)}, line {block.string[: block.start(4)].count(chr(10))}"
            if note == "skip":
                check_syntax(language, code, where)
                continue
            if note == "until":
                end = time.monotonic() + BOUND
                while shell.run(text):
                    assert time.monotonic() < end, f"{where}: `{text}` never succeeded\n{shell.output()}"
                    time.sleep(0.2)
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


def test_the_examples_of_the_python_reference_run(store_url):
    """Blocks that follow a heading are signatures."""
    page = (ROOT / "docs" / "reference" / "python.md").read_text(encoding="utf-8")
    examples = re.findall(r"^[^#\n][^\n]*\n\n```py\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert len(examples) > 10
    refresh = rota.App("billing").handler(name="refresh")(lambda: None)
    with rota.Client.open(store_url) as client:
        rows = [HandlerRow(name, "billing", "billing", {}) for name in ("refresh", "send_invoice")]
        client.run(client.store.announce(rows, ["billing"]))
        scope = {name: getattr(rota, name) for name in rota.__all__}
        scope |= {"client": client, "refresh": refresh, "poll": refresh, "text": text, "datetime": datetime}
        scope |= {"customer": "Ada", "response": SimpleNamespace(status_code=200)}
        for example in examples:
            code = example.replace("postgresql://rota:secret@127.0.0.1/rota", store_url)
            done = eval(compile(code, code, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope)
            if done is not None:
                asyncio.run(done)
            scope["client"] = client
