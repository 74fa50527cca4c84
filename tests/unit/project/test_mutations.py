"""CI does not run `make mutants`, so this test notices a mutation whose code has changed."""

from pathlib import Path

from tests.mutants.mutations import MUTATIONS

ROOT = Path(__file__).parents[3]


def test_each_mutation_applies_exactly_once():
    edits = [(each.name, edit) for each in MUTATIONS for edit in each.edits]
    assert [name for name, edit in edits if (ROOT / edit.file).read_text().count(edit.old) != 1] == []
