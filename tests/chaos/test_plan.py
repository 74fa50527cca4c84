import pytest
from plan import QUEUES_OLD, USUAL, Silence, draw


def test_equal_seeds_draw_equal_plans():
    assert draw(7, 120, 500, USUAL) == draw(7, 120, 500, USUAL)
    assert draw(7, 120, 500, USUAL).batches != draw(8, 120, 500, USUAL).batches
    assert draw(7, 120, 500, USUAL).faults != draw(8, 120, 500, USUAL).faults


@pytest.mark.parametrize("seed", range(5))
def test_two_minutes_have_sixty_faults_of_every_kind(seed):
    faults = draw(seed, 120, 500, USUAL).faults
    assert len(faults) >= 60
    assert {fault.kind for fault in faults} == set(USUAL)
    assert sum(fault.kind == "broker" for fault in faults) >= 2


def test_a_short_run_has_every_kind_of_fault():
    assert {fault.kind for fault in draw(1, 20, 500, USUAL).faults} == set(USUAL)


def test_leaving_out_a_kind_of_fault_changes_nothing_else():
    whole, less = draw(3, 60, 200, USUAL), draw(3, 60, 200, ("cut", "broker"))
    assert less.batches == whole.batches
    assert less.faults == tuple(fault for fault in whole.faults if fault.kind in {"cut", "broker"})


def test_the_broker_is_not_killed_just_after_queues_are_declared():
    assert all(f.at >= QUEUES_OLD for seed in range(20) for f in draw(seed, 20, 10, ("broker",)).faults)


def test_a_plan_has_the_requested_number_of_jobs_with_unique_keys():
    plan = draw(5, 60, 321, USUAL)
    jobs = [job for batch in plan.batches for job in batch.jobs if job.handler != "poison"]
    baits = [job for fault in plan.faults for job in fault.bait.jobs]
    assert len(jobs) == 321
    keys = [job.key for job in jobs + baits]
    assert len(set(keys)) == len(keys)


def test_some_jobs_are_cancelled_expire_or_kill_their_workers():
    jobs = [job for batch in draw(5, 120, 1000, USUAL).batches for job in batch.jobs]
    assert sum(job.cancel is not None for job in jobs) > 20
    assert sum(job.expires is not None for job in jobs) > 10
    assert sum(job.handler == "poison" for job in jobs) == 2


def test_silences_come_in_every_combination_and_no_job_kills_its_worker():
    plan = draw(1, 2400, 500, ("silence",))
    ways = {(way.node, way.store, way.pick is None, way.close_server) for way in map(Silence.of, plan.faults)}
    assert len(ways) == 16
    assert not [job for batch in plan.batches for job in batch.jobs if job.handler == "poison"]


def test_five_minutes_have_ten_failovers_and_no_job_that_kills_its_worker():
    plan = draw(1, 300, 3600, ("failover",))
    assert len(plan.faults) == 10
    jobs = [job for batch in (*plan.batches, *(fault.bait for fault in plan.faults)) for job in batch.jobs]
    assert not [job for job in jobs if job.handler == "poison" or job.args.get("dies_after")]
