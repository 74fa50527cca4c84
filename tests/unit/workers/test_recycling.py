"""The limits at which a process is replaced, and the metrics and health of several processes."""

from types import SimpleNamespace

import pytest
from prometheus_client.core import CounterMetricFamily
from rota.sched.base.errors import UsageError
from rota.sched.node.settings import Settings
from rota.workers.processes import recycling, worker_processes
from rota.workers.processes.process_metrics import ProcessMetrics


@pytest.mark.parametrize(
    ("text", "size"),
    [("500MB", 500_000_000), ("500m", 500_000_000), ("512Mi", 512 << 20), ("1.5 GiB", 3 << 29), ("0", 0)],
)
def test_a_limit_of_memory_has_a_unit(text, size):
    assert Settings.from_env({"ROTA_MAX_MEMORY": text}).max_memory == Settings(max_memory=size).max_memory == size


@pytest.mark.parametrize("text", ["500", "200000", "-1GB", "1kB", "much", "1,5GB", "5iB"])
def test_a_wrong_limit_of_memory_is_refused_with_an_example(text):
    with pytest.raises(UsageError, match=r"ROTA_MAX_MEMORY is .*such as 500MB"):
        Settings(max_memory=text)


def test_a_process_is_worn_at_either_limit_but_not_before_its_first_run():
    settings = Settings(max_runs=3, max_memory="100MB")
    assert not recycling.recycle_reason(settings, 2, 100_000_000)
    assert not recycling.recycle_reason(settings, 0, 200_000_000)
    assert not recycling.recycle_reason(Settings(), 10**9, 10**12)
    assert "ROTA_MAX_RUNS is 3" in recycling.recycle_reason(settings, 3, 0)
    assert "uses 200 MB" in recycling.recycle_reason(settings, 1, 200_000_000)


def test_memory_is_measured_in_bytes_also_without_proc(monkeypatch, tmp_path):
    assert 10**7 < recycling.resident_memory() < 10**11
    monkeypatch.setattr(recycling, "_STATM", tmp_path / "missing")
    assert 10**7 < recycling.resident_memory() < 10**11


def test_a_failing_collector_keeps_its_values_and_leaves_the_others_alone(caplog):
    once, always = [[CounterMetricFamily("once", "", 1)]], iter(range(5))
    metrics = ProcessMetrics(once.pop, lambda: [CounterMetricFamily("always", "", next(always))])
    assert [[each.samples[0].value for each in metrics.collect()] for _ in range(3)] == [[1, 0], [1, 1], [1, 2]]
    assert caplog.text.count("has failed") == 1


def test_a_worker_is_live_if_all_processes_are_and_ready_if_one_is():
    def problems(*healths):
        processes = [SimpleNamespace(exitcode=None, problems=health.copy) for health in healths]
        return worker_processes._problems([SimpleNamespace(process=each, living=[each].copy) for each in processes])

    assert problems({}, {"/ready": "away"}) == {}
    assert problems({"/ready": "away"}, {"/ready": "away"}) == {"/ready": "away"}
    assert problems({}, {"/live": "blocked"}) == {"/live": "blocked"}
    assert list(problems()) == ["/ready"]
