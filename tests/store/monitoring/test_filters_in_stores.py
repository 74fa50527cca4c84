"""No store ignores a filter. A discard would otherwise take more runs than the user has selected."""

from datetime import UTC, datetime

import pytest
from rota import Call, Client
from rota.sched.model.attempts import End
from rota.sched.model.filters import JOB_FILTERS, RUN_FILTERS
from rota.sched.model.names import HandlerRow
from rota.sched.timing.schedule import after

from tests.store.stores import on_every_store

MISSES = {
    "since": datetime(2200, 1, 1, tzinfo=UTC),
    "until": datetime(2000, 1, 1, tzinfo=UTC),
    "arg": {"n": 2},
    "backfilled": True,
}
"""Values that match nothing. Any other filter gets a text."""


@pytest.fixture
def client(user_store):
    """A client of a store with a job and a dead run. The text `other` names a queue, a handler and a job, but none of these two."""
    cluster = user_store.cluster
    cluster.run(cluster.store.announce([HandlerRow("other", "app", "other", {}, {})], ["other"]))
    cluster.submit(cluster.job(when=after("1d")), other := cluster.job(when=after("1d"), key="other"))
    cluster.cancel(other.id)
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "broken")]))
    with Client.open(user_store.url) as client:
        yield client


@on_every_store
def test_each_filter_narrows_lists_and_discards(client):
    assert [len(list(rows)) for rows in (client.jobs(), client.dead())] == [1, 1]
    for name in RUN_FILTERS:
        miss = {name: MISSES.get(name, "other")}
        assert name not in JOB_FILTERS or list(client.jobs(**miss)) == [], name
        assert list(client.dead(**miss)) == [], name
        assert client.discard(**miss).runs == [], name
    assert len(client.discard(everything=True)) == 1


@on_every_store
def test_an_odd_argument_matches_the_same_text_in_every_store(client):
    for value, *filters in (
        (1.5e-7, 1.5e-7, "0.00000015"),
        (1e16, 1e16, "10000000000000000.0"),
        (-0.0, -0.0, "0.0"),
        (["é", 1], '["é", 1]'),
        ({"aa": 1, "b": None}, '{"b": null, "aa": 1}'),
        ('é "1"', 'é "1"'),
    ):
        job = client.submit(Call("send", {"v": value}, "mail"))
        for wanted in filters:
            assert [row["id"] for row in client.jobs(arg={"v": wanted})] == [job.id], wanted


@on_every_store
@pytest.mark.parametrize("kind", ["dead", "retry"])
def test_the_filter_error_searches_the_texts_of_errors_and_not_the_names_of_their_fields(user_store, kind):
    cluster, error = (
        user_store.cluster,
        '{"attempt": 1, "type": "Refused", "message": "no \\"coins\\"", "traceback": "line 7"}',
    )
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, kind, "broken", error=error, seconds=60.0)]))
    with Client.open(user_store.url) as client:
        for found, texts in enumerate([("attempt", "type", "message", "traceback"), ("refused", '"coins"', "line 7")]):
            for text in texts:
                if kind == "dead":
                    rows, ended = client.dead(error=text), len(client.discard(error=text, dry_run=True))
                else:
                    rows, ended = client.runs(error=text), client.cancel(error=text, dry_run=True).runs
                assert len(list(rows)) == ended == found, text
