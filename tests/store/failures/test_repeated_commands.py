"""An AMQP command with a `message_id` takes effect once, whatever has happened between its copies."""

import json
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest
from rota import Call, Client, Conflict, every
from rota.sched.broker.messages import Delivery
from rota.sched.gateway import commands
from rota.sched.model.access import Right
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter
from rota.sched.store.common.changes.locked_job import CHANGES

from tests.store.stores import on_every_store

pytestmark = on_every_store


@pytest.fixture
def client(user_store):
    with Client.open(user_store.url) as client:
        client.run(client.store.access(allow=[Right("ann", "redrive"), Right("ann", "change")]))
        yield client


@pytest.fixture
def kill(user_store):
    """Submits some jobs, lets all due runs die, and returns them."""
    cluster = user_store.cluster
    scheduler, worker = cluster.join(), cluster.join("worker")

    def kill(new=0):
        for _ in range(new):
            cluster.submit(cluster.job())
        runs = cluster.begin(worker, *cluster.claim(scheduler))
        cluster.run(cluster.store.settle([End(run.key, run.fence, "dead", "broken") for run in runs]))
        return [str(run.key) for run in runs]

    return kill


def plan(client, body, message_id="m1", kind="job.redrive", app_id=None, *, redelivered=True):
    properties = SimpleNamespace(
        reply_to=None, headers=None, type=kind, user_id="ann", message_id=message_id, app_id=app_id
    )
    return commands.read(Delivery(1, 1, "rota.submit", json.dumps(body).encode(), properties, redelivered))(
        client.store
    )


def send(client, *args, **options):
    return client._do(plan(client, *args, **options))


@pytest.mark.parametrize("named", [True, False])
def test_a_repeated_redrive_leaves_a_run_that_has_died_again(client, kill, named):
    runs = kill(1)
    body = {"runs": runs} if named else {"all": True}
    assert send(client, body)["runs"] == kill() == runs
    again = send(client, body)
    assert (again["runs"], again.get("duplicate"), len(again["refused"])) == ([], True, 1)


def test_another_id_sender_or_body_makes_another_redrive(client, kill):
    runs, body = kill(1), {"all": True}
    for other in (
        {},
        {"app_id": "shop"},
        {"body": {"queue": "mail"}},
        *({"message_id": m} for m in ("m2", None, None)),
    ):
        assert send(client, **{"body": body} | other)["runs"] == kill() == runs


def test_concurrent_copies_of_a_redrive_share_its_limit(user_store, client, kill):
    def copy(_):
        with Client.open(user_store.url) as own:
            return send(own, {"all": True, "limit": 2})

    kill(5)
    with ThreadPoolExecutor() as pool:
        answers = [*pool.map(copy, range(3)), copy("later")]
    assert sorted((each["redriven"], each["more"]) for each in answers) == [(0, True)] * 3 + [(2, True)]
    assert len(list(client.dead())) == 3


def test_a_sender_gets_through_all_runs_by_publishing_the_same_message_again(client, kill):
    runs, answers = kill(5), []
    for _ in range(3):
        answers.append(send(client, {"all": True, "limit": 2}, redelivered=False))
        kill()
    assert [each["more"] for each in answers] == [True, True, False]
    assert sorted(run for each in answers for run in each["runs"]) == sorted(runs)


def test_a_copy_finishes_an_interrupted_redrive(client, kill, monkeypatch):
    monkeypatch.setattr("rota.sched.client.redrive.DeadFilter", partial(DeadFilter, portion=2))
    kill(7)
    body = {"all": True, "limit": 5}
    client.run(next(plan(client, body)))
    first, rest = kill(), send(client, body)["runs"]
    assert (len(first), len(rest), len({*first, *rest})) == (2, 3, 5)
    assert "duplicate" not in send(client, body, "m2")


def test_a_repeated_update_that_had_changed_nothing_does_not_undo_a_later_one(client):
    job = client.submit(Call("send", {}, "mail"), every(3600), name="hourly")
    updates = [{"id": job.id, "set": {"every": seconds}} for seconds in (3600, 7200)]
    answers = [send(client, body, f"m{n % 2}", "job.update") for n, body in enumerate(updates * 2)]
    assert [(each["version"], each["changed"]) for each in answers] == [(1, False), (2, True)] * 2


@pytest.mark.parametrize(("kind", "more"), [("job.trigger", {}), ("job.update", {"run_now": True})])
def test_a_repeat_is_known_after_it_has_left_the_record_of_changes(client, kind, more):
    job = client.submit(Call("send", {}, "mail"), every(3600, overlap="allow"), name="hourly")
    answers = [send(client, {"id": job.id, **more}, f"m{n}", kind) for n in (*range(CHANGES + 1), 0)]
    assert answers[-1] == answers[0]
    assert len(list(client.runs())) == CHANGES + 1


@pytest.mark.parametrize("message_id", ["m1", None])
def test_a_request_whose_answer_is_lost_keeps_the_limit(client, kill, message_id):
    kill(5)
    request = next(plan(client, {"all": True, "limit": 2}, message_id, redelivered=False))
    assert [len(client.run(request)) for _ in range(2)] == [2, 0]


def test_a_periodic_redrive_with_a_fixed_id_takes_new_deaths(client, kill):
    send(client, {"all": True}, redelivered=False)
    assert kill(1) == send(client, {"all": True}, redelivered=False)["runs"]


def test_another_update_with_a_used_id_is_never_ignored(client):
    job = client.submit(Call("send", {}, "mail"), every(3600), name="hourly")
    same, second, third = ({"id": job.id, "set": {"every": seconds}} for seconds in (3600, 7200, 60))
    assert [send(client, body, kind="job.update")["version"] for body in (same, second)] == [1, 2]
    with pytest.raises(Conflict, match="message_id"):
        send(client, third, kind="job.update")


@pytest.mark.parametrize("more", [{}, {"run_now": True}])
def test_an_update_with_the_id_of_a_trigger_takes_effect_once(client, more):
    job = client.submit(Call("send", {}, "mail"), every(3600, overlap="allow"), name="hourly")
    send(client, {"id": job.id}, kind="job.trigger")
    update = {"id": job.id, "set": {"every": 60}, **more}
    assert [send(client, update, kind="job.update")["version"] for _ in range(2)] == [2, 2]


def test_a_trigger_with_the_id_of_an_update_takes_effect_once(client):
    job = client.submit(Call("send", {}, "mail"), every(3600, overlap="allow"), name="hourly")
    for kind, more in [("job.update", {"run_now": True}), ("job.trigger", {})] * 2:
        send(client, {"id": job.id, **more}, kind=kind)
    assert len(list(client.runs())) == 2
