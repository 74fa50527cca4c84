"""A busy scheduler of the Postgres store starts runs in their claim while their limits have room, and only then."""

import math

import pytest
from rota import Breaker, Each, Limit
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.scheduler import pacing
from rota.sched.store.conformance.limits import _Gate

pytestmark = pytest.mark.tier("core")

BATCH = 10


@pytest.fixture
def claims(cluster):
    """Lets a scheduler that has just had jobs of a limit claim further ones. Returns how many start without being held."""

    def claim(gate, *keys, scheduler=None, limits=("api",), **job):
        node = scheduler or gate.scheduler
        cluster.claim(node, limit=0)
        me = cluster.scheduling.scheduler(node)
        cluster.run(cluster.scheduling.claim(node, (), 0))
        gate.submit(*keys, **job)
        me.parts, me.held.limits, me.held.claimed, me.held.tight_until = range(64), limits, BATCH, 0.0
        me.set_lanes(())
        me.polls, me.load, me.expected_at = pacing.Polls(at=math.inf, asleep=False), pacing.Load(awake=True), 0.0
        return len(cluster.run(cluster.scheduling.claim(node, (), BATCH)).dispatches)

    return claim


def test_two_schedulers_share_the_room_and_hold_the_rest(cluster, claims):
    gate, other = _Gate(cluster, Limit("api", running=25)), cluster.join()
    started = [claims(gate, *range(BATCH), scheduler=each) for each in (gate.scheduler, other, gate.scheduler)]
    assert started == [10, 10, 0]
    assert gate.states() == {"waiting": 20, "held": 10}
    assert gate.change()["api"]["active"] == 20


def test_a_new_job_does_not_overtake_a_held_run(cluster, claims):
    gate = _Gate(cluster, Limit("api", running=1000))
    assert claims(gate, 1, limits=()) == 0
    assert claims(gate, 2) == 0
    assert gate.states() == {"held": 2}


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("limit", "change", "starts"),
    [
        (Limit("api", running=1000, key="n", each=Each(running=100)), None, 3),
        (Limit("api", running=1000, key="n", each=Each(running=2)), None, 0),
        (Limit("api", running=1000, key="n"), SetLimit("api", key="1", running=2), 0),
        (Limit("api", running=1000, key="n"), PauseLimit("api", None, "me", key="1"), 0),
        (Limit("api", running=1000), PauseLimit("api", None, "me"), 0),
        (Limit("api", running=1000), SetLimit("queue:mail", running=2), 0),
        (Limit("api", running=1000), SetLimit("tenant:acme", running=2), 0),
        (Limit("api", running=1000), SetLimit("tenant:other", running=2), 3),
        (Limit("api", rate="1000/s"), None, 0),
        (Limit("api", running=1000, breaker=Breaker(on=(OSError,))), None, 0),
    ],
)
def test_a_claim_starts_a_run_only_if_nothing_could_hold_it(cluster, claims, limit, change, starts):
    gate = _Gate(cluster, limit)
    gate.change(change)
    assert claims(gate, 1, 1, 1, tenant="acme") == starts
