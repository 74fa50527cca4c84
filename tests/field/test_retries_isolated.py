"""Handlers that kill their process, or hang until their process is killed."""

from __future__ import annotations

import pytest
from field_app import credit, hangs_in_c, kills, kills_itself
from rota import Client

NEIGHBOURS = 20
DEAD = "select reason, attempt, losses from rota.dead"


def submit(field, call):
    """Submits a call, with neighbours before and after it."""
    with Client.open(field.store) as client:
        client.submit_many([credit.call() for _ in range(NEIGHBOURS // 2)])
        client.submit(call)
        client.submit_many([credit.call() for _ in range(NEIGHBOURS // 2)])


def neighbours_have_run(field):
    return field.value("select n from field_balance") == NEIGHBOURS


@pytest.mark.tier("long")
def test_rty_04_a_handler_that_kills_its_isolated_process_does_not_harm_the_worker(field):
    """Each death of the process spends an attempt. Without the line with `attempt.isolated` in `Executor.submit`
    (workers/execution/executor.py), the handler kills the worker.
    """
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    submit(field, kills_itself.call(key="k"))
    field.until("the run to die", lambda: field.value("select count(*) from rota.dead"))
    field.until("the neighbours", lambda: neighbours_have_run(field))
    reason = "3 attempts failed, the last with ProcessDied: the process of the handler died with signal 9 (SIGKILL)"
    assert field.db.execute(DEAD).fetchall() == [(reason, 3, 0)]
    assert field.executions("k") == 3
    assert worker.poll() is None
    assert field.value("select count(*) from rota.member where kind = 'worker'") == 1


@pytest.mark.tier("long")
def test_rty_04_a_run_that_has_killed_two_workers_is_isolated_from_then_on(field):
    """In a thread, it kills its worker. Without `self.run.losses >= SUSPECT_LOSSES` (workers/attempts/attempt.py), it kills a third
    one.
    """
    field.start("scheduler")
    field.start("worker", "--processes", "2")
    field.until_working()
    submit(field, kills.call(key="k"))
    for n in range(1, 6):  # each waits for a new process, which starts slowly on a busy machine
        field.until(f"execution {n}", lambda n=n: field.executions("k") >= n)
    field.until("the run to die", lambda: field.value("select count(*) from rota.dead"))
    field.until("the neighbours", lambda: neighbours_have_run(field))
    reason = "3 attempts failed, the last with ProcessDied: the process of the handler died with signal 9 (SIGKILL)"
    assert field.db.execute(DEAD).fetchall() == [(reason, 3, 2)]
    assert field.executions("k") == 5


@pytest.mark.tier("long")
def test_lse_19_hanging_c_code_in_an_isolated_handler_is_killed_at_its_timeout(field):
    """No other thread of its process can run, but the worker's heartbeats go on. Without `TimeLimit` in `Isolated._run_in`
    (workers/execution/isolated.py), it hangs for ever.
    """
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit_many([hangs_in_c.call(key=str(n)) for n in range(3)])
    field.until("all to end", lambda: field.value("select count(*) from rota.history") == 3)
    assert field.value("select count(*) from rota.history where outcome = 'succeeded' and attempt >= 2") == 3
    assert worker.poll() is None
