"""A real worker keeps its limits declared."""

from pathlib import Path

from tests.integration.conftest import fleet_on

LIMITS = "select count(*) from rota.limits"
DECLARERS = "select options #> '{declared,-1,members}' from rota.handler where name = 'call'"


def test_a_worker_restores_a_limit_that_an_earlier_release_has_removed(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env |= {
            "ROTA_APP": "limits_app:app",
            "PYTHONPATH": str(Path(__file__).parent),
            "SERVICE": str(tmp_path / "up"),
        }
        fleet.start("worker")
        fleet.until("the announcement", lambda: fleet.value(LIMITS))
        fleet.until("the declaration", lambda: fleet.value(DECLARERS))
        fleet.db.execute("with gone as (delete from rota.limits) update rota.handler set options = '{}'")
        fleet.until("the repair", lambda: fleet.value(LIMITS) and fleet.value(DECLARERS))
