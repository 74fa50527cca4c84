"""A user cannot give a job a due time that stands for waiting."""

from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from rota import UsageError, after, at, cron, every
from rota.sched.model.request import new_job
from rota.sched.model.waits import BEHIND, DUE, NEEDS

from tests.store.order.test_order import Line, event
from tests.store.stores import POSTGRES, on

pytestmark = [pytest.mark.tier("core"), on(POSTGRES, "sqlite")]

CALL = event.call(1)
RESERVED = [*map(datetime.fromisoformat, DUE.values())]


@pytest.fixture
def client(place):
    with closing(Line(place).client) as client:
        yield client


@pytest.mark.parametrize("time", [*RESERVED, RESERVED[0].replace(microsecond=999_999)])
def test_submits_and_updates_refuse_a_reserved_time(client, time):
    job, schedule = client.submit(CALL, after("1h")), client.submit(CALL, every("1d"))
    for request in (
        lambda: client.submit(CALL, at(time)),
        lambda: client.submit(CALL, at(time), key="k"),
        lambda: client.submit(CALL, at(time), needs=[job]),
        lambda: client.submit(CALL, every("1d", start=time)),
        lambda: client.submit(CALL, cron("0 0 * * *", start=time - timedelta(hours=1))),
        lambda: client.submit(CALL, cron(f"0 0 {time.day} 12 *", start=time - timedelta(days=364))),
        lambda: client.submit_many([CALL, (CALL, at(time))]),
        lambda: client.update(job, at(time)),
        lambda: client.update(schedule, start=time),
    ):
        with pytest.raises(UsageError, match=f"is {time.date()}.* reserves .*: give another time"):
            request()


@pytest.mark.parametrize("time", ["9999-12-01", "9999-12-29T00:00:01", "9999-12-31", "9999-12-31T23:59:59.999999"])
def test_other_late_times_are_ordinary(client, time):
    job = client.submit(CALL, at(datetime.fromisoformat(time).replace(tzinfo=UTC)))
    assert [reason.code for reason in client.explain(job)] == ["not_due"]
    assert client.update(job, after(0)).due < "9999"


@pytest.mark.parametrize("time", [NEEDS, BEHIND])
def test_a_job_that_is_stored_with_a_reserved_time_can_be_explained_and_cancelled(client, time):
    """Earlier releases have accepted these two times."""
    job = new_job(CALL, after(0))._replace(when=at(datetime.fromisoformat(time)))
    client.run(client.store.submit([job]))
    assert client.explain(job.id)[0].code == "not_due"
    client.update(job.id, timeout="1m")
    client.cancel(job.id)
    assert [*client.jobs()] == []


def test_a_schedule_at_the_end_of_the_calendar_can_be_explained(client):
    job = client.submit(CALL, every("7d", start=datetime(9999, 12, 31, 12, tzinfo=UTC)))
    assert [reason.code for reason in client.explain(job)] == ["not_due"]
