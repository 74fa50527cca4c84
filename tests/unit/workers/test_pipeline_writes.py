"""Which way the end of an attempt with pending writes takes to the store (rule 12 of docs/explanation/protocol.md)."""

import pytest
from rota import App
from rota.workers.commits import writes

from tests.unit.workers.test_pipeline import Bench


def charge() -> None: ...


@pytest.fixture
def bench():
    bench = Bench()
    bench.attempt.handler = App("shop").handler(charge)
    bench.attempt.writes.pending = writes.of_text("delete from charge", None, "")
    return bench


def ways(bench):
    """The kinds of the ends that are stored without writes, and the attempts that wait for a group."""
    return [end.kind for _, end in bench.pipeline._outbox], list(bench.pipeline.writes.since)


def test_only_a_group_stores_the_success_of_a_run_with_writes(bench):
    bench.pipeline._judge([(bench.attempt, None, None)])
    assert ways(bench) == ([], [bench.attempt])
    assert not bench.pipeline.written


def test_a_handler_that_raises_leaves_its_writes_out(bench):
    bench.pipeline._judge([(bench.attempt, None, ValueError())])
    assert ways(bench) == (["retry"], [])


def test_an_attempt_whose_writes_fail_is_retried(bench):
    bench.pipeline.writes.failed(bench.attempt, ValueError())
    assert ways(bench) == (["retry"], [])
