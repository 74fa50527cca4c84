"""Messages and rows that Rota did not write."""

import json

import pika
import psycopg
import pytest
from rota import Client
from rota.cli.main import app
from rota.sched.base.ids import new_job_id
from rota.sched.model.job import Call
from typer.testing import CliRunner

from tests.integration import odd_rows
from tests.integration.conftest import fleet_on

FOUND = """
select id::text, case when paused and paused_reason <> '' then 'paused' else 'ignored' end
from rota.job left join rota.pause on target = id::text
union all select job_id::text, case when unknown_since is not null then 'unknown' else state end from rota.run
union all select job_id::text, 'dead' from rota.dead where reason <> ''
union all select job_id::text, outcome from rota.history
"""


def test_a_forged_message_changes_neither_the_handler_nor_its_arguments(store_url, broker_url, tmp_path):
    """The forged body has the format of older versions, which contains the arguments."""
    with (
        fleet_on(store_url, broker_url, tmp_path) as fleet,
        pika.BlockingConnection(pika.URLParameters(broker_url)) as connection,
    ):
        fleet.start("scheduler")
        with Client.open(store_url) as client:
            client.submit(Call("effect", {"key": "stored"}, "demo"))
        published = "select count(*) from rota.run where dispatch <= (select max(watermark) from rota.member)"
        fleet.until("the broker to confirm the message", lambda: fleet.value(published))
        channel = connection.channel()
        *_, body = channel.basic_get("rota.q.demo", auto_ack=True)
        forged = {**json.loads(body), "handler": "echo", "args": {"value": "forged"}}
        channel.basic_publish("rota.jobs", "rota.q.demo", json.dumps(forged).encode())
        fleet.start("worker")
        fleet.until("the run to end", lambda: fleet.value("select count(*) from rota.history"))
        assert fleet.value("select handler || coalesce(result::text, '') from rota.history") == "effect"
        assert fleet.effects("stored") == 1


def write(fleet, table, columns):
    """Inserts a row by hand. Returns the id of its job."""
    job_id = new_job_id()
    row = {"id" if table == "job" else "job_id": f"'{job_id}'", **odd_rows.SOUND[table], **columns}
    fleet.db.execute(f"insert into rota.{table} ({', '.join(row)}) values ({', '.join(row.values())})")
    return job_id


def test_a_running_run_is_shown_although_its_policy_is_a_number(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        running = {"state": "'running'", "owner": "1", "fence": "1", "begun_at": "now()", "ready_at": "null"}
        job_id = write(fleet, "run", {"policy": "'5'", **running})
        shown = CliRunner().invoke(app, ["show", job_id], env=fleet.env)
        assert (shown.exit_code, "running" in shown.output) == (0, True), shown.output


@pytest.mark.tier("long")
def test_an_odd_row_affects_no_other_row(store_url, broker_url, tmp_path):
    """All rows of odd_rows.py are due at once, next to sound ones in each partition. One scheduler and one worker handle them."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        for name in odd_rows.QUEUES:
            fleet.db.execute(f"insert into rota.queue (name) values ({name})")
        for table, refused in (("job", odd_rows.REFUSED_JOBS), ("run", odd_rows.REFUSED_RUNS)):
            for columns in refused.values():
                with pytest.raises(psycopg.errors.CheckViolation):
                    write(fleet, table, columns)
        wanted = {write(fleet, "job", {"part": str(part)}): (f"sound {part}", "succeeded") for part in range(64)}
        for table, ends in odd_rows.ENDS.items():
            for end, rows in ends.items():
                wanted |= {write(fleet, table, columns): (name, end) for name, columns in rows.items()}
        fleet.start("scheduler")
        fleet.start("worker")

        def unsettled():
            found = set(fleet.db.execute(FOUND))
            return [name for job_id, (name, end) in wanted.items() if (job_id, end) not in found]

        fleet.until("each row to reach its state", lambda: not unsettled())
        assert fleet.value("select count(*) from rota.member") == 2, "a node had to join again"
        for table in ("dead", "history"):
            for columns in odd_rows.PAST.values():
                write(fleet, table, columns)
        day = fleet.value("select to_char(now() at time zone 'utc', 'YYYY-MM-DD')")
        commands = [
            *(
                "jobs",
                "jobs --json",
                "runs",
                "runs --json",
                "runs --history",
                "runs --history --json",
                "dead",
                "dead --json",
            ),
            *("status", "status --json", "load", f"export --day {day} --out {tmp_path / 'day'}"),
            *(
                f"show {job_id}"
                for job_id, (name, _) in wanted.items()
                if name.endswith(("deep", "number", "infinity"))
            ),
        ]
        shown = {command: CliRunner().invoke(app, command.split(), env=fleet.env) for command in commands}
        assert {command: done.output for command, done in shown.items() if done.exit_code} == {}
        doctor = CliRunner().invoke(app, ["doctor"], env=fleet.env)
        assert "the name of queue 'bad queue' is invalid" in doctor.output
        assert "'bad queue'" in fleet.log_of(fleet.nodes[0])
