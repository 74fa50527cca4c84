"""tests/field/field-cases.md and the tests of its cases refer to each other. Each of these tests quotes code that it fails without."""

import ast
import re
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "tests" / "field" / "field-cases.md"
ROWS = re.findall(
    r"^\| ([A-Z]{3}-\d\d) \| (.+?) \| (.+?) \| (.+?) \|$",
    PAGE.read_text(encoding="utf-8"),
    re.MULTILINE,
)
OF_A_CASE = re.compile(r"def test_[a-z]{3}_\d\d")


def functions(file):
    """The nodes of a file that tests a case. Each process of a run collects this module, so it parses no other files."""
    text = file.read_text(encoding="utf-8")
    return ast.walk(ast.parse(text)) if OF_A_CASE.search(text) else ()


FILES = [*(ROOT / "tests").rglob("test_*.py"), *(ROOT / "sched" / "store" / "conformance").glob("*.py")]
DOCSTRINGS = [
    (each.name, ast.get_docstring(each) or "")
    for file in FILES
    for each in functions(file)
    if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef) and each.name.startswith("test_")
]
TESTS = [test for test, _ in DOCSTRINGS]


def ids(test):
    """The cases that a test covers: SGL-01 and PGC-07 for test_sgl_01_pgc_07_clocks."""
    (found,) = re.findall(r"^test((?:_[a-z]{3}_\d\d)*)", test)
    return [f"{kind.upper()}-{number}" for kind, number in re.findall(r"([a-z]{3})_(\d\d)", found)]


def test_every_case_is_listed_once():
    cases = [row[0] for row in ROWS]
    assert cases
    assert len(set(cases)) == len(cases)


@pytest.mark.parametrize(("case", "verdict", "tests"), [(row[0], row[2], row[3]) for row in ROWS])
def test_every_verdict_is_valid_and_rests_on_tests_of_its_case(case, verdict, tests):
    assert re.match(r"holds|does not apply: |not yet: ", verdict)
    named = re.findall(r"`(\w+)`", tests)
    assert named
    for test in named:
        assert test in TESTS
        assert case in ids(test)


def test_every_test_of_a_case_is_named_in_its_row():
    listed = defaultdict(set)
    for case, _, _, tests in ROWS:
        listed[case] |= set(re.findall(r"`(\w+)`", tests))
    assert [test for test in TESTS for case in ids(test) if test not in listed[case]] == []


@pytest.mark.parametrize(("test", "docstring"), [(test, docstring) for test, docstring in DOCSTRINGS if ids(test)])
def test_every_test_of_a_case_quotes_code_from_the_file_that_it_names(test, docstring):
    """The quote is code in backticks, or the name of a statement or constant in capitals."""
    files = re.findall(r"[\w/]+\.(?:py|sql)", docstring)
    assert files, f"the docstring of {test} names no file"
    text = "\n".join((ROOT / file).read_text(encoding="utf-8") for file in files)
    words = re.findall(r"`([^`]+)`", docstring) + re.findall(r"\b[A-Z][A-Z_]+\b", docstring)
    assert [word for word in words if word in text], f"{test}: none of {words} is in {files}"


@pytest.mark.parametrize("kind", sorted({row[0][:3] for row in ROWS}))
def test_every_section_names_the_files_that_test_its_cases(kind):
    (line,) = re.findall(rf"\({kind}\)\n\nTests: (.+)", PAGE.read_text(encoding="utf-8"))
    named = re.compile(rf"def test(?:_[a-z]{{3}}_\d\d)*_{kind.lower()}_\d\d")
    listed = {ROOT / path for path in re.findall(r"`(.+?)`", line)}
    assert listed == {file for file in FILES if named.search(file.read_text(encoding="utf-8"))}
