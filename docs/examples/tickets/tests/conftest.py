"""Each test has a sandbox, whose database also has the tables of the shop."""

from collections.abc import Iterator

import pytest
from fastapi.testclient import TestClient
from rota import App
from rota.testing import Sandbox
from tickets.background import app
from tickets.web import api


@pytest.fixture
def rota_app() -> App:
    return app


@pytest.fixture
def http(rota_sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch) -> Iterator[TestClient]:
    monkeypatch.setenv("ROTA_STORE", rota_sandbox.url)
    with TestClient(api, headers={"x-request-id": "r1"}) as client:
        yield client
