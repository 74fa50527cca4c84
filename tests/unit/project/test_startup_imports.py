"""Imports at startup. Users wait for them with every command and whenever a node starts."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.tier("rest")

HEAVY = {
    "aio_pika",
    "alembic",
    "chardet",
    "croniter",
    "dateutil",
    "holidays",
    "icalendar",
    "jsonschema_rs",
    "pika",
    "psycopg",
    "pydantic",
    "pydantic_core",
    "rich",
    "sqlalchemy",
    "typer",
    "watchfiles",
}


@pytest.mark.parametrize(
    ("module", "needed"),
    [
        ("rota", set()),
        ("rota.sched.apps.app", set()),
        ("rota.sched.client.client", set()),
        ("rota.sched.gateway.client", {"aio_pika", "pika"}),
        ("rota.cli.main", {"typer"}),
        ("rota.workers.service", set()),
        ("rota.sched.scheduler.service", set()),
    ],
)
def test_a_process_imports_only_the_packages_that_it_needs(module, needed):
    code = f"import sys, {module}; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True)
    assert HEAVY & set(done.stdout.split()) == needed


PLAIN = """
import sys
from rota import App

def send(ctx, a: int, b: list[str] | None = None, **more: object): ...

App("billing").handler(send).call(1, b=["x"], c={"d": 1})
print(*sys.modules)
"""


def test_a_handler_of_plain_json_does_not_import_pydantic():
    done = subprocess.run([sys.executable, "-P", "-c", PLAIN], capture_output=True, text=True, check=True)
    assert not {"pydantic", "pydantic_core"} & set(done.stdout.split())


DJANGO = """
import sys, django
from django.conf import settings

settings.configure(INSTALLED_APPS=["rota.contrib.django"], DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()
print(*sys.modules)
"""


def test_django_starts_without_the_packages_of_stores_and_brokers():
    done = subprocess.run([sys.executable, "-P", "-c", DJANGO], capture_output=True, text=True, check=True)
    assert not HEAVY & set(done.stdout.split())
