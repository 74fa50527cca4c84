"""The table of other libraries' private parts is complete and true, and a process that lacks one refuses to start."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from functools import cache
from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from types import ModuleType

import pytest
from rota import App, BrokerClient, Client, UsageError
from rota.sched.base import private_parts
from rota.sched.base.private_parts import PARTS, Part, changed, check, has
from rota.sched.member.settings import Settings
from rota.sched.scheduler.service import Scheduler
from rota.testing import Sandbox
from rota.workers.service import Worker

ROOT = Path(__file__).parents[3]
SETTINGS = Settings(store="postgresql:///nowhere", broker="amqp://127.0.0.1/")
"""No test connects."""
LISTED = {name for part in PARTS for name in re.findall(r"\w+", re.sub(r"\(.*?\)", "", part.names))}
DOCUMENTED = {"_asdict", "_replace", "_fields", "_make", "_field_defaults", "_exit", "_mapping"}
"""Public in spite of the underscore: of named tuples, `os` and SQLAlchemy's rows."""
OWN = {
    "_app",
    "_call",
    "_callers_error",
    "_start",
    "_steps",
    "_as_on_dead",
    "_attempt",
    "_begin",
    "_do",
    "_like",
    "_commits",
    "_link",
    "_check_detours",
    "_read_notes",
    "_note_effect",
    "_note_submit",
    "_pools",
    "_queues",
    "_recipe",
    "_refuse",
    "_returns",
    "_rota_data",
    "_rota_refuse",
    "_rows",
    "_gives_up",
    "_whole",
    "_with_connection",
}
"""Rota's own names, which one of its modules uses on the objects of another."""
SELF = {"self", "cls", "super()", "type(self)"}
PUBLIC_MODULES = [
    r"aio_pika\.(abc|exceptions)",
    r"alembic\.(command|config|context|op)",
    r"asgiref\.sync",
    r"billiard\.einfo",
    r"celery\.worker\.control",
    r"logging\.handlers",
    r"celery\.(app\.(backends|defaults|task)|beat|exceptions|result|schedules|signals|states|utils\.(nodenames|time))",
    r"celery\.(backends\.base|bootsteps|platforms|utils\.(imports|saferepr)|worker(\.(consumer|request|state))?)",
    r"kombu\.(common|compression|exceptions|serialization|transport(\.base|\.virtual)?|utils(\.json|\.encoding)?)",
    r"django\.(apps|conf|urls|db|db\.transaction|db\.(backends|models)\.signals|utils|utils\.(module_loading|timezone|translation))",
    r"django\.core(\.(cache|checks|exceptions|signals|management\.base|management\.commands\.migrate))?",
    r"hypothesis\.\w+",
    r"pika\.(adapters\.asyncio_connection|channel|exceptions|frame|spec)",
    r"prometheus_client\.(core|exposition)",
    r"psycopg\.(abc|adapt|conninfo|errors|pq|pq\.abc|rows|sql|types\.json)",
    r"pydantic\.(errors|json_schema)",
    r"pydantic_core\.core_schema",
    r"pymysql\.constants(\.\w+)?",
    r"rich\.\w+",
    r"starlette\.\w+",
    r"sqlalchemy\.(dialects(\.\w+)?|event|exc|ext\.(asyncio|compiler)|orm|schema|sql\.(compiler|visitors))",
    r"collections\.abc",
    r"concurrent\.futures",
    r"http\.\w+",
    r"importlib\.\w+",
    r"multiprocessing\.(connection|process)",
    r"os\.path",
    r"unittest\.mock",
    r"urllib\.\w+",
]
"""The modules below the top of a library that its documentation describes."""


def app():
    made = App("parts")
    made.handler(name="nothing")(lambda: None)
    return made


@cache
def sources():
    files = [file for folder in ("sched", "workers", "cli") for file in (ROOT / folder).rglob("*.py")]
    return {str(file.relative_to(ROOT)): file.read_text() for file in files}


def is_private(name):
    return bool(re.fullmatch(r"_\w+", name)) and not name.endswith("__")


def is_module(package, name):
    """Whether `from package import name` gives a module."""
    return type(getattr(__import__(package, fromlist=[name]), name)) is ModuleType


def private_uses(source):
    """The private names and undocumented modules of other libraries in a source."""
    foreign, classes = {}, []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(names):
                foreign |= {each.asname or each.name: (each.name, None) for each in names}
            case ast.ImportFrom(module, names):
                foreign |= {each.asname or each.name: (module, each.name) for each in names}
            case ast.ClassDef():
                classes.append(node)
            case ast.Attribute(value, name) if is_private(name) and ast.unparse(value) not in SELF:
                yield name
            case ast.Call(ast.Name("getattr" | "setattr" | "hasattr"), [_, ast.Constant(str(name)), *_]):
                yield from filter(is_private, [name])
    foreign = {alias: place for alias, place in foreign.items() if place[0].partition(".")[0] != "rota"}
    for module, name in foreign.values():
        yield from imported(module, name)
    for node in classes:
        yield from inherited(node, foreign)


@cache
def imported(module, name):
    """What is private about `from module import name`, or about `import module`."""
    inner = f"{module}.{name}" if name and is_module(module, name) else module
    hidden = "." in inner and not any(re.fullmatch(each, inner) for each in PUBLIC_MODULES)
    return [inner] * hidden + [name] * is_private(name or "")


def inherited(node, foreign):
    """The private names that a class uses or overrides, and that a base class of another library has."""
    for base in node.bases:
        first, *rest = ast.unparse(base).partition("[")[0].split(".")
        if first not in foreign:
            continue
        names = {getattr(each, "attr", None) or getattr(each, "name", None) or "" for each in ast.walk(node)}
        if any(map(is_private, names)):
            module, name = foreign[first]
            kind = import_module(module)
            for step in filter(None, [name, *rest]):
                kind = getattr(kind, step)
            yield from (each for each in names if is_private(each) and has(kind, each))


@pytest.mark.tier("rest")
def test_the_table_has_every_private_part_that_the_source_uses():
    known = LISTED | DOCUMENTED | OWN | {part.module for part in PARTS}
    found = {(file, name) for file, source in sources().items() for name in private_uses(source) if name not in known}
    assert not found, "use a public way, or add each to PARTS in sched/base/private_parts.py, or to a list of this file"


def test_the_search_finds_each_kind_of_use():
    source = """
import psycopg._queries, threading
from psycopg import generators, sql
from json import _default_encoder
class Own(threading.Thread):
    def _bootstrap(self): self._mine, self._target, self.other._theirs, getattr(sql, "_hidden", None)
"""
    expected = "psycopg._queries psycopg.generators _default_encoder _bootstrap _target _theirs _hidden"
    assert set(private_uses(source)) == set(expected.split())


def test_the_source_uses_every_part_of_the_table():
    text = "".join(source for file, source in sources().items() if not file.endswith("private_parts.py"))
    assert not {name for name in LISTED if name not in text}


@pytest.mark.parametrize("part", PARTS, ids=lambda part: f"{part.place}.{re.match(r'[a-zA-Z_]+', part.names)[0]}")
def test_the_library_has_the_part(part):
    if part.module == "django.utils.json" and version("django") < "6":
        pytest.skip("Django 6 has added it")
    import_module("django.db.models")  # Django's modules import each other, and this one has to come first
    assert changed(part) == []


@pytest.fixture
def library(tmp_path, monkeypatch):
    """Installs version 7.1 of a library, and returns a function that checks for one part of it."""
    (tmp_path / "gadget").mkdir()
    (tmp_path / "gadget/__init__.py").touch()
    (tmp_path / "gadget/box.py").write_text(
        "class Box:\n    def __init__(self): self._lid = self.__key = 1\n    def _open(self, how, *, fast=False): ..."
    )
    (tmp_path / "gadget-7.1.dist-info").mkdir()
    (tmp_path / "gadget-7.1.dist-info/METADATA").write_text("Name: gadget\nVersion: 7.1\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(private_parts, "_passed", set())

    def needs(names, when=(), place="gadget.box:Box"):
        monkeypatch.setattr(private_parts, "PARTS", (Part(place, names, when, "Because."),))
        check()

    yield needs
    for name in ("gadget", "gadget.box"):
        sys.modules.pop(name, None)


def test_the_check_imports_no_library(library):
    library("_lid _Box__key cover|_lid _open(self,how,fast=) _open.how")
    library("_gone", when=("gadget",))
    library("_gone", when=("sys:gone",))
    library("_gone", when=None)
    library("_gone", place="not_installed.box")
    assert "gadget" not in sys.modules


@pytest.mark.parametrize("names", ["_gone", "_li", "_open(self)", "_open(self,how,slow=)", "_open.why"])
def test_the_error_names_the_library_its_version_the_part_and_the_remedy(library, names):
    import_module("gadget.box")
    with pytest.raises(UsageError, match=rf"gadget 7\.1, where gadget\.box\.Box has no {re.escape(names)}: go back"):
        library(f"_lid _Box__key {names}")


@pytest.mark.parametrize("place", ["gadget.box:Box", "gadget.box:Gone", "gadget.gone:Box"])
def test_the_check_finds_a_loss_in_a_library_that_is_imported_later(library, place):
    with pytest.raises(UsageError, match="has no _gone"):
        library("_gone", place=place)


@pytest.mark.parametrize(
    ("place", "name", "start"),
    [
        ("psycopg.generators", "send", lambda: Client.open("postgresql:///nowhere")),
        ("pymysql.connections:Connection", "_read_ok_packet", lambda: Client.open("mysql://a@127.0.0.1/nowhere")),
        ("sqlalchemy:Connection", "_commit_impl", lambda: Sandbox(app()).close()),
        ("pika.connection:Connection", "_terminate_stream", lambda: Scheduler(SETTINGS)),
        ("asyncio:Handle", "_run", lambda: Worker(SETTINGS, app())),
        ("aio_pika.connection", "make_url", lambda: BrokerClient.open(SETTINGS.broker)),
    ],
    ids=["postgres", "mysql", "sandbox", "scheduler", "worker", "amqp"],
)
def test_a_start_without_a_part_is_refused(monkeypatch, place, name, start):
    module, _, kind = place.partition(":")
    monkeypatch.delattr(getattr(import_module(module), kind) if kind else import_module(module), name)
    monkeypatch.setattr(private_parts, "_passed", set())
    with pytest.raises(UsageError, match=f"has no {name}"):
        start()


def test_the_check_of_a_worker_imports_nothing():
    program = """
import sys, rota.workers.service, rota.sched.store.postgres.store
from rota.sched.base.private_parts import check
before = set(sys.modules)
check()
print(sorted(name for name in set(sys.modules) - before if name.partition(".")[0] not in sys.stdlib_module_names))
"""
    assert subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, check=True).stdout == b"[]\n"
