"""The conformance suite's testbed for Postgres, with SQL for tests of Postgres itself."""

from __future__ import annotations

import itertools
from contextlib import closing
from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from psycopg import sql
from psycopg.types.json import Jsonb
from rota.sched.base.durations import shifted
from rota.sched.base.ids import PARTITIONS
from rota.sched.scheduler import claims
from rota.sched.store.lane_store import START
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL

pytest.register_assert_rewrite("rota.sched.store.conformance", "tests.store.needs")

from rota.sched.store import open_store  # noqa: E402 - after the line above
from rota.sched.store.conformance import Cluster  # noqa: E402

from tests.conftest import BOUND  # noqa: E402
from tests.store.stores import sql_testbeds, user_store  # noqa: E402, F401 - fixtures

if TYPE_CHECKING:
    from collections.abc import Iterator

TIMES = """
select table_name, array_agg(column_name::text) from information_schema.columns
where table_schema = 'rota' and data_type = 'timestamp with time zone' and table_name !~ '^(member|history_)'
  and (column_name <> 'scheduled_for' or table_name not in ('run', 'dead', 'history', 'run_checkpoint', 'cancelled_run', 'run_start', 'step', 'signal', 'stream'))
  and column_name <> 'after_tick'
group by table_name
"""


DAYS = """
select distinct to_char(day, 'YYYYMMDD'), day at time zone 'utc'
from (select date_trunc('day', (ended_at - make_interval(secs => %s)) at time zone 'utc') as day from rota.history) x
"""
"""The days on which ended runs would have ended if they were older by some seconds."""


class PostgresTestbed:
    """An empty, migrated database. Time passes by updating its rows."""

    def __init__(self, url: str) -> None:
        self.store = open_store(url)
        self.scheduling = claims.Pacer(self.store)
        self.url = url
        self._connection = psycopg.connect(url, autocommit=True)

    def close(self) -> None:
        self._connection.close()

    def sql(self, text: Any, *params: Any) -> list[tuple[Any, ...]]:
        cursor = self._connection.execute(text, params or None)
        return list(cursor.fetchall()) if cursor.description else []

    @cached_property
    def _times(self) -> list[tuple[Any, ...]]:
        return self.sql(TIMES)

    def pass_time(self, seconds: float) -> None:
        for day, start in self.sql(DAYS, seconds):
            if self.sql("select to_regclass(%s) is null", f"rota.history_{day}")[0][0]:
                table = sql.Identifier(f"history_{day}")
                bounds = f"for values from ('{start}') to ('{start + timedelta(days=1)}')"
                self.sql(sql.SQL("create table rota.{} partition of rota.history " + bounds).format(table))
        for table, columns in self._times:
            shift = sql.SQL("{0} = case when {0} < '9999-01-01' then {0} - make_interval(secs => {1}) else {0} end")
            older = [shift.format(sql.Identifier(c), seconds) for c in columns]
            update = sql.SQL("update rota.{} set {}").format(sql.Identifier(table), sql.SQL(", ").join(older))
            # A row of history that moves past midnight counts as inserted into the other day, and its run has not ended again.
            self.sql(
                sql.SQL("set local session_replication_role = replica; ") + update if table == "history" else update
            )
        for *key, errors in self.sql(
            "select job_id, scheduled_for, errors from rota.run where state = 'waiting' and errors -> -1 ? 'at'"
        ):
            errors[-1]["at"] = shifted(errors[-1]["at"], -seconds)  # when a worker has handed the run back
            self.sql("update rota.run set errors = %s where job_id = %s and scheduled_for = %s", Jsonb(errors), *key)
        for name, state in self.sql("select name, gauge_state from rota.limits"):
            for key in {"heard", "tried", "swept"} & state.keys():
                state[key] = shifted(state[key], -seconds)
            state["next"] = {scope: at - seconds for scope, at in state.get("next", {}).items()}
            self.sql("update rota.limits set gauge_state = %s where name = %s", Jsonb(state), name)

    def wake(self) -> None:
        for scheduler in self.scheduling.schedulers.values():
            scheduler.lower(START)

    def silence(self, node: int) -> None:
        self.sql("update rota.member set beat_at = beat_at - interval '1 hour' where id = %s", node)


class PostgresCluster(Cluster):
    """A cluster with SQL, for tests of Postgres itself."""

    testbed: PostgresTestbed

    def sql(self, text: str, *params: Any) -> list[tuple[Any, ...]]:
        return self.testbed.sql(text, *params)

    def scan_all_runs(self) -> None:
        """Makes the next sweep scan all runs, however old they are."""
        self.sql("update rota.duty set looked_at = null, low = null where name = 'recovery'")


def heard(ear: psycopg.Connection[Any], cluster: PostgresCluster) -> list[str]:
    """The notifications that `ear` has received so far. They arrive in commit order, so a marker ends the list."""
    cluster.sql(f"notify {WAKE_CHANNEL}, 'mark'")
    return list(
        itertools.takewhile(lambda text: text != "mark", (note.payload for note in ear.notifies(timeout=BOUND)))
    )


@pytest.fixture
def cluster(
    store_url: str, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> Iterator[PostgresCluster]:
    """Each scheduler claims from all partitions, unless the test is marked `shared`."""
    if request.node.get_closest_marker("shared") is None:
        monkeypatch.setattr(claims, "share", lambda *_: range(PARTITIONS))
    with closing(PostgresTestbed(store_url)) as testbed, closing(PostgresCluster(testbed)) as cluster:
        yield cluster
