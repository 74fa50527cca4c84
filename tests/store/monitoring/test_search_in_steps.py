"""A search in steps reaches each matching row once, whichever index it follows. The budget of a step is tiny here."""

import json
from datetime import UTC, datetime, timedelta
from itertools import product

import pytest
import typer
from rota import Client, UsageError, every
from rota.cli import common
from rota.cli.main import app
from rota.cli.web.metrics import exposition
from rota.sched.base.sizes import LARGE
from rota.sched.client import search
from rota.sched.model.attempts import End
from rota.sched.model.edits import Pause
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.conformance.held import _behind_one
from rota.sched.timing.schedule import Once

from tests.schedule import repeat
from tests.store.stores import POSTGRES, on, on_every_store

BUDGET = 3
STATES = {
    "job": ("scheduled", "paused", "waiting", "due"),
    "schedule": ("paused",),
    "run": ("running", "retrying", "waiting"),
    "dead": (),
    "history": ("cancelled",),
}


@pytest.fixture
def client(user_store, monkeypatch):
    for module in ("postgres.reading.search", "sql.reading"):
        monkeypatch.setattr(f"rota.sched.store.{module}.RECENT", BUDGET)
    with Client(user_store.store) as client:
        yield client


def fill(cluster, client):
    def fields(n):
        tenant = "rare" if n == 0 else ("acme", None)[n % 5 == 1]
        return {"queue": ("mail", "slow")[n % 2], "tenant": tenant, "args": json.dumps({"n": [n % 7]})}

    cluster.submit(*(cluster.job(**fields(n // 2)) for n in range(56)))
    begun = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join())[:52])
    ends = [
        End(run.key, run.fence, ("dead", "cancelled", "retry", "dead", "succeeded")[n % 5], "no", seconds=3600)
        for n, run in enumerate(begun[4:])
    ]
    for some in (ends[:30], *([end] for end in ends[30:])):  # many end in one instant
        cluster.run(cluster.store.settle(some))
    later = [cluster.job(when=Once(after=60 * 3 ** (n % 9)), **fields(n)) for n in range(18)]
    daily = [cluster.job(when=every("1d", start="2099-01-01T00:00:00Z"), name=f"s{n}", **fields(n)) for n in range(16)]
    cluster.submit(*later, *daily, *(cluster.job(**fields(n)) for n in range(5)))
    cluster.run(submit_jobs(cluster.store, [cluster.job(order_key="line", tenant="acme") for _ in range(6)]))
    for job in (later[3].id, later[4].id, daily[2].id, ends[2].key.job_id):
        cluster.change(job, Pause("me"))
    client.pause_queue("slow")


def steps(client, kind, which, **more):
    found = [client._do(search.search(client.store, kind, which, **more))]
    while found[-1].after:
        found.append(client._do(search.search(client.store, kind, which, after=found[-1].after, **more)))
    return found


def keys(rows):
    return sorted((row.get("id") or row["job_id"], row["scheduled_for"]) for row in rows)


def whole(client, kind, state, which):
    more = {"history": True} if kind == "history" else {}
    method = {"job": client.jobs, "schedule": client.schedules}.get(kind, client.runs)
    return list(method(state="dead" if kind == "dead" else state, **more, **which))


@pytest.mark.tier("long")
@on(POSTGRES, repeat("mariadb"), "sqlite")
def test_the_steps_of_a_search_have_each_row_of_the_list_once(user_store, client):
    fill(user_store.cluster, client)
    filters = [{}, {"queue": "mail"}, {"tenant": "acme"}, {"tenant": "rare"}, {"search": "3"}, {"order_key": "line"}]
    filters += [{"since": datetime.now(UTC) - timedelta(hours=1), "until": datetime.now(UTC) + timedelta(hours=1)}]
    for kind, states in STATES.items():
        for state, which in (*product([None], filters), *product(states, filters[:3])):
            case, expected = (kind, state, which), whole(client, kind, state, which)
            assert expected or which, case
            found = steps(client, kind, which, state=state, limit=2)
            assert keys(row for each in found for row in each.rows) == keys(expected), case
            assert all(each.stopped == (len(each.rows) < 2) for each in found[:-1]), case
            n, exact = client._do(search.count(client.store, kind, which, state=state))
            assert n == len(expected) if exact else n <= len(expected), case
        (rare,) = steps(client, kind, {"tenant": "rare"})  # other tenants' rows do not use up its budget
        assert not rare.stopped
    for kind, time, latest_first in (
        ("job", "next_run_at", False),
        ("dead", "died_at", True),
        ("history", "ended_at", True),
    ):
        rows = [row for each in steps(client, kind, {}, limit=2) for row in each.rows]
        times = [row[time] for row in rows if row[time] and not row.get("paused")]
        assert times == sorted(times, reverse=latest_first)


@on(POSTGRES, repeat("mariadb"), "sqlite")
def test_a_step_that_stops_says_how_far_it_got(user_store, client):
    fill(user_store.cluster, client)
    deaths = sorted((run["died_at"] for run in client.dead()), reverse=True)
    first, *_, last = steps(client, "dead", {"search": "nowhere"})
    assert (first.rows, first.stopped, first.searched, first.reached) == ([], True, BUDGET, deaths[BUDGET - 1])
    assert last == search.Found([])
    assert client._do(search.count(client.store, "dead", {"search": "nowhere"})) == (0, False)

    counted = [client._do(search.causes(client.store, {}))]
    while counted[-1].after:
        counted.append(client._do(search.causes(client.store, {}, after=counted[-1].after)))
    assert sum(cause["runs"] for each in counted for cause in each.rows) == len(deaths)
    causes = client.causes()
    assert (sum(cause["runs"] for cause in causes), causes.searched_since) == (BUDGET, deaths[BUDGET - 1])

    name, time, job, tick = first.after.split("_")
    wrong = ["", "more", f"{first.after}_1", f"other_{time}_{job}_{tick}", f"{name}_{time}_{'-' * 36}_{tick}"]
    for after in (*wrong, f"{name}_0000{time[4:]}_{job}_{tick}", f"{name}_{time}_{job}_'", "\0", 7):
        with pytest.raises(UsageError, match="after"):
            client._do(search.search(client.store, "dead", {}, after=after))


@on("sqlite")
def test_the_command_says_that_its_causes_leave_out_older_runs(user_store, client, monkeypatch, capsys):
    fill(user_store.cluster, client)
    monkeypatch.setattr(common, "client", lambda _: client)
    typer.main.get_command(app).main(["dead", "--causes"], standalone_mode=False)
    assert "for older ones, pass --until 2" in " ".join(capsys.readouterr().err.split())


@on("sqlite")
def test_the_metric_for_autoscalers_leaves_out_held_runs(user_store):
    _behind_one(user_store.cluster)
    text = exposition(user_store.cluster.run(user_store.store.status()), "")[0].decode()
    assert {'rota_queue_backlog{queue="mail"} 0.0', 'rota_queue_held{queue="mail"} 1.0'} <= {*text.splitlines()}


SEAL = {"rota:secret": "0123abcd." + "beef" * 24}
SEARCHES = [
    ("1234", {"order": 1234}, {"order": 12345, "other": 91234}),
    ("5678", {"order": {"lines": [{"ref": "ORD-005678"}]}}, {"5678": None}),
    ("ord-77", {"refs": [["x", "ORD-77/b"]]}, {"refs": ["ORD-771"]}),
    ("müller", {"to": "Frau MÜLLERIN"}, {"to": "Muller"}),
    ('a"b\\.*[%_', {"text": 'xA"B\\.*[%_'}, {"text": 'a"b\\xx[yy'}),
    ("19.5", {"price": 19.5}, {"price": 19.55, "other": "19x5"}),
    ("beef", {"dish": "Beef"}, {"password": SEAL}),
    ("express", {"m": {"x": '"rota:unset": ["express"]'}}, {"m": [{"express": False, "rota:unset": ["a", "express"]}]}),
    ("left out", {"blob": "x" * LARGE + " left out"}, {"blob": "x" * LARGE + "y"}),
]


@on_every_store
def test_the_filter_search_finds_values_and_names(user_store):
    cluster = user_store.cluster
    wanted = {text: cluster.job(args=json.dumps(args, ensure_ascii=False)) for text, args, _ in SEARCHES}
    wanted |= {"cme-e": cluster.job(tenant="ACME-EU"), "INVOIC": cluster.job(handler="send_invoice")}
    wanted["ÄTLICH"] = cluster.job(when=every("1h"), name="monätlicher-lauf")
    cluster.submit(*wanted.values(), *(cluster.job(args=json.dumps(args)) for _, _, args in SEARCHES))
    with Client(user_store.store) as client:

        def found(method, **more):
            return {text: {row.get("id") or row["job_id"] for row in method(search=text, **more)} for text in wanted}

        expected = {text: {job.id} for text, job in wanted.items()}
        assert found(client.jobs) == found(client.jobs, recent=True) == expected
        client.trigger(wanted["ÄTLICH"].id)
        cluster.claim(cluster.join())
        assert found(client.runs) == expected
        client.cancel(everything=True, schedules=True)
        assert found(client.runs, history=True, recent=True) == expected
