"""Causes group errors that differ in a host, address, path or id, and each selects exactly its runs."""

import random

import pytest
from rota import Client
from rota.sched.model.attempts import End
from rota.sched.model.dead import cause_of, numbered
from rota.sched.store.postgres.causes import CAUSE

from tests.store.stores import POSTGRES, on, on_every_store

REQUESTS = "HTTPSConnectionPool(host='{0}', port=443): Max retries exceeded with url: /{0} " + "and so on " * 20
ALIKE = [
    ("cannot reach {}: refused", "db.example.com", "db2.example.org", "localhost", "10.0.0.1", "[::1]:5432"),
    ("could not translate host name {} to address", '"alpha"', '"db-primary"', '"db.internal"'),
    ("Failed to resolve '{}' (Name or service not known)", "alpha", "beta", "a.example.com"),
    ("'Connection to {} timed out. (connect timeout=5)'", "alpha", "beta", "a.example.com"),
    ("Connect call failed ('{}', 443, 0, 0)", "dead:beef::cafe", "::1", "fe80::abcd"),
    ("Could not resolve host: {}", "alpha", "beta.example.com"),
    ("no such file: {}", "'/tmp/a'", "'/srv/My Files/a b.csv'", "report.csv", r"C:\data\x", "in/acme", "SCAN.PDF"),
    ("mailbox {} is full", "<ann@example.com>", "<bob@mail>"),
    ("GET {} timed out", "https://example.com/a?b=c", "http://shop/" + "x" * 300),
    ("no customer {}", "cus_NffrFeUfNVHib", "7", "deadbeef-cafe-face-fade-decafdecafde", "id=abc"),
    (REQUESTS, "shop", "a.very.long.name.example.com"),
]
DIFFERENT = [
    *("KeyError: 'name'", "KeyError: 'city'", "errors.UniqueViolation: no", "errors.CheckViolation: no"),
    *("host is down", "host unreachable", "json.loads() failed", "json.dumps() failed", "I/O error", "read-only error"),
]


def kill(cluster, reasons):
    cluster.submit(*(cluster.job() for _ in reasons))
    runs = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    cluster.run(cluster.store.settle([End(r.key, r.fence, "dead", why) for r, why in zip(runs, reasons, strict=True)]))


@on_every_store
def test_each_cause_selects_exactly_its_runs(user_store):
    groups = [[text.format(each) for each in values] for text, *values in ALIKE] + [[each] for each in DIFFERENT]
    groups.append(["GET /a"])  # earlier releases print its cause for the next one, too
    groups.append([f"GET /{'7' * 300} was refused"])
    kill(user_store.cluster, [reason for group in groups for reason in group])
    with Client.open(user_store.url) as client:
        rows = list(client.causes())
        found = [sorted(run["reason"] for run in client.dead(cause=row["cause"])) for row in rows]
        assert sorted(found) == sorted(map(sorted, groups))
        assert [len(client.discard(cause=row["cause"])) for row in rows] == [row["runs"] for row in rows]


@on_every_store
def test_a_cause_of_an_earlier_release_selects_its_runs(user_store):
    long = "order 7 " + "is late " * 40
    kill(user_store.cluster, ["order 7 failed at a.example.com", "order 8 failed at b.example.com", long])
    with Client.open(user_store.url) as client:
        assert len(list(client.dead(cause="order #  failed at a.example.com"))) == 1
        assert len(client.redrive(cause="order # failed at b.example.com")) == 1
        assert len(client.discard(cause=long[:200].replace("7", "#"))) == 1


@on(POSTGRES)
@pytest.mark.parametrize("seed", range(3))
def test_postgres_and_python_agree(user_store, seed):
    chance = random.Random(seed)
    parts = [*"     ..//\\\\''\"\"@:_(),=#%-7aAfZéß\u0663🙂\n\t\u00a0\u200b", "host", "Host:", " name", "server", " at"]
    parts += [" id", "ID ", "com", "COM", "abcd", "FF:", "C:\\", "localhost", "x" * 90, "hostname: ", "resolve"]
    parts += ["Connection to ", " timed out"]
    reasons = ["".join(chance.choices(parts, k=chance.choice([2, 5, 12, 30, 30, 400]))) for _ in range(1500)]
    with user_store.engine.connect() as connection:
        found = connection.exec_driver_sql(f"select reason, {CAUSE} from unnest(%s::text[]) reason", (reasons,)).all()
    assert len(found) == len(reasons)
    for reason, cause in found:
        assert cause == cause_of(reason) == " ".join(cause.split()), reason
        assert not set(cause + numbered(reason)) & set("0123456789")
