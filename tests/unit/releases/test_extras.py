"""Rota is not published, so no page or message may install it by its name. A missing extra has a remedy that works."""

import re
import shlex
import sys
import tomllib
from pathlib import Path
from typing import get_args

import pytest
import rota.cli.web
import rota.web
from packaging.requirements import Requirement
from rota.cli.commands import dev
from rota.cli.commands import web as console
from rota.sched.base import extras
from rota.sched.base.errors import UsageError
from rota.sched.node import health_server
from rota.sched.node.settings import Settings
from rota.sched.store import open_store

ROOT = Path(__file__).resolve().parents[3]
DECLARED = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]
EXTRAS = get_args(extras.Extra)
BY_NAME = re.compile(
    r"""
      \brota\[[\w,. ]+\](?!\ @\ git\+)
    | \b(?:(?:pip[3x]?|uv\ tool)\ install|(?:uv|poetry|pdm)\ add|uvx|pipx\ run)\ (?:[^\s`]+\ )*?["']?rota(?![\w/\[.-]|\ @\ git\+)
    | dependencies\ =\ \[[^\]]*"rota(?![\w\[-]|\ @\ git\+)
    """,
    re.VERBOSE,
)
TEXTS = {".md", ".py", ".html", ".txt", ".toml", ".yml", ".yaml", ".service", ".conf", ".env", ".json", ""}


def texts() -> list[Path]:
    folders = [
        ROOT / name
        for name in ("docs", "api", "contrib", "sched", "workers", "cli", "compose", "bench", "deploy", "tools")
    ]
    files = [ROOT / "Makefile", *ROOT.glob("*.md"), *(file for folder in folders for file in folder.rglob("*"))]
    return [file for file in files if file.suffix in TEXTS and file.is_file() and "node_modules" not in file.parts]


def command_in(error: Exception) -> list[str]:
    return shlex.split(str(error).split("`")[1])


@pytest.mark.parametrize(
    ("text", "by_name"),
    [
        ("pip install 'rota[web]'", True),
        ("install rota[web,mysql] for a console", True),
        ("pip install -U django rota", True),
        ("uv add 'rota>=0.2'", True),
        ('dependencies = ["django", "rota"]', True),
        ("pip install '.[web]'", False),
        ("pip install 'rota @ git+https://example.com/rota.git'", False),
        ('dependencies = ["rota[web] @ git+https://example.com/rota.git"]', False),
    ],
)
def test_the_search_recognizes_an_installation_by_name(text, by_name):
    assert bool(BY_NAME.search(text)) == by_name


@pytest.mark.tier("rest")
def test_no_page_or_message_installs_rota_by_its_name():
    found = {str(file.relative_to(ROOT)): BY_NAME.findall(file.read_text(encoding="utf-8")) for file in texts()}
    assert {name: places for name, places in found.items() if places} == {}


def test_only_one_module_words_a_command_that_installs():
    code = [file for folder in ("api", "contrib", "sched", "workers", "cli") for file in (ROOT / folder).rglob("*.py")]
    assert [file.name for file in code if "pip install" in file.read_text(encoding="utf-8")] == ["extras.py"]


def test_the_readme_depends_on_rota_by_a_git_url_with_extras_that_exist():
    text = (ROOT / "README.md").read_text(encoding="utf-8")
    (for_pip,) = re.findall(r"^pip install '(rota.+)'$", text, re.MULTILINE)
    (project,) = re.findall(r"```toml\n(.+?)```", text, re.DOTALL)
    for each in map(Requirement, [for_pip, *tomllib.loads(project)["project"]["dependencies"]]):
        assert each.url.startswith("git+https://")
        assert set() < each.extras <= set(EXTRAS)


@pytest.mark.parametrize("extra", EXTRAS)
def test_the_remedy_installs_the_packages_of_the_extra_with_this_python(extra, monkeypatch):
    monkeypatch.setattr(sys, "executable", "/my apps/bin/python")
    monkeypatch.setattr(extras, "find_spec", lambda _name: True)
    words = command_in(extras.missing("this", extra))
    assert words[:4] == ["/my apps/bin/python", "-m", "pip", "install"]
    assert set(map(Requirement, words[4:])) == set(map(Requirement, DECLARED[extra]))


@pytest.mark.parametrize(
    ("uv", "start"),
    [("/bin/uv", "uv pip install --python /py"), (None, "/py -m ensurepip && /py -m pip install")],
)
def test_the_remedy_works_in_an_environment_without_pip(uv, start, monkeypatch):
    monkeypatch.setitem(sys.modules, "pip", None)
    monkeypatch.setattr(sys, "executable", "/py")
    monkeypatch.setattr("shutil.which", lambda _name: uv)
    assert f"`{start} 'prometheus-client" in str(extras.missing("this", "metrics"))


@pytest.mark.parametrize("extra", EXTRAS)
def test_an_extra_is_installed_only_with_all_its_packages(extra, monkeypatch):
    assert extras.installed(extra)
    monkeypatch.setitem(sys.modules, extras.modules(extra)[0], None)
    assert not extras.installed(extra)


@pytest.mark.parametrize(
    ("module", "extra", "use"),
    [
        ("jinja2", "web", console.load_server),
        ("jinja2", "web", lambda: rota.web.Console("sqlite:///jobs.db")),
        ("prometheus_client", "metrics", lambda: health_server.open_port("127.0.0.1:0", None, dict)),
        ("pymysql", "mysql", lambda: open_store("mysql://127.0.0.1/jobs").connection("test")),
        ("pymysql", "mysql", lambda: open_store("mariadb+pymysql://127.0.0.1/jobs").engine("test", 1)),
        ("aiomysql", "mysql", lambda: open_store("mariadb://127.0.0.1/jobs").async_engine("test", 1)),
    ],
)
def test_a_feature_without_its_extra_gives_the_remedy(module, extra, use, monkeypatch):
    monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.delitem(sys.modules, "rota.cli.web.server", raising=False)
    monkeypatch.delattr(rota.cli.web, "server", raising=False)
    with pytest.raises(UsageError) as raised:
        use()
    assert command_in(raised.value) == command_in(extras.missing("this", extra))


def test_a_missing_driver_of_the_users_choice_is_named_without_the_password(monkeypatch):
    monkeypatch.setitem(sys.modules, "MySQLdb", None)
    with pytest.raises(UsageError, match="needs the module MySQLdb") as raised:
        open_store("mariadb+mysqldb://rota:secret@127.0.0.1/jobs").connection("test")
    assert "secret" not in str(raised.value)


def test_rota_dev_runs_without_the_console_if_a_part_of_its_extra_is_missing(monkeypatch):
    monkeypatch.setitem(sys.modules, "jinja2", None)
    assert dev._open_console(Settings(web="127.0.0.1:0")) is None
