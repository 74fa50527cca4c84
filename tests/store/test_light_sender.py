"""A process that only submits imports little. A sender that forks for each batch pays for these imports in every fork."""

import subprocess
import sys

from tests.unit.test_imports import HEAVY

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
    *(f"rota.sched.{name}" for name in ("apps", "broker", "gateway", "member", "scheduler", "store.sql")),
    *(f"rota.sched.client.{name}" for name in ("apply", "backfill", "cancel", "explain", "redrive", "retry")),
}


def test_a_submit_to_postgres_imports_only_what_it_needs(store_url):
    done = subprocess.run([sys.executable, "-P", "-c", SENDER, store_url], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert not NOT_NEEDED & set(done.stdout.split())
