"""Redriving dead runs in portions, with pauses between them."""

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.client.redrive import redriving
from rota.sched.model.dead import DeadFilter, DeadResult, Redrive

from tests.unit.conftest import AnyStore

MAIL = DeadFilter(queue="mail")


def batch(n, rest=None):
    return DeadResult(runs=[RunKey(new_job_id(), "tick") for _ in range(n)], rest=rest)


@pytest.mark.parametrize(
    ("rate", "portion", "pause"),
    [(None, 500, None), (1.0, 100, 0.05), (2_000.0, 100, 0.025), (4_000.0, 200, 0.025), (50_000.0, 500, 0.005)],
)
def test_a_redrive_with_a_rate_pauses_between_portions(rate, portion, pause):
    plan = redriving(AnyStore(), MAIL, Redrive("ann@here", per_second=rate))
    name, (which, _) = next(plan)
    assert (name, which.portion) == ("redrive", portion)
    order = plan.send(batch(portion, rest=MAIL))
    if pause is not None:
        assert order == pytest.approx(pause)
        order = next(plan)
    assert order[1][0] is MAIL
    with pytest.raises(StopIteration) as done:
        plan.send(batch(1))
    assert len(done.value.value) == portion + 1


def test_new_arguments_that_fit_no_run_are_a_usage_error():
    key, misfit = RunKey("job", "tick"), "argument n is 'x'"
    for redriven in ([], [RunKey("other", "tick")]):
        plan = redriving(AnyStore(), MAIL, Redrive("ann@here", '{"n": "x"}'))
        next(plan)
        with pytest.raises(StopIteration if redriven else UsageError):
            plan.send(DeadResult(redriven, {key: misfit}, {misfit}))


@pytest.mark.parametrize("dry", [False, True])
def test_a_run_that_is_named_again_in_a_later_batch_counts_once(dry):
    key = RunKey("job", "tick")
    plan = redriving(AnyStore(), MAIL, Redrive("ann@here"))
    next(plan)
    plan.send(DeadResult([key], rest=MAIL))
    with pytest.raises(StopIteration) as done:
        plan.send(DeadResult([key]) if dry else DeadResult([], {key: "it is not dead"}, kinds={key: "live"}))
    assert (done.value.value.runs, done.value.value.left, done.value.value.kinds) == ([key], {}, {})
