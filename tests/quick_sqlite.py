"""Lets the SQLite stores of a process share what each would build again: compiled statements, and the tables of a sandbox."""

import tempfile
import uuid
from contextlib import closing
from functools import cache
from pathlib import Path

import pytest
from rota.sched.store.sql.sandbox_store import SandboxStore
from rota.sched.store.sql.store import SqlStore


class Statements(dict):
    """SQLAlchemy begins each key with the dialect object of one engine. For SQLite, only its class affects the SQL."""

    def get(self, key):
        return super().get((type(key[0]), *key[1:]))

    def __setitem__(self, key, compiled):
        super().__setitem__((type(key[0]), *key[1:]), compiled)


@cache
def new_store():
    """The content of a file that has just been migrated, and the id of its store."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "jobs.db")
        with closing(SandboxStore(file)) as store:
            SqlStore.migrate(store)
            with store._engine.begin() as connection:
                id_ = connection.exec_driver_sql("select id from rota_store").scalar_one()
        return file.read_bytes(), id_


@pytest.fixture(scope="session", autouse=True)
def _quick_sqlite():
    statements, prepare = Statements(), SqlStore._prepared

    def prepared(store, engine):
        if engine.name == "sqlite":
            engine.update_execution_options(compiled_cache=statements)
        return prepare(store, engine)

    def migrate(store):
        content, id_ = new_store()
        with store._file.open("xb") as file:
            file.write(content.replace(id_.encode(), str(uuid.uuid4()).encode()))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SqlStore, "_prepared", prepared)
        patch.setattr(SandboxStore, "migrate", migrate)
        yield
