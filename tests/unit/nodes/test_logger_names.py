"""Users see the names of loggers in log lines, and configure them. So a logger keeps its name when its code moves."""

from importlib import import_module

import pytest


@pytest.mark.parametrize(
    ("module", "logger"),
    [
        ("sched.scheduler.queue_depths", "sched.scheduler.depths"),
        ("workers.breaker_reports", "workers.pipeline"),
        ("workers.execution.failure_log", "workers.pipeline"),
        ("workers.inbox.messages", "workers.pipeline"),
        ("workers.processes.worker_processes", "workers.family"),
        ("workers.execution.executor", "workers.executor"),
        ("workers.commits.transaction", "workers.transaction"),
    ],
)
def test_a_module_logs_under_the_name_that_users_know(module, logger):
    assert import_module(f"rota.{module}").log.name == f"rota.{logger}"
