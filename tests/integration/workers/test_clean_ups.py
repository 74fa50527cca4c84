"""`on_cancel` in real workers: a clean-up starts only after the code of the cancelled job and of its children has stopped."""

from contextlib import closing
from pathlib import Path

import pytest
from rota import Call, Client

from tests.conftest import BOUND
from tests.integration.conftest import Fleet


@pytest.fixture(scope="module")
def fleet(module_store_url, module_broker_url, tmp_path_factory):
    with closing(Fleet(module_store_url, module_broker_url, tmp_path_factory.mktemp("cancelled"))) as found:
        found.env |= {"ROTA_APP": "cancelled_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        found.start("scheduler")
        found.start("worker")
        yield found


@pytest.fixture
def client(fleet, module_store_url):
    with Client.open(module_store_url) as found:
        yield found


def working(fleet, client, handler, gate):
    job = client.submit(Call(handler, {"gate": str(gate)}, "cancelled"))
    fleet.until("the work to begin", Path(f"{gate}.began").exists)
    return job


@pytest.mark.tier("core")
def test_a_clean_up_waits_for_a_running_child_and_gets_its_result(fleet, client, tmp_path):
    job = working(fleet, client, "parent", gate := tmp_path / "gate")
    client.cancel(job)
    clean_up = fleet.until("the clean-up", lambda: client.get(job).clean_up)
    fleet.until("its wait", lambda: "has not stopped yet" in fleet.rota("show", clean_up))
    assert f"rota show {clean_up}" in fleet.rota("explain", job.id)
    gate.touch()
    assert client.wait(clean_up, BOUND)[0] == {"reserve": 17, "child": "worked"}


def test_a_clean_up_waits_for_a_thread_that_the_cancelled_handler_has_left(fleet, client, tmp_path):
    job = working(fleet, client, "in_pool", gate := tmp_path / "gate")
    client.cancel(job, running=True)
    fleet.until("the end to wait", lambda: any((run["progress"] or {}).get("works_on") for run in client.get(job).runs))
    assert client.get(job).clean_up is None
    gate.touch()
    assert client.wait(fleet.until("the clean-up", lambda: client.get(job).clean_up), BOUND)[0] == {"reserve": 17}


def test_a_clean_up_runs_if_the_worker_is_killed_after_the_cancel(fleet, client, tmp_path):
    job = working(fleet, client, "in_pool", tmp_path / "gate")
    client.cancel(job, running=True)
    fleet.nodes[-1].kill()
    fleet.start("worker")
    steps, reason = client.wait(fleet.until("the clean-up", lambda: client.get(job).clean_up), BOUND)
    assert (steps, "its worker was lost" in reason) == ({"reserve": 17}, True)
