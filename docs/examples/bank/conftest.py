import pytest
from rota.contrib.django.testing import Sandbox


@pytest.fixture
def sandbox(db):
    with Sandbox() as opened:
        yield opened
