"""CI does not run `make mutants`, so this test notices a mutation whose code has changed."""

import re
from pathlib import Path

from tests.mutants.mutations import MUTATIONS

ROOT = Path(__file__).parents[3]


def test_each_rule_of_the_protocol_has_one_mutation():
    rules = re.findall(
        r"^(\d+)\. \*\*", (ROOT / "docs/explanation/protocol.md").read_text(encoding="utf-8"), re.MULTILINE
    )
    assert [str(each.rule) for each in MUTATIONS] == rules


def test_each_mutation_applies_exactly_once():
    assert [each.name for each in MUTATIONS if (ROOT / each.file).read_text().count(each.old) != 1] == []


def test_each_mutation_names_a_test_that_exists():
    """A file may import its tests, as those of the conformance suite do, so a test may be defined in any file."""
    files = [*(ROOT / "tests").rglob("*.py"), *(ROOT / "sched/store/conformance").rglob("*.py")]
    defined = {name for file in files for name in re.findall(r"def (test_\w+)", file.read_text(encoding="utf-8"))}
    named = {tuple(each.test.partition("[")[0].split("::")) for each in MUTATIONS}
    assert {(file, name) for file, name in named if not (ROOT / file).exists() or name not in defined} == set()
