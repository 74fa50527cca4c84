"""A sandbox starts urgent jobs in the order of a busy worker, and `explain` knows what they pass."""

import pytest
from rota import App
from rota.testing import Sandbox

app = App("priorities")


@app.handler
def work(n: int, urgent: int = 0) -> None:
    if urgent:
        work.call(urgent).submit(priority=5)


@pytest.fixture
def sandbox():
    with Sandbox(app) as sandbox:
        yield sandbox


def order(sandbox):
    return [run.args["n"] for run in sandbox.run_due()]


def test_higher_priorities_go_first(sandbox):
    for n in (0, 1, 9, 5):
        sandbox.client.submit(work.call(n), priority=n)
    assert order(sandbox) == [9, 5, 1, 0]


def test_an_urgent_job_passes_the_runs_that_are_already_published(sandbox):
    for call in (work.call(1, urgent=7), work.call(2), work.call(3)):
        sandbox.client.submit(call)
    assert order(sandbox) == [1, 7, 2, 3]


def test_an_update_makes_a_job_urgent(sandbox):
    _, last = (sandbox.client.submit(work.call(n)) for n in (1, 2))
    sandbox.client.update(last.id, priority=3)
    assert order(sandbox) == [2, 1]


def test_no_ordinary_run_is_ahead_of_an_urgent_one_under_a_limit(sandbox):
    sandbox.client.set_limit("queue:priorities", rate="1/h")
    *_, plain = (sandbox.client.submit(work.call(n)) for n in range(4))
    sandbox.run_due()
    urgent = sandbox.client.submit(work.call(9), priority=9)
    sandbox.run_due()
    assert ["ahead of it" in str(sandbox.client.explain(job.id)) for job in (plain, urgent)] == [True, False]
    assert [run.args["n"] for run in sandbox.advance("1h")] == [9]
