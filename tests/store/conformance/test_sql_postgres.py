"""Runs the conformance suite on the SQL store with Postgres, to compare it with the Postgres store."""

from contextlib import closing

import pytest
from rota.sched.store.conformance import *  # noqa: F403
from rota.sched.store.conformance.sql import *  # noqa: F403
from rota.sched.store.conformance.sql import SqlTestbed

from tests.store.needs import *  # noqa: F403

pytestmark = pytest.mark.tier("repeat")  # no URL selects this combination


@pytest.fixture(scope="module")
def testbed(module_store_url):
    with closing(SqlTestbed(module_store_url.replace("postgresql://", "postgresql+psycopg://"))) as testbed:
        yield testbed
