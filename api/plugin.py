"""The pytest plugin: the fixture `rota_sandbox`, for tests of jobs (`rota.testing`)."""

from collections.abc import Iterator
from typing import Any

import pytest
lazy from rota.sched.apps.app import App
lazy from rota.testing import Sandbox


@pytest.fixture
def rota_app() -> App:
    """The app that `rota_sandbox` runs. Override this fixture in your conftest.py or test module."""
    raise pytest.UsageError("rota_sandbox needs your app: define a fixture rota_app that returns it")


@pytest.fixture
def rota_sandbox_options() -> dict[str, Any]:
    """The keyword arguments for the `Sandbox` of `rota_sandbox`. Override this fixture, for example with {"limits": False}."""
    return {}


@pytest.fixture
def rota_sandbox(rota_app: App, rota_sandbox_options: dict[str, Any]) -> Iterator[Sandbox]:
    """Runs the jobs of your app in the test, without servers (`rota.testing.Sandbox`)."""
    with Sandbox(rota_app, **rota_sandbox_options) as sandbox:
        yield sandbox
