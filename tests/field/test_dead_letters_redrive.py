"""Dead runs: they are redriven once, however many redrives run at the same time, and they never expire."""

from __future__ import annotations

import json
import os
import random
import time
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

import pytest
from field_app import fails, mends
from rota import Client

from tests import forks
from tests.conftest import BOUND
from tests.integration.conftest import ROTA
from tests.schedule import repeat

CLIENTS = "from pg_stat_activity where datname = current_database() and application_name = 'rota client'"
REDRIVING = f"select count(*) {CLIENTS} and state = 'active'"
# Counts the sessions of clients, and ends those that wait for the test's lock.
LINGERING = f"select count(*), count(pg_terminate_backend(pid)) filter (where wait_event = 'advisory') {CLIENTS}"
# Slows a portion down to half a second, so that a redrive can be killed in the middle. The last portion also waits for
# a lock that the test holds, so that the redrives cannot finish first, however late the test kills them.
SLOW = """
create table rota.last as select job_id from rota.dead order by died_at desc, job_id desc limit 1;
create function rota.slow() returns trigger language plpgsql as $$ begin
  perform pg_sleep(0.001);
  perform pg_advisory_xact_lock(7) from rota.last where job_id = old.job_id;
  return old;
end $$;
create trigger slow before delete on rota.dead for each row execute function rota.slow();
select pg_advisory_lock(7);
"""


def start_redrive(field, name):
    with (field.logs / name).open("wb") as out, Path(os.devnull).open("wb") as nowhere:
        return forks.start([ROTA, "redrive", "--queue", "field", "--json"], field.env, out, nowhere)


def counts(field, name, process):
    assert process.wait(BOUND) == 0
    return json.loads((field.logs / name).read_text().splitlines()[-1])


def dead(field):
    return field.value("select count(*) from rota.dead")


@pytest.mark.tier("long")
@pytest.mark.parametrize("kills", [6, repeat(20)])
def test_dlq_07_redrives_that_are_killed_or_run_at_the_same_time_duplicate_nothing(field, kills):
    """Redrives run in pairs. Several are killed in the middle, and the last pair runs to the end.

    Without `gone` of REDRIVE (sched/store/postgres/runs/redrive.py), redriven runs stay dead and are redriven again.
    """
    number, dice = 1500, random.Random(7)
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit_many([mends.call(key=f"k{n}") for n in range(number)])
    field.until("all to die", lambda: dead(field) == number)
    field.open("mended")
    field.db.execute(SLOW)
    killed = 0
    while killed < kills:
        pair = [start_redrive(field, name) for name in "ab"]
        field.until("a redrive to begin", lambda: field.value(REDRIVING) or None not in [p.poll() for p in pair])  # noqa: B023
        for process in pair:
            time.sleep(dice.uniform(0, 0.4))
            killed += process.poll() is None
            process.kill()
            process.wait()
        field.until("their sessions to end", lambda: not field.value(LINGERING))
    field.db.execute("select pg_advisory_unlock(7)")
    left = dead(field)
    assert left
    last = {name: start_redrive(field, name) for name in "ab"}
    done = [counts(field, name, process) for name, process in last.items()]
    # Each of the two skips the runs that the other one is taking, and reports it.
    assert sum(each["redriven"] for each in done) == left
    assert dead(field) == 0
    field.until("all to end", lambda: field.value("select count(*) from rota.history") == number)
    assert field.value("select count(*) from field_effect") == number
    assert field.value("select count(distinct key) from field_effect") == number
    assert field.value("select count(*) from rota.history where jsonb_array_length(lineage) = 1") == number


@pytest.mark.tier("long")
def test_dlq_08_redrives_of_a_poisoned_run_are_counted_and_can_be_limited(field):
    """All dead runs are redriven ten times. One of the hundred always fails.

    Without `coalesce(i.lineage, '[]') ||` in REDRIVE (sched/store/postgres/runs/redrive.py), `max_redrives` never excludes it.
    """
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    with Client.open(field.store, "the test") as client:
        client.submit_many([mends.call(key=f"k{n}") for n in range(99)])
        poison = client.submit(fails.call(key="poison"))
        field.until("all to die", lambda: dead(field) == 100)
        field.open("mended")
        for n in range(10):
            assert len(client.redrive(everything=True)) == (100 if n == 0 else 1)
            field.until("the poison to die again", lambda n=n: field.executions("poison") == 2 * (n + 2))
            field.until(
                "only the poison to be dead",
                lambda: dead(field) == 1 and not field.value("select count(*) from rota.run"),
            )
        (row,) = client.get(poison.id).dead
        # Each redrive allows two more attempts. Of all 22 errors, the first and the latest are kept.
        assert (row["redrives"], row["attempt"], len(row["errors"])) == (10, 2, 20)
        assert {each["by"] for each in row["lineage"]} == {"the test"}
        done = client.redrive(everything=True, max_redrives=10)
        assert (len(done), len(done.left)) == (0, 1)
    assert "10, by the test" in field.rota("dead")
    assert "1 still dead: redriven" in field.rota("redrive", "--all", "--max-redrives", "10")
    assert field.value("select count(distinct key) from field_effect") == 99
    assert field.value("select count(*) from field_effect") == 99


def test_dlq_10_dead_runs_outlive_their_messages_and_all_history(field, management, broker_url):
    """Neither the queue of dead letters nor the table of dead runs has a limit of age or length.

    It fails with an `x-message-ttl` for DEAD in `shared_topology` (sched/broker/topology.py), or with a `delete from rota.dead`
    in `drop_history` (sched/store/postgres/upkeep/drop_old_history.py).
    """
    field.env |= {"ROTA_HISTORY_KEEP": "1d"}
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    field.rota("submit", "mends", "--args", '{"key": "k"}')
    field.until("the run to die", lambda: dead(field) == 1)
    vhost = quote(unquote(urlsplit(broker_url).path[1:]), safe="")
    queue = management.request("GET", f"/api/queues/{vhost}/rota.dead")
    assert not {"x-message-ttl", "x-expires", "x-max-length", "x-max-length-bytes"} & set(queue["arguments"])
    # The run died a year ago. Retention runs, and the broker loses its queues.
    field.db.execute("update rota.dead set died_at = died_at - interval '1 year'")
    field.db.execute(
        "create table rota.history_20200101 partition of rota.history for values from ('2020-01-01') to ('2020-01-02')"
    )
    field.db.execute("update rota.duty set ran_at = to_timestamp(0) where name = 'retention'")
    field.start("scheduler")
    field.until("retention", lambda: not field.value("select to_regclass('rota.history_20200101')"))
    for name in ("rota.dead", "rota.q.field"):
        management.request("DELETE", f"/api/queues/{vhost}/{name}")
    worker.kill()
    field.start("worker")
    row = json.loads(field.rota("dead", "--json"))
    field.open("mended")
    field.rota("redrive", f"{row['job_id']}@{row['scheduled_for']}")
    field.until("the effect", lambda: field.value("select count(*) from field_effect") == 1)
    refused = field.rota("redrive", f"{row['job_id']}@{row['scheduled_for']}", code=1)
    assert "it is not dead" in refused
