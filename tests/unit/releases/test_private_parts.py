"""The table of other libraries' private parts is complete and true."""

from __future__ import annotations

import ast
import re
from functools import cache
from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from types import ModuleType

import pytest
from private_parts import PARTS, Part, changed, has

ROOT = Path(__file__).parents[3]
LISTED = {name for part in PARTS for name in re.findall(r"\w+", re.sub(r"\(.*?\)", "", part.names))}
DOCUMENTED = {"_asdict", "_replace", "_fields", "_make", "_field_defaults", "_exit", "_mapping"}
"""Public in spite of the underscore: of named tuples, `os` and SQLAlchemy's rows."""
OWN = {
    "_app",
    "_block_on",
    "_signalling",
    "_snoozes",
    "_child",
    "_join_call",
    "_resume_stream",
    "_submitting",
    "_thread",
    "_call",
    "_callers_error",
    "_start",
    "_steps",
    "_as_reaction",
    "_defaults",
    "_for_jobs",
    "_job_defaults",
    "_update",
    "_attempt",
    "_begin",
    "_do",
    "_like",
    "_checkpoint",
    "_commits",
    "_form",
    "_lock",
    "_raw",
    "_savepoint",
    "_connection",
    "_check_path",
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
    "_parent",
    "_has_streamed",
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
    r"cryptography\.(exceptions|hazmat\.primitives\.ciphers\.aead)",
    r"dateutil\.rrule",
    r"hypothesis\.\w+",
    r"icalendar\.timezone",
    r"pika\.(adapters\.asyncio_connection|channel|exceptions|frame|spec)",
    r"prometheus_client\.(core|exposition)",
    r"psycopg\.(abc|adapt|conninfo|errors|pq|pq\.abc|rows|sql|types\.(array|json))",
    r"pydantic\.(errors|json_schema)",
    r"pydantic_ai\.(agent|capabilities|durable_exec|exceptions|messages|models(\.wrapper)?|tools|usage)",
    r"pydantic_core\.core_schema",
    r"pymysql\.constants(\.\w+)?",
    r"rich\.\w+",
    r"starlette\.\w+",
    r"sqlalchemy\.(dialects(\.\w+)?|engine|event|exc|ext\.(asyncio|compiler)|orm|schema|sql\.(compiler|visitors))",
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


@cache
def sources():
    files = [file for folder in ("api", "contrib", "sched", "workers", "cli") for file in (ROOT / folder).rglob("*.py")]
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
    pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it
    known = LISTED | DOCUMENTED | OWN | {part.module for part in PARTS}
    found = {(file, name) for file, source in sources().items() for name in private_uses(source) if name not in known}
    assert not found, "use a public way, or add each to PARTS in tools/private_parts.py, or to a list of this file"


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
    text = "".join(sources().values())
    assert not {name for name in LISTED if name not in text}


@pytest.mark.tier("rest")
@pytest.mark.parametrize("part", PARTS, ids=lambda part: f"{part.place}.{re.match(r'[a-zA-Z_]+', part.names)[0]}")
def test_the_library_has_the_part(part):
    if part.module == "django.utils.json" and version("django") < "6":
        pytest.skip("Django 6 has added it")
    import_module("django.db.models")  # Django's modules import each other, and this one has to come first
    assert changed(part) == []


@pytest.mark.parametrize("names", ["_gone", "_boot", "join(self,how,more)", "join(self,slow=)", "join.why"])
def test_a_changed_part_is_found(names):
    assert changed(Part("threading:Thread", f"_target join(self,timeout=) {names}", "Because.")) == [names]
