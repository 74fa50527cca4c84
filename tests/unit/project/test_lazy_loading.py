"""The functions of a store's modules load on first use, and then are plain attributes of its class."""

import subprocess
import sys
from unittest import mock

import pytest
from rota.sched.store import lazy_imports
from rota.sched.store.postgres.store import PostgresStore
from rota.sched.store.sql import needs


@pytest.fixture
def owner(monkeypatch):
    monkeypatch.setattr(lazy_imports, "_methods", [])

    class Owner:
        unfit = lazy_imports.static(lambda: needs.unfit)
        lock_edges = lazy_imports.method(lambda: needs.lock_edges)

    return Owner


def test_a_function_takes_the_place_of_its_placeholder(owner):
    store = owner()
    assert (store.unfit, store.lock_edges.__self__) == (needs.unfit, store)
    assert (vars(owner)["unfit"].__func__, vars(owner)["lock_edges"]) == (needs.unfit, needs.lock_edges)


def test_a_subclass_overrides_a_method_and_calls_it(owner):
    class Own(owner):
        def unfit(self):
            return "its own", super().unfit

    assert [Own().unfit(), Own().unfit()] == [("its own", needs.unfit)] * 2


def test_a_patch_of_the_class_ends(owner):
    with mock.patch.object(owner, "unfit", return_value="patched"):
        assert owner().unfit() == "patched"
    assert owner().unfit is needs.unfit


def test_no_placeholder_is_left_in_a_member():
    lazy_imports.load_all()
    assert [
        name for name, value in vars(PostgresStore).items() if type(value).__module__ == lazy_imports.__name__
    ] == []


@pytest.mark.tier("rest")
def test_a_submit_imports_no_part_of_a_scheduler():
    code = "import sys; from rota.sched.store.postgres.store import PostgresStore as P; P.submit, P.known_handlers; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-P", "-c", code], text=True).split()
    assert "rota.sched.store.postgres.jobs.submit" in loaded
    assert not {"rota.sched.store.postgres.runs.claim", "rota.sched.store.postgres.jobs.changes"} & {*loaded}
