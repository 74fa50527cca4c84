"""Runs the whole conformance suite on MariaDB. CI runs it on SQLite, which has the same store."""

import pytest
from rota.sched.store.conformance import *  # noqa: F403
from rota.sched.store.conformance.sql import *  # noqa: F403

from tests.store.conformance.test_mariadb import effort, new_url, testbed  # noqa: F401 - fixtures
from tests.store.needs import *  # noqa: F403

pytestmark = pytest.mark.tier("repeat")
