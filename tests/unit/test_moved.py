"""A store that was written against earlier releases keeps its imports."""

from dataclasses import replace
from importlib import import_module

import pytest
from rota.sched.former_imports import MOVED
from rota.sched.model.dead import DeadFilter
from rota.sched.store.views import Filter


@pytest.mark.parametrize("old", MOVED)
def test_a_former_path_leads_to_the_same_module(old):
    assert import_module(old) is import_module(MOVED[old])


def test_the_values_of_attempts_can_be_imported_from_their_former_module():
    run, attempts = (import_module(f"rota.sched.model.{name}") for name in ("run", "attempts"))
    for name in ("Begins", "Begun", "Death", "Dispatch", "End", "EndKind", "Standing"):
        assert getattr(run, name) is getattr(attempts, name)


@pytest.mark.parametrize(
    ("kind", "order"),
    [
        (Filter, "queue handler tenant state job jobs tick args cause error since until day after recent limit"),
        (
            DeadFilter,
            "keys queue handler tenant error cause since until max_redrives limit sender portion after ready_from",
        ),
    ],
)
def test_a_filter_takes_its_fields_in_their_former_positions(kind, order):
    names = order.split()
    which = kind(*names)
    assert [getattr(which, name) for name in names] == names == list(kind.__match_args__)
    assert replace(which, queue="mail") == kind(**{name: name for name in names} | {"queue": "mail"})
    with pytest.raises(TypeError, match="at most"):
        kind(*names, "more")
    with pytest.raises(TypeError, match="multiple values"):
        kind(*names[:2], queue="mail")
