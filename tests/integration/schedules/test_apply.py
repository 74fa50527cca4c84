"""`rota apply`: the schedules in the store follow those in the code."""

from __future__ import annotations

import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from rota import App, Client, cron, every
from rota.cli.main import app as command
from rota.sched.base.errors import Conflict, Refused
from rota.sched.store import open_store
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.views import Filter
from typer.testing import CliRunner


def an_app(name="shop", **schedules):
    """An app with these schedules: their times by name, or the time and options."""
    app = App(name)

    @app.handler
    def refresh(depth: int = 1) -> None:
        """Does nothing."""

    @app.handler
    def clean() -> None:
        """Does nothing."""

    for each, (when, call, options) in schedules.items():
        app.schedule(each, clean.call() if call is None else refresh.call(depth=call), when, **options)
    return app


NIGHTLY, POLL = (cron("0 2 * * *", tz="Europe/Paris"), 1, {}), (every("5m"), None, {"timeout": "1m"})


@pytest.fixture(params=["postgres", "sqlite"])
def client(request, tmp_path):
    if request.param == "sqlite":
        url = f"sqlite:///{tmp_path}/apply.db"
        SqlStore(url).migrate()
    else:
        url = request.getfixturevalue("store_url")
    with Client(open_store(url), "deploy@ci") as found:
        yield found


def steps(found):
    return [(each.name, each.what) for each in found]


@pytest.mark.tier("core")
def test_schedules_are_added_changed_and_removed_only_if_the_code_says_so(client):
    first = an_app(nightly=NIGHTLY, poll=POLL)
    assert steps(client.apply(first, dry_run=True)) == [("nightly", "added"), ("poll", "added")]
    assert steps(client.apply(first)) == [("nightly", "added"), ("poll", "added")]
    assert client.apply(first) == []
    client.submit(first.handlers["clean"].call(), every("1h"), name="by-hand")
    client.apply(an_app("other", theirs=NIGHTLY))
    client.pause("poll", reason="too loud")

    later = an_app(nightly=(cron("0 3 * * *", tz="Europe/Paris"), 2, {"queue": "slow"}), poll=(every("5m"), 7, {}))
    nightly, poll = client.apply(later)
    assert (nightly.before, nightly.after) == (
        {"args": {"depth": 1}, "cron": "0 2 * * *", "queue": "shop"},
        {"args": {"depth": 2}, "cron": "0 3 * * *", "queue": "slow"},
    )
    assert (poll.before["handler"], poll.after["handler"], poll.before["timeout"]) == ("clean", "refresh", 60.0)
    assert client.apply(later) == []
    assert client.get("nightly").job["version"] == 2
    assert client.get("poll").job["policy"] == {"app": "shop"}

    client.update("nightly", tz="Europe/Rome", by="ann")
    (back,) = client.apply(later)
    assert (back.before, back.after) == ({"tz": "Europe/Rome"}, {"tz": "Europe/Paris"}), "the code decides"
    assert steps(client.apply(an_app(nightly=NIGHTLY), prune=False)) == [("nightly", "changed")]
    assert steps(client.apply(an_app(daily=NIGHTLY, poll=(every("5m"), 7, {})))) == [
        ("daily", "added"),
        ("nightly", "removed"),
    ]
    with pytest.raises(Refused, match=r"app shop declares no schedule, but the store has daily, poll: .* --prune"):
        client.apply(an_app())
    assert steps(client.apply(an_app(), prune=True)) == [("daily", "removed"), ("poll", "removed")]
    assert client.apply(an_app()) == []
    assert {row["name"] for row in client.run(client.store.find("schedule", Filter())).rows} == {"by-hand", "theirs"}


def test_a_policy_loses_the_numbers_that_the_code_no_longer_has(client):
    client.apply(an_app(nightly=(cron("0 2 * * *"), 1, {"retry": {"attempts": 3, "base": 5}})))
    later = an_app(nightly=(cron("0 2 * * *"), 1, {"retry": {"attempts": 3}}))
    assert steps(client.apply(later)) == [("nightly", "changed")]
    assert client.apply(later) == []


@pytest.mark.parametrize(("old", "new"), [(1, 1.0), (1, True), ([0], [False]), (1e16, 10**16)])
def test_arguments_differ_if_their_json_does_although_python_calls_them_equal(client, old, new):
    def declaring(value):
        app = App("shop")
        app.schedule("nightly", app.handler(name="note")(lambda value: None).call(value=value), every("1h"))
        return app

    client.apply(declaring(old))
    (applied,) = client.apply(declaring(new))
    recorded = client.get("nightly").job["changes"][-1]
    for both in ([applied.before, applied.after], [recorded["from"], recorded["to"]]):
        assert json.dumps(both) == json.dumps([{"args": {"value": old}}, {"args": {"value": new}}])


def test_an_update_to_minus_zero_records_the_stored_zero_and_makes_that_submit_a_duplicate(client):
    note = App("shop").handler(name="note")(lambda value: None)
    job = client.submit(note.call(value=5), every("1h"), name="nightly")
    for value in (-0.0, 5, 0.0, -0.0):
        client.update(job, arg={"value": value})
        assert client.submit(note.call(value=value), every("1h"), name="nightly").id == job.id
    recorded = [change["to"] for change in client.get(job).job["changes"] if change["to"]]
    assert json.dumps(recorded) == json.dumps([{"args": {"value": value}} for value in (0.0, 5, 0.0)])


def test_a_changed_expect_is_applied_once(client):
    for expect, before in (("26h", {}), ("3d", {"expect": 93_600.0}), (None, {"expect": 259_200.0})):
        app = an_app(nightly=(cron("0 2 * * *"), 1, {"expect": expect}))
        (step,) = client.apply(app)
        assert step.before == before
        assert client.apply(app) == []
    assert client.get("nightly").job["policy"] == {"app": "shop"}


def test_a_name_that_belongs_to_someone_else_is_refused_before_anything_changes(client):
    app = an_app(alpha=NIGHTLY, nightly=NIGHTLY)
    client.submit(app.handlers["clean"].call(), every("1h"), name="nightly")
    with pytest.raises(Conflict, match="schedule 'nightly' comes from a submit: give yours another name"):
        client.apply(app)
    client.cancel("nightly")
    client.apply(an_app("other", nightly=NIGHTLY))
    with pytest.raises(Conflict, match="comes from app other"):
        client.apply(app)
    assert len(client.run(client.store.find("schedule", Filter())).rows) == 1


def test_deploys_at_the_same_time_end_in_one_state(store_url):
    apps = [an_app(**{f"s{n}": (every(f"{minutes}m"), 1, {}) for n in range(8)}) for minutes in (5, 6)]

    def deploy(number):
        with Client.open(store_url, f"host-{number}") as client:
            for _ in range(5):
                try:
                    client.apply(apps[number % 2])
                except Conflict:  # the other deploy was faster: the next one starts from its state
                    continue

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(deploy, range(6)))
    with Client.open(store_url) as client:
        client.apply(apps[0])
        assert client.apply(apps[0]) == []
        rows = client.run(client.store.find("schedule", Filter())).rows
    assert sorted(row["name"] for row in rows) == [f"s{n}" for n in range(8)]


@pytest.mark.tier("core")
def test_the_command_prints_a_plan(store_url, tmp_path, monkeypatch):
    (tmp_path / "deployed_app.py").write_text("""
from rota import App, cron
app = App("shop")
@app.handler
def refresh() -> None: ...
app.schedule("nightly", refresh.call(), cron("* 2 * * *"))
""")
    monkeypatch.syspath_prepend(tmp_path)

    def run(*words):
        done = CliRunner().invoke(command, words, env={"ROTA_STORE": store_url})
        assert done.exit_code == 0, done.output
        return done

    def rota(*words):
        return run("apply", "deployed_app:app", *words).stdout

    assert rota("--dry-run").startswith('+ nightly: added\n    handler: "refresh"\n')
    assert re.search("nightly: .* every minute", run("apply", "deployed_app:app", "--dry-run").stderr)
    assert json.loads(rota("--json"))["what"] == "added"
    assert run("apply", "deployed_app:app").output == "the schedules of app shop are up to date\n"
    for words in (("cancel", "nightly"), ("update", "nightly", "--tz", "Europe/Rome")):
        assert "the next deploy or restart of a worker undoes this" in run(*words, "--dry-run").stderr
    assert "every minute" in run("update", "nightly", "--cron", "* 3 * * *").stderr
    schedules = sys.modules["deployed_app"].app.schedules
    schedules["daily"] = schedules.pop("nightly")
    assert rota().endswith("- nightly: removed\n")
    schedules.clear()
    assert CliRunner().invoke(command, ["apply", "deployed_app:app"], env={"ROTA_STORE": store_url}).exit_code
    assert rota("--prune") == "- daily: removed\n"
