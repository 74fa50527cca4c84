"""The conformance suite's testbed and fixtures for the SQL store. Time passes by moving the store's clock."""

from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import datetime, timedelta

import pytest
import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.store.conformance.testbed import Cluster
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.store import SqlStore

__all__ = ["SqlTestbed", "cluster", "new_cluster"]


class SqlTestbed:
    """An empty, migrated database."""

    __test__: bool = False

    def __init__(self, url: str, kind: type[SqlStore] = SqlStore) -> None:
        self.store = kind(url)
        self.store.durable = False  # the tests are faster, and none of them cuts the power
        self.store.migrate()
        self._ahead = timedelta(0)
        self.store.adjust = self._adjust
        self._engine = self.store.engine("testbed", 1)

    def _adjust(self, now: datetime) -> datetime:
        return now + self._ahead

    def close(self) -> None:
        self._engine.dispose()
        self.store.close()

    def pass_time(self, seconds: float) -> None:
        self._ahead += timedelta(seconds=seconds)
        self._move_heartbeats(seconds, t.member.c.state == "live")

    def wake(self) -> None:
        """Nothing to do: in this store, every claim scans all due jobs, however old."""

    def silence(self, node: int) -> None:
        self._move_heartbeats(-3600, t.member.c.id == node)

    def _move_heartbeats(self, seconds: float, which: sa.ColumnElement[bool]) -> None:
        with self._engine.begin() as connection:
            for node, beat_at in list(connection.execute(sa.select(t.member.c.id, t.member.c.beat_at).where(which))):
                connection.execute(
                    sa.update(t.member).where(t.member.c.id == node).values(beat_at=shifted(beat_at, seconds))
                )

    def empty(self) -> None:
        """Removes everything except the store's own rows, and forgets what its scheduler has seen."""
        vars(self.store).pop("bookmarks", None)
        with self._engine.begin() as connection:
            for table in t.metadata.sorted_tables:
                if table not in {t.store, t.number, t.migration}:
                    connection.execute(sa.delete(table))
            connection.execute(sa.update(t.store).values(swept_at=None, scanned_at=None, keep_s=None, keep_set_at=None))


@pytest.fixture
def cluster(testbed: SqlTestbed) -> Iterator[Cluster]:
    """The tests use your fixture `testbed`. It can have any scope, because each test begins with an empty store."""
    testbed.empty()
    with closing(Cluster(testbed)) as cluster:
        yield cluster


@pytest.fixture
def new_cluster(testbed: SqlTestbed) -> Callable[[], Cluster]:
    """For the hypothesis test in `machine.py`, which needs an empty store for each example."""

    def empty() -> Cluster:
        testbed.empty()
        return Cluster(testbed)

    return empty
