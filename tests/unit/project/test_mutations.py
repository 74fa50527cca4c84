"""CI does not run `make mutants`, so this test notices a mutation whose code has changed."""

import re
from pathlib import Path

from tests.mutants.mutations import MUTATIONS

ROOT = Path(__file__).parents[3]


def test_each_mutation_applies_exactly_once():
    edits = [(each.name, edit) for each in MUTATIONS for edit in each.edits]
    assert [name for name, edit in edits if (ROOT / edit.file).read_text().count(edit.old) != 1] == []


def test_each_mutation_names_tests_that_exist():
    """A file may import its tests, as those of the conformance suite do, so a test may be defined in any file."""
    files = [*(ROOT / "tests").rglob("*.py"), *(ROOT / "sched/store/conformance").rglob("*.py")]
    defined = {name for file in files for name in re.findall(r"def (test_\w+)", file.read_text(encoding="utf-8"))}
    named = {tuple(test.partition("[")[0].split("::")) for each in MUTATIONS for test in each.tests}
    assert {(file, *names) for file, *names in named if not (ROOT / file).exists() or {*names} - defined} == set()
