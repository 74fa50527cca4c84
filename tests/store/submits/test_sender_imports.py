"""A process that only submits imports little. A sender that forks for each batch pays for these imports in every fork."""

import subprocess
import sys

import pytest

from tests.unit.project.test_startup_imports import HEAVY

SENDER = """
import importlib.metadata, sys

importlib.metadata.entry_points = None  # a search would read a file of every installed package

import rota, rota.sched.client.default

with rota.Client.open(sys.argv[1]) as client:
    client.submit(rota.Call("send", {"to": "ann"}, "mail"), key="first")
print(*sys.modules)
"""
NOT_NEEDED = {
    *(HEAVY - {"psycopg"}),
    "difflib",
    "rota.cli",
    "rota.workers",
    *(f"rota.sched.{name}" for name in ("apps", "broker", "gateway", "node", "scheduler", "store.sql")),
    *(f"rota.sched.client.{name}" for name in ("apply", "backfill", "cancel", "explain", "redrive", "retry")),
}
ON_FIRST_USE = {
    f"rota.sched.{package}.{name}"
    for package, names in {
        "client": "lists members show trends wait",
        "handlers": "signature",
        "model": "backfill dead edits filters limits planning",
        "store": "status values views",
        "store.common": "changes find_job limits needs on_conflict overdue redrive",
        "store.postgres": "causes filters reading upkeep",
        "store.postgres.jobs": "changes needs",
        "store.postgres.limits": "admission limits",
        "store.postgres.runs": "begin_and_end claim",
        "store.postgres.schedules": "fire_schedules",
        "timing": "backlog due_ticks edit",
    }.items()
    for name in names.split()
}
NODE = """
import sys
from rota.sched.client.default import use_store
from rota.sched.store import open_store
from rota.sched.store.node_connections import NodeConnections

store = open_store(sys.argv[1])
{start}
print(*sys.modules)
"""


def modules_of(program, store_url):
    done = subprocess.run([sys.executable, "-P", "-c", program, store_url], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split())


def test_a_submit_to_postgres_imports_only_what_it_needs(store_url):
    assert not (NOT_NEEDED | ON_FIRST_USE) & modules_of(SENDER, store_url)


@pytest.mark.parametrize("start", ["NodeConnections(store, 'scheduler')", "use_store(sys.argv[1])"])
def test_a_node_and_a_child_of_a_worker_import_the_rest_at_their_start(store_url, start):
    assert not ON_FIRST_USE - modules_of(NODE.format(start=start), store_url)
