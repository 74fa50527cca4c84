"""If all nodes are killed, no scheduler is left to declare them dead. Commands and health checks must notice it anyway."""

from contextlib import closing

import pytest
from rota.sched.node.settings import Settings
from rota.sched.store.status import node_state
from servers import process

from tests.conftest import BOUND
from tests.integration.cli.test_top import Top
from tests.integration.conftest import fleet_on
from tests.integration.deployment.test_compose_commands import environment, healthy


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    """A fleet without nodes. Those that a test starts have short leases."""
    with fleet_on(store_url, broker_url, tmp_path) as found:
        found.env |= {**environment(store_url, broker_url), "ROTA_LEASE": "2s", "ROTA_BEAT": "0.5s"}
        yield found


@pytest.mark.tier("long")
def test_status_doctor_top_and_health_check_notice_that_all_nodes_were_killed(fleet):
    fleet.start("scheduler")
    fleet.start("worker")
    fleet.until_working()
    fleet.rota("submit", "noop", "--in", "1h")
    fleet.until("a healthy stack", lambda: fleet.doctor()[0] == 0)
    assert healthy(fleet.env)
    with closing(Top(fleet.env, "top")) as top:
        fleet.until("a picture", lambda: "schedulers cover 100% of jobs" in top.screen)
        for node in fleet.nodes:
            node.kill()
            node.wait()
        # `fleet.until` would backdate the nodes' heartbeats.
        assert process.wait_until(lambda: {"no_scheduler", "no_worker"} <= set(fleet.status()["degraded"]), BOUND)
        assert process.wait_until(lambda: {"no_scheduler", "no_worker"} <= set(top.degraded), BOUND)
    assert [m["state"] for m in fleet.status()["members"]] == ["silent", "silent"]
    text = fleet.rota("status")
    assert "no scheduler is running, so no job starts; start one with `rota scheduler`" in text
    code, checks = fleet.doctor()
    assert (code, checks["no_scheduler"]["state"], checks["no_worker"]["state"]) == (1, "failed", "failed")
    assert not healthy(fleet.env)


def test_a_store_without_nodes_names_the_commands_that_start_them(fleet):
    text = fleet.rota("status")
    assert "start one with `rota scheduler`" in text
    assert "start one with `rota worker`" in text
    code, checks = fleet.doctor()
    assert (code, checks["no_scheduler"]["remedy"]) == (1, "start one with `rota scheduler`")


def test_with_the_default_lease_a_killed_node_is_silent_within_30_seconds():
    settings = Settings()
    assert node_state("live", 2 * settings.beat, settings.lease) == "live"
    assert node_state("live", 30 - settings.beat, settings.lease) == "silent"
    assert node_state("left", 3600, settings.lease) == "left"
