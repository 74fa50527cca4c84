"""Runs the conformance suite for brokers on RabbitMQ and on the broker inside the process."""

import pytest
from rota.sched.broker import open_broker
from rota.sched.broker.conformance import *  # noqa: F403

pytestmark = pytest.mark.slow


@pytest.fixture(params=["local", "rabbitmq"])
def broker(request):
    return open_broker("local:" if request.param == "local" else request.getfixturevalue("broker_url"))
