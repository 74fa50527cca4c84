"""A client that is newer than its store's schema says what to do."""

from psycopg.errors import UndefinedFunction
from rota import NotMigrated
from rota.sched.store.postgres.connections.errors import translate


def test_only_a_missing_function_of_rota_asks_for_a_migration():
    errors = [translate(UndefinedFunction(f"function {name}(uuid) does not exist")) for name in ("rota.new", "mine")]
    assert [isinstance(each, NotMigrated) for each in errors] == [True, False]
