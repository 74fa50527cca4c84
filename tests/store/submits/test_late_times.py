"""A job can have any due time. A job that waits for other jobs or for its turn has none."""

from contextlib import closing
from datetime import UTC, datetime

import pytest
from rota import after, at, every

from tests.store.order.test_order import Line, event
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")

CALL = event.call(1)


@pytest.fixture
def client(user_store):
    with closing(Line(user_store).client) as client:
        yield client


def waits(client):
    return [(job["waits_for"], job["next_run_at"]) for job in client.jobs(limit=10)]


@pytest.mark.parametrize(
    "time", ["9999-12-29T00:00:00.000000Z", "9999-12-30T00:00:00.000000Z", "9999-12-31T23:59:59.999999Z"]
)
def test_late_times_are_ordinary(client, time):
    job = client.submit(CALL, at(datetime.fromisoformat(time)))
    assert (waits(client), client.status().jobs_waiting) == ([(None, time)], 0)
    assert [reason.code for reason in client.explain(job)] == ["not_due"]
    assert client.update(job, after(0)).due < "9999"
    assert client.update(job, at(datetime.fromisoformat(time))).due == time


def test_a_waiting_job_gets_no_due_time_from_a_change(client):
    first = client.submit(CALL, after("1h"))
    waiting = [client.submit(CALL, needs=[first]), client.submit(CALL, order_key="k")]
    assert client.update(waiting[1], after(0)).due is None
    for job in waiting:
        assert [client.update(job, queue="other").due for _ in range(2)] == [None, None]
        client.pause(job)
        client.resume(job)
    assert waits(client)[1:] == [("turn", None), ("jobs", None)]
    status = client.status()
    assert (status.jobs["scheduled"], status.jobs["due"], status.jobs_waiting) == (3, 0, 1)


def test_a_schedule_at_the_end_of_the_calendar_can_be_explained(client):
    job = client.submit(CALL, every("7d", start=datetime(9999, 12, 31, 12, tzinfo=UTC)))
    assert [reason.code for reason in client.explain(job)] == ["not_due"]
