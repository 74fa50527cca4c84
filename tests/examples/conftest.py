"""The tests here run the apps of docs/examples from Rota's wheel."""

from tests.examples.wheel import example, installed_wheel  # noqa: F401 - fixtures
