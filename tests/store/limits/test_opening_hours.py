"""No run begins while its limit is closed, or while all queues are paused."""

from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from rota import Call, Client, Conflict, UsageError, cron
from rota.sched.model.limits import ALL_QUEUES, PauseLimit
from rota.sched.store.transaction import transaction

from tests.store.limits.test_rules_on_every_start import SEND, Way
from tests.store.stores import on_every_store

WORKING = cron("* * * * *", calendar="works")


@pytest.fixture
def way(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        yield Way(user_store.cluster, client)


def close_the_works(client):
    """Closes WORKING without a change of its limit, as the passing of time does. Returns the day of the opening."""
    today = datetime.now(UTC).date()
    client.set_calendar("works", weekend=[], closed=[f"{today - timedelta(1)}/{today + timedelta(1)}"])
    return today + timedelta(2)


@on_every_store
@pytest.mark.parametrize("numbers", [{}, {"rate": "1000/s"}], ids=["hours", "rate"])
def test_a_run_that_was_published_before_the_closing_waits_for_the_opening(way, numbers):
    way.client.set_calendar("works", weekend=[])
    way.client.set_limit("tenant:acme", open=WORKING, **numbers)
    job, other = way.client.submit(SEND, tenant="acme"), way.client.submit(SEND)
    published = way.cluster.claim(way.scheduler)
    assert len(published) == 2
    opening = close_the_works(way.client)
    assert [run.key.job_id for run in way.cluster.begin(way.worker, *published)] == [other.id]
    assert way.begin() == []
    (row,) = way.client.status().limits
    assert (row["closed"], row["closed_until"], row["held"]) == (True, f"{opening}T00:00:00.000000Z", 1)
    assert f"closed until {opening}" in way.client.explain(job)[0].text
    way.client.set_calendar("works", weekend=[])
    assert [run.key.job_id for run in way.begin()] == [job.id]


@on_every_store
def test_new_hours_reach_published_runs_and_retries_and_keep_their_calendar(way):
    with pytest.raises(UsageError, match="there is no calendar 'works'"):
        way.client.set_limit("queue:mail", open=WORKING)
    close_the_works(way.client)
    way.client.submit(SEND)
    (running,) = way.begin()
    way.client.submit(SEND)
    published = way.cluster.claim(way.scheduler)
    way.client.set_limit("queue:mail", open=WORKING)
    way.end(running, "retry")
    assert way.cluster.begin(way.worker, *published) == way.begin() == []
    with pytest.raises(Conflict, match="hours of limit queue:mail"):
        way.client.delete_calendar("works")
    with pytest.raises(UsageError, match="would never open"):
        way.client.set_limit("queue:mail", closed=WORKING)
    way.client.unset_limit("queue:mail")
    assert len(way.begin()) == 2
    way.client.delete_calendar("works")


@on_every_store
def test_a_pause_of_all_queues_spares_the_named_ones_and_leaves_other_pauses(way):
    def queues():
        return sorted(way.client.get(run.key.job_id).runs[0]["queue"] for run in way.begin())

    way.client.submit(Call("send", {}, "own"))
    way.client.pause_queue("own")
    way.client.submit(SEND)
    published = way.cluster.claim(way.scheduler)
    way.client.pause_all("2h", except_queues=["alerts"])
    assert way.cluster.begin(way.worker, *published) == []
    for queue in ("alerts", "later", "last"):
        way.client.submit(Call("send", {}, queue))
    way.cluster.run_housekeeping()
    assert queues() == ["alerts"]
    assert way.client.status().standstill == "all queues are paused"
    way.client.pause_all(except_queues=["later"])
    assert queues() == ["later"]
    way.client.resume_all()
    assert queues() == ["last", "mail"]
    assert [row["name"] for row in way.client.limits()] == ["queue:own"]


@on_every_store
def test_a_pause_of_all_queues_that_has_run_out_leaves_no_limit_behind(way):
    store = way.cluster.store
    way.cluster.run(store.limits(PauseLimit(ALL_QUEUES, 1e-6, "ann")))
    way.client.submit(SEND)
    assert (len(way.begin()), way.client.limits()) == (1, [])
    way.cluster.run_housekeeping()
    assert way.cluster.run(transaction(reads=True)(store.known_limits)()) == {}
