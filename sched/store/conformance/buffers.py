"""The deprecated overlap policies `buffer_one` and `buffer_all`.

If a tick (a scheduled time) comes before the job's previous run has ended, it waits as a run in the state `held`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from rota.sched.model.attempts import End
from rota.sched.model.limits import SetLimit
from rota.sched.timing.schedule import Schedule

if TYPE_CHECKING:
    from rota.sched.model.attempts import Dispatch
    from rota.sched.store.conformance.testbed import House


def _one_by_one(house: House, scheduler: int, dispatches: list[Dispatch]) -> list[str]:
    """Completes runs until none is left, and checks that only one is dispatched at a time. Returns their ticks."""
    worker, ticks = house.join("worker"), []
    while dispatches:
        (begun,) = house.begin(worker, *dispatches)
        assert house.claim(scheduler) == []
        house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")]))
        ticks.append(begun.key.scheduled_for)
        dispatches = house.claim(scheduler)
    return ticks


@pytest.mark.parametrize("misfire", ["run_latest", "run_all", "skip"])
@pytest.mark.parametrize(("overlap", "waiting"), [("buffer_one", 1), ("buffer_all", 3)])
def test_the_earliest_ticks_are_buffered_whatever_the_misfire_policy(
    house: House, overlap: Any, waiting: int, misfire: str
) -> None:
    scheduler, job = house.join(), house.job(when=Schedule(every=600, overlap=overlap, misfire=misfire))
    house.submit(job)
    ticks, dispatches = [], []
    for _ in range(4):
        house.bed.pass_time(600.5)
        ticks.append(house.future(job.id)["scheduled_for"])
        dispatches += house.claim(scheduler)
    assert len(house.find("run", state="held")) == waiting
    house.bed.pass_time(120)  # longer than `grace`, after which a late tick counts as missed
    assert _one_by_one(house, scheduler, dispatches) == ticks[: 1 + waiting]
    assert house.outcomes(job.id).count("skipped") == 3 - waiting


@pytest.mark.parametrize(
    ("overlap", "misfire", "runs"),
    [("buffer_one", "run_all", 2), ("buffer_all", "run_all", 5), ("buffer_all", "run_latest", 1)],
)
def test_misfire_decides_which_ticks_are_buffered_after_an_outage(
    house: House, overlap: Any, misfire: str, runs: int
) -> None:
    scheduler = house.join()
    house.submit(house.job(when=Schedule(every=600, overlap=overlap, misfire=misfire)))
    house.bed.pass_time(5 * 600 + 1)
    ticks = _one_by_one(house, scheduler, house.claim(scheduler))
    assert (len(ticks), ticks) == (runs, sorted(ticks))


@pytest.mark.parametrize("overlap", ["buffer_all", "allow"])
def test_missed_ticks_start_in_order_although_they_need_several_claims(
    house: House, monkeypatch: pytest.MonkeyPatch, overlap: Any
) -> None:
    monkeypatch.setattr("rota.sched.timing.plan.PER_CLAIM", 3)
    scheduler = house.join()
    house.run(house.store.limits(SetLimit("queue:mail", running=1 if overlap == "allow" else 5)))
    house.submit(house.job(when=Schedule(every=600, overlap=overlap, misfire="run_all")))
    house.bed.pass_time(8 * 600 + 1)
    ticks = _one_by_one(house, scheduler, [each for _ in range(4) for each in house.claim(scheduler)])
    assert (len(ticks), ticks) == (8, sorted(ticks))


@pytest.mark.parametrize("lost", [False, True])
def test_buffered_ticks_of_an_ended_schedule_take_turns_under_a_limit(house: House, lost: bool) -> None:
    overlap: Any = "buffer_all"
    scheduler = house.join()
    house.run(house.store.limits(SetLimit("queue:mail", running=5)))
    house.submit(house.job(when=Schedule(every=600, overlap=overlap, misfire="run_all", max_runs=4)))
    house.bed.pass_time(4 * 600 + 1)
    dispatches = house.claim(scheduler) + house.claim(scheduler)
    assert house.find("job") == []
    if lost:
        house.begin(worker := house.join("worker"), *dispatches)
        house.sweep()  # after a long time without sweeps, the first one declares no worker dead
        house.lose(scheduler, worker)
        dispatches = house.claim(scheduler) + house.claim(scheduler)
    ticks = _one_by_one(house, scheduler, dispatches)
    assert (len(ticks), ticks) == (4, sorted(ticks))
