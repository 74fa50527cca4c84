"""Limits beside version 0.2.0: its workers overwrite declarations, and it stored the first 60 characters of a key."""

from collections import Counter

import pytest
from rota.sched.model.gates import StoredLimit, stored_key
from rota.sched.model.limits import SetLimit, UnsetLimit, rules_text
from rota.sched.model.names import HandlerRow
from rota.sched.store.common.limits import announce_limits
from rota.sched.store.transaction import transaction

_STORES = pytest.mark.parametrize("place", [pytest.param("postgres", marks=pytest.mark.slow), "sqlite"], indirect=True)


def _send(app="app", **rules):
    return HandlerRow("send", app, app, {}, {"limit": {"name": "bank", **rules}} if rules else {})


@transaction()
def _announce_as_former(store, row):
    yield from store._write_handlers([row], [row.queue])
    yield from announce_limits(store, [row])


@_STORES
@pytest.mark.parametrize("former", [_send(), _send(running=9), _send("crm")], ids=["none", "looser", "other app"])
def test_a_worker_notices_that_its_limit_was_overwritten(place, former):
    house, store, mine = place.house, place.store, [_send(running=2)]
    scheduler, worker, _ = house.join(), house.join("worker"), house.join("worker")
    house.run(store.declare(worker, mine, ["app"]))
    assert house.run(store.is_declared(worker, mine))
    house.run(_announce_as_former(store, former))
    assert not house.run(store.is_declared(worker, mine))
    house.run(store.declare(worker, mine, ["app"]))
    assert house.run(store.is_declared(worker, mine))
    house.submit(*(house.job(queue="app") for _ in range(3)))
    assert len(house.claim(scheduler)) == 2


@_STORES
def test_the_limit_of_a_former_worker_counts_until_it_is_gone(place):
    house, store = place.house, place.store
    house.run(_announce_as_former(store, _send(running=1)))
    scheduler, former, worker = house.join(), house.join("worker"), house.join("worker")
    house.bed.pass_time(60)
    house.run(store.declare(worker, [_send()], ["app"]))
    house.submit(*(house.job(queue="app") for _ in range(3)))
    house.recover(scheduler)
    house.begin(worker, *house.claim(scheduler))
    assert Counter(run["state"] for run in house.find("run")) == {"running": 1, "held": 2}
    house.lose(scheduler, former)
    assert len(house.claim(scheduler)) == 2


@pytest.mark.parametrize("start", ["x" * 60, "CORP\\" * 12])
def test_a_rule_for_the_start_of_a_key_still_applies(start):
    limit = StoredLimit("bank", code={"key": "n"}, own={"keys": {start: {"running": 1, "weight": 2}}})
    assert rules_text(limit) == f"by n, keys that begin with {start}: 1 running, weight 2"
    limit = SetLimit("bank", key=f"{start}b", running=5).apply(limit, None)
    rules = [limit.rule(stored_key(key)) for key in (start, f"{start}a", f"{start}b", f"y{start}")]
    assert rules == [{"running": 1, "weight": 2}, {"running": 1, "weight": 2}, {"running": 5, "weight": 2}, {}]
    assert UnsetLimit("bank", start).apply(limit, None).rule(stored_key(f"{start}a")) == {}


def test_a_rule_for_a_key_with_many_escapes_still_applies():
    limit = StoredLimit("bank", code={"key": "n"}, own={"keys": {"\x01" * 20: {"running": 1}}})
    assert [limit.rule(stored_key(each * 20)) for each in "\x01\x02"] == [{"running": 1}, {}]
