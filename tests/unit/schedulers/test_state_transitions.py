"""The table of state transitions, and the code and constraints that must agree with it."""

import re
from importlib import resources
from pathlib import Path
from typing import get_args

import pytest
from rota.sched import store
from rota.sched.model import states as model
from rota.sched.model.states import OUTCOMES, STATES, TRANSITIONS

PLACES = {"job", "dead", *STATES, *(f"history:{outcome}" for outcome in OUTCOMES)}
NOWHERE = {"history:dead"}  # dead runs have a table of their own


def test_each_transition_is_listed_once_and_connects_existing_places():
    assert all(len(set(sources)) == len(sources) for sources, _ in TRANSITIONS.values())
    assert {place for sources, target in TRANSITIONS.values() for place in (*sources, target)} == PLACES - NOWHERE


def targets(source):
    return [target for sources, target in TRANSITIONS.values() if source in sources]


def test_no_transition_leaves_history():
    for outcome in OUTCOMES:
        assert targets(f"history:{outcome}") == []


def test_every_place_has_a_path_to_an_end():
    ended = {f"history:{outcome}" for outcome in OUTCOMES}
    for start in PLACES - NOWHERE - ended:
        reached, to_visit = set(), [start]
        while to_visit:
            place = to_visit.pop()
            if place not in reached:
                reached.add(place)
                to_visit += targets(place)
        assert reached & ended, start


@pytest.mark.parametrize(("constraint", "names"), [("run_state", STATES), ("member_state", get_args(model.NodeState))])
def test_the_stores_check_constraint_lists_exactly_the_states(constraint, names):
    versions = resources.files("rota.sched.store.postgres.migrations")
    texts = [each.read_text("utf-8") for each in sorted(versions.iterdir(), key=str) if each.name.endswith(".sql")]
    *_, listed = re.findall(rf"constraint {constraint} check \(state in \(([^)]*)\)\)", "".join(texts))
    assert re.findall(r"'(\w+)'", listed) == list(names)


def test_no_statement_spells_out_a_group_of_states():
    """mypy cannot see such a list, so it would miss a new state. A trigger may ask whether a row has just entered a state."""
    state = f"""['"]({"|".join(STATES)})['"]"""
    spelled = re.compile(rf"(?<!old\.)\bstate(?: (?:not )?in \(| <> |\.(?:not_)?in_\([(\[]){state}")
    root = Path(store.__file__).parent
    sources = [path for path in root.rglob("*.py") if not {"migrations", "conformance"} & {*path.parts}]
    assert spelled.search("where r.state in ('waiting', 'held')")
    assert sources
    assert [path.name for path in sources if spelled.search(path.read_text())] == [], "use a group of states.py"


@pytest.mark.parametrize(("group", "event"), [(model.is_pending, "expire"), (model.is_idle, "begin")])
def test_a_group_of_states_agrees_with_the_transitions(group, event):
    origins, _ = TRANSITIONS[event]
    assert tuple(state for state in model.states_that(group) if state != "sleeping") == origins  # a sleep has no expiry
