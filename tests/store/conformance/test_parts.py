"""A store lists the functions of its parts (docs/decisions/0032)."""

import pytest
from rota.sched.store.base import AllStatements, FullStore
from rota.sched.store.optional import Capabilities
from rota.sched.store.postgres.store import PostgresStore
from rota.sched.store.protocol import Store
from rota.sched.store.sql.store import SqlStore


@pytest.mark.parametrize("store", [PostgresStore, SqlStore])
def test_a_store_has_one_base_class_and_all_calls_and_statements(store):
    (base,) = store.__bases__
    assert base.__bases__[0] is FullStore
    declared = {*Store.__mro__, *AllStatements.__mro__} - {*Capabilities.__mro__}
    names = {name for each in declared for name in vars(each) if name[0] != "_"} - {"masked_url"}
    assert [name for name in names if next(each for each in store.__mro__ if name in vars(each)) in declared] == []
