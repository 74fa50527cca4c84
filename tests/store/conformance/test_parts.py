"""A store lists the functions of its parts (docs/decisions/0032)."""

import pytest
from rota.sched.store.base import BaseStore
from rota.sched.store.postgres.store import PostgresStore
from rota.sched.store.protocol import Store
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.statements import Statements


@pytest.mark.parametrize("store", [PostgresStore, SqlStore])
def test_a_store_has_one_base_class_and_all_calls_and_statements(store):
    (base,) = store.__bases__
    assert base.__bases__[0] is BaseStore
    declared = {*Store.__mro__, *Statements.__mro__}
    names = {name for each in declared for name in vars(each) if name[0] != "_"} - {"masked_url"}
    assert [name for name in names if not hasattr(store, name)] == []
