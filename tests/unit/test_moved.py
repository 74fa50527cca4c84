"""A store that was written against earlier releases keeps its imports."""

from importlib import import_module

import pytest
from rota.sched.moved import MOVED


@pytest.mark.parametrize("old", MOVED)
def test_a_former_path_leads_to_the_same_module(old):
    assert import_module(old) is import_module(MOVED[old])


def test_the_values_of_attempts_can_be_imported_from_their_former_module():
    run, attempts = (import_module(f"rota.sched.model.{name}") for name in ("run", "attempts"))
    for name in ("Begins", "Begun", "Death", "Dispatch", "End", "EndKind", "Standing"):
        assert getattr(run, name) is getattr(attempts, name)
