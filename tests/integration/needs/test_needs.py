"""Jobs that wait for jobs, with real members."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest
from rota import Client, NotFound, Submission, after

from tests import roles
from tests.conftest import BOUND
from tests.integration.conftest import fleet_on
from tests.integration.needs.needs_app import isolated, part, quick, total


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env |= {"ROTA_APP": "needs_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        yield fleet


@pytest.fixture
def client(store_url):
    with Client.open(store_url) as client:
        yield client


@pytest.mark.tier("core")
def test_a_batch_grows_survives_its_scheduler_and_continues_after_a_redrive(fleet, client):
    fleet.db.execute("insert into demo_effect values ('broken 7', gen_random_uuid(), now(), 0, 0)")
    last = client.submit(total.call(), needs=[part.call(100, more=3), *map(part.call, range(20))])
    after_it = client.submit(isolated.call(), needs=[last])
    fleet.until("the others", lambda: client.explain(last.id)[0].text == "It waits for 1 of 24 jobs; one is dead.")
    fleet.nodes[0].kill()
    fleet.db.execute("delete from demo_effect")
    fleet.rota(*client.explain(after_it.id)[1].remedy.split()[1:])
    fleet.start("scheduler")
    fleet.until("the last job", lambda: client.get(after_it.id).state == "succeeded")
    assert client.wait(last, BOUND) == sum(range(20)) + 100 + 101 + 102 + 103
    assert client.wait(after_it, BOUND) == ["succeeded"]


def test_a_large_batch_ends_once_with_all_results(fleet, client):
    last = client.submit(total.call(), needs=map(quick.call, range(2500)))
    assert client.wait(last, BOUND) == sum(range(2500))


def test_a_batch_exists_once_the_caller_commits_and_the_role_of_clients_may_submit_it(fleet, client, store_url):
    url = roles.as_role("client", store_url)
    with Client.open(url) as own, psycopg.connect(url) as db:
        own.submit(total.call(), needs=[part.call(1)], connection=db)
        db.rollback()
        done = own.submit(part.call(2))
        client.wait(done, BOUND)
        db.execute("set transaction isolation level serializable")
        with pytest.raises(NotFound):
            own.submit(total.call(), needs=[part.call(4), "unknown"], connection=db)
        last = own.submit(total.call(), needs=[Submission(part.call(3), key="three"), done], connection=db)
        db.commit()
        assert client.wait(last, BOUND) == 5
    assert fleet.value("select count(*) from rota.history") + fleet.value("select count(*) from rota.job") == 3


def test_a_locked_job_holds_up_no_other_and_starts_after_the_commit(fleet, client, store_url):
    member = client.submit(part.call(1), after("1h"))
    locked, free = (client.submit(total.call(), needs=[member]) for _ in range(2))
    with psycopg.connect(store_url) as db:
        client.update(locked.id, timeout=60, connection=db)
        client.update(member.id, after(0))
        assert client.wait(free, BOUND) == 1
        assert client.get(locked.id).needs["states"] == {"succeeded": 1}
    assert client.wait(locked, BOUND) == 1


def test_postgres_itself_refuses_to_make_a_waiting_job_due(store_url, client):
    last = client.submit(total.call(), needs=[part.call(1)])
    with psycopg.connect(store_url) as db, pytest.raises(psycopg.Error, match="waits for other jobs"):
        db.execute("update rota.job set next_run_at = now(), policy = null where id = %s", [last.id])
