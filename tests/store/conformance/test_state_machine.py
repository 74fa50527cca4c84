"""Runs the protocol's state machine on Postgres, in one database that is emptied before each history."""

from __future__ import annotations

from contextlib import closing

import pytest
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.machine import test_every_tick_ends_exactly_once  # noqa: F401

from tests.store.conftest import PostgresTestbed
from tests.store.reset import Reset


@pytest.fixture
def new_cluster(store_url):
    with closing(PostgresTestbed(store_url)) as testbed, closing(Reset(store_url)) as reset:

        def empty():
            reset()
            return Cluster(testbed)

        yield empty
