"""A scheduler finds and corrects stored times that are wrong."""

from __future__ import annotations

import json
import os
from datetime import datetime

import pytest
from app import effect
from rota import Client, cron, every

from tests import zone_rules
from tests.integration.conftest import DEMO, fleet_on

DUE = "select next_run_at from rota.job where name = %s"
AHEAD = """
with clock as (update rota.duty set ran_at = clock_timestamp() + interval '1 day' where name = 'retention')
update rota.job set scheduled_for = scheduled_for + interval '1 day', next_run_at = next_run_at + interval '1 day'
where name = 'often'
"""


@pytest.mark.tier("long")
def test_a_scheduler_applies_newer_zone_rules_and_notices_a_clock_that_was_set_back(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        client.submit(effect.call(key="k"), cron("0 9 1 7 *", tz="Europe/Paris"), name="yearly")
        client.submit(effect.call(key="k"), every(5), name="often")
        fleet.db.execute(AHEAD)
        rules = zone_rules.release(tmp_path, "2099a", {"Europe/Paris": "Asia/Tokyo"})
        fleet.env["PYTHONPATH"] = os.pathsep.join([str(rules), str(DEMO)])
        preview = json.loads(fleet.rota("preview", "0 9 1 7 *", "--tz", "Europe/Paris", "--json"))
        expected = datetime.fromisoformat(preview["fires"][0])
        assert fleet.value(DUE, "yearly") != expected
        scheduler = fleet.start("scheduler")
        fleet.until("the new rules", lambda: fleet.value(DUE, "yearly") == expected)
        fleet.until("the run of `often`", lambda: fleet.value("select count(*) from rota.run"))
        yearly = "zone rules 2099a: 1 job has a new due time: yearly"
        fleet.until("the log line", lambda: yearly in fleet.log_of(scheduler))
        assert (
            fleet.until("the other", lambda: fleet.log_of(scheduler).count("the store's clock was set back by 1d")) == 1
        )
