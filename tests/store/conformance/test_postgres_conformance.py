"""Runs the conformance suite on Postgres. Its fixture `cluster` is in conftest.py."""

from contextlib import closing

import pytest
from rota.sched.store.conformance import *  # noqa: F403

from tests.store.needs import *  # noqa: F403
from tests.store.reset import Reset


@pytest.fixture(scope="module")
def reset(module_store_url):
    with closing(Reset(module_store_url)) as reset:
        yield reset


@pytest.fixture
def store_url(reset, module_store_url):
    """The tests share one database, because creating one takes longer than most of them run."""
    reset()
    return module_store_url
