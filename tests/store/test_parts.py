"""The parts of a store are flat, so that each method has one place."""

from collections import Counter

import pytest
from rota.sched.store.base import BaseStore
from rota.sched.store.postgres.store import PostgresStore
from rota.sched.store.sql.store import SqlStore


@pytest.mark.parametrize("store", [PostgresStore, SqlStore])
def test_no_part_inherits_from_another_or_hides_one_of_its_methods(store):
    parts = [base for base in store.__bases__ if base is not BaseStore]
    assert len(parts) > 1
    assert {base.__name__ for part in parts for base in part.__bases__} <= {"Base", "Shared", "object"}
    methods = Counter(name for part in parts for name, value in vars(part).items() if callable(value))
    assert [name for name, count in methods.items() if count > 1 and not name.startswith("__")] == []
