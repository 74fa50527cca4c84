"""A breaker on real servers: a service that is away gets one call after each pause, and costs no attempt."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest
from rota import Client
from rota.sched.model.job import Call

from tests.integration.conftest import fleet_on

pytestmark = pytest.mark.tier("core")


@pytest.fixture
def limited(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env |= {
            "ROTA_APP": "limits_app:app",
            "PYTHONPATH": str(Path(__file__).parent),
            "SERVICE": str(tmp_path / "up"),
        }
        for kind in ("scheduler", "scheduler", "worker", "worker"):
            fleet.start(kind)
        fleet.until_working()
        yield fleet


def calls(fleet):
    """The times of all calls so far, and whether the service was up."""
    log = Path(fleet.env["SERVICE"]).with_suffix(".log")
    lines = log.read_text().splitlines() if log.exists() else []
    return sorted((float(line.split()[0]), line.endswith("1")) for line in lines)


def test_a_service_that_is_away_gets_one_call_after_each_pause(limited):
    with Client.open(limited.store) as client:
        client.submit_many([Call("call", {}, "limits")] * 60)
    (limit,) = limited.status()["limits"]
    assert limit["name"] == "service"
    limited.until("some probes", lambda: calls(limited) and calls(limited)[-1][0] > calls(limited)[0][0] + 7)
    why = "its breaker is open: ConnectionError: the service is away"
    limited.until("a pause", lambda: why in limited.rota("limits", "list"))
    Path(limited.env["SERVICE"]).touch()
    limited.until("all runs", lambda: limited.value("select count(*) from rota.history") == 60)
    failed = [at for at, up in calls(limited) if not up]
    probes = [at for at in failed if at > failed[0] + 1.0]
    # The breaker opens at the fifth failure. Each of the four before it can give its slot, one of ten, to another run.
    assert len(failed) - len(probes) <= 10 + 4, "the runs that had begun before the breaker opened"
    assert len(probes) >= 3
    assert all(later - earlier > 0.9 for earlier, later in pairwise(probes))
    assert limited.value("select max(attempt) from rota.history where outcome = 'succeeded'") == 1
    assert len([up for _, up in calls(limited) if up]) == 60
