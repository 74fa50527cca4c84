"""Runs the conformance suite for brokers on RabbitMQ, on the store, and on the broker inside the process."""

import pytest
from rota.sched.broker import open_broker
from rota.sched.broker.conformance import *  # noqa: F403

pytestmark = pytest.mark.tier("core")


@pytest.fixture(params=["local", "rabbitmq", "store"])
def broker(request):
    if request.param == "store":
        return open_broker("store", store=request.getfixturevalue("store_url"))
    return open_broker("local:" if request.param == "local" else request.getfixturevalue("broker_url"))
