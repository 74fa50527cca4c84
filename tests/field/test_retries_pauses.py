"""Retries: how long a run waits for its next attempt."""

import random
from collections import Counter

import pytest
from field_app import fails
from rota import Client, Retry, after
from rota.sched.broker.topology import delay_seconds
from rota.sched.model.attempts import End


@pytest.mark.parametrize("attempt", [16, 17, 40, 46, 47, 63, 64, 1024, 1025, 1999])
def test_rty_01_rty_02_the_delay_is_capped_without_overflow_and_the_run_stays_valid(cluster, attempt):
    """Without `min(max(failures, 1) - 1, 64)` (sched/model/retry_and_policy.py), the power overflows."""
    *_, begun = cluster.started()
    cluster.sql("update rota.run set attempt = %s", attempt)
    policy = Retry(attempts=2000, base=5, cap="1h")
    seconds = policy.delay(attempt, 1 - 2**-53)
    assert 3599 < seconds <= 3600
    before = cluster.now()
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=seconds)])) == {}
    standing = cluster.standing(begun.key)
    assert standing.state == "retrying"
    assert 3599 - (cluster.now() - before).total_seconds() < standing.seconds <= 3600


def test_rty_08_a_retry_waits_for_its_own_delay_and_not_for_the_jobs_delay_again(field):
    """Each attempt has a new message. Without `self.messages.defer(attempt.delivered, end.seconds)` (workers/pipeline.py), there is
    none, and the run waits for the reconciler.
    """
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(fails.call(key="k"), after("10m"))
    field.db.execute("update rota.job set next_run_at = clock_timestamp()")  # as if the ten minutes were over
    field.until("both attempts", lambda: field.executions("k") == 2)
    gap = field.value("select extract(epoch from max(time) - min(time))::float8 from field_seen")
    assert 0.05 <= gap < 100


def test_rty_10_runs_that_fail_together_are_retried_at_different_times():
    """Without `(0.5 + random / 2)` (sched/model/retry_and_policy.py), all retries begin at once. The ladder rounds delays to whole
    seconds.
    """
    draw = random.Random(10)
    policy = Retry(base=30)
    starts = Counter(delay_seconds(policy.delay(1, draw.random())) for _ in range(1000))
    assert max(starts.values()) < 200
    assert min(starts) >= 15
