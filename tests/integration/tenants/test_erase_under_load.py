"""`rota erase` beside real schedulers and workers."""

import json
import sys

from rota import Client, Submission
from rota.cli.main import app as commands
from typer.testing import CliRunner

from tests import roles
from tests.integration.conftest import ready_fleet

TABLES = "select tablename from pg_tables where schemaname = 'rota'"


def traces(fleet):
    found = "select x::text from rota.{} x where x::text ~ 'acme|secret|61636d65'"  # the last is the name in a bytea
    return [row for (table,) in fleet.db.execute(TABLES).fetchall() for row in fleet.db.execute(found.format(table))]


def test_an_erase_under_load_leaves_no_trace_and_spares_the_other_tenant(store_url, tmp_path):
    from app import broken, effect, hanging_effect  # noqa: PLC0415 - the demo app

    with ready_fleet(store_url, "store", tmp_path) as fleet, Client.open(store_url) as client:
        client.submit(broken.call(key="secret"), tenant="acme")
        slow = client.submit(hanging_effect.call(key="secret"), tenant="acme", timeout="1h")
        fleet.until("the slow job to begin", lambda: client.get(slow).state == "running")
        keys = [("acme", "secret"), ("globex", "public")] * 150
        client.submit_many(Submission(effect.call(key=key), tenant=tenant) for tenant, key in keys)

        assert "Without a terminal, `rota erase` cannot ask: add --yes" in fleet.rota("erase", "--tenant=acme", code=1)
        done = json.loads(
            fleet.rota("erase", "--tenant=acme", "--yes", "--json", f"--store={roles.as_role('worker', store_url)}")
        )
        assert (done["tenant"], done["running"] > 0, done["dry_run"]) == ("acme", True, False)
        assert traces(fleet) == []

        succeeded = "select count(*) from rota.history where tenant = 'globex' and outcome = 'succeeded'"
        fleet.until("the other tenant's jobs", lambda: fleet.value(succeeded) == 150)
        assert (fleet.effects("public"), traces(fleet)) == (150, [])


def test_the_command_asks_first_and_names_what_it_cannot_reach(store_url, monkeypatch):
    from app import noop  # noqa: PLC0415 - the demo app

    def erase(*options, answer=None):
        return CliRunner().invoke(commands, ["erase", "--tenant=acme", f"--store={store_url}", *options], input=answer)

    monkeypatch.setattr("rota.cli.commands.erase.sys", type(sys)("sys"))
    monkeypatch.setattr(
        "rota.cli.commands.erase.sys.stdin", type("Terminal", (), {"isatty": lambda: True}), raising=False
    )
    with Client.open(store_url) as client:
        client.submit(noop.call(), tenant="acme")
    counts = "1 job, 0 live runs, 0 dead runs, 0 ended runs and 0 other records"
    assert erase("--dry-run").stdout.startswith(f"tenant acme would be erased: {counts}\n")
    declined = erase(answer="n\n")
    assert (declined.exit_code, f"tenant acme has {counts}. Erase them for good?" in declined.stderr) == (1, True)
    assert f"tenant acme is erased: {counts}\nRota cannot erase:\n- exports and backups" in erase(answer="y\n").stdout
    assert erase().stdout.startswith("the store has nothing of tenant acme\n")
