"""The command line, files, AMQP and the console take and show calendars, months, rules and lists of expressions."""

import json
import re
import shlex
from types import SimpleNamespace

import pytest
from rota import Call, Client, cron, every, rrule
from rota.cli import actions
from rota.cli.main import app as command
from rota.sched.broker.messages import Delivery
from rota.sched.gateway import commands
from rota.sched.gateway.client import requests
from rota.sched.model.access import Right
from rota.sched.model.names import HandlerRow
from typer.testing import CliRunner

from tests.store.failures.test_repeated_commands import send
from tests.store.monitoring.test_filters_in_interfaces import pages
from tests.store.stores import on

PAY = Call("pay", {}, "mail")
START = "2130-01-31 09:00 Europe/Paris"
TUESDAYS = "DTSTART;TZID=Europe/Paris:21300101T090000\nRRULE:FREQ=MONTHLY;BYDAY=2TU"
WHENS = {
    "list": {"cron": ["0 9 * * mon-fri", "30 12 * * sat"]},
    "rolled": {"cron": "0 17 L * *", "tz": "Europe/Berlin", "calendar": "office", "roll": "previous"},
    "counted": {"cron": "0 9 * * *", "calendar": "US", "business_day": -1},
    "months": {"every": "1mo", "start": START},
    "rule": {"rrule": TUESDAYS},
}
SCHEDULES = {
    "list": cron(["0 9 * * mon-fri", "30 12 * * sat"]),
    "rolled": cron("0 17 L * *", tz="Europe/Berlin", calendar="office", roll="previous"),
    "counted": cron("0 9 * * *", calendar="US", business_day=-1),
    "months": every("1mo", start=START),
    "rule": rrule(TUESDAYS),
}


@pytest.fixture
def client(user_store):
    with Client.open(user_store.url) as client:
        client.run(client.store.announce([HandlerRow("pay", "app", "mail", {})], ["mail"]))
        client.set_calendar("office", base="DE-BE", closed={"2030-12-31": "Stocktaking"})
        yield client


@pytest.fixture
def rota(user_store, client):
    def run(*words, code=0):
        done = CliRunner().invoke(command, words, env={"ROTA_STORE": user_store.url, "ROTA_DEBUG": ""})
        assert done.exit_code == code, done.output
        return done.output

    return run


def options(when):
    pairs = ((name, each) for name, value in when.items() for each in (value if isinstance(value, list) else [value]))
    return [word for name, value in pairs for word in (f"--{name.replace('_', '-')}", str(value))]


def submit_all(client):
    for name, schedule in SCHEDULES.items():
        client.submit(PAY, schedule, name=name)


def assert_all_stored(client):
    stored = {job["name"]: job["schedule"] for job in client.schedules()}
    assert stored == {name: schedule.to_json() for name, schedule in SCHEDULES.items()}


@on("sqlite")
def test_options_give_the_same_schedules_as_python(rota, client):
    for name, when in WHENS.items():
        rota("submit", "pay", "--name", name, *options(when))
    assert_all_stored(client)
    listed = rota("jobs")
    assert [name for name, schedule in SCHEDULES.items() if schedule.text() not in listed] == []
    assert "0 17 L * * Europe/Berlin, calendar office, roll previous\n" in rota("show", "rolled")


@on("sqlite")
def test_an_update_changes_the_kind_and_the_calendar(rota, client):
    client.submit(PAY, cron("0 9 * * *"), name="pay")
    for words, expected in (
        ("--cron '0 9 * * *' --cron '0 17 * * *'", cron(["0 9 * * *", "0 17 * * *"])),
        ("--calendar office --business-day 3", cron(["0 9 * * *", "0 17 * * *"], calendar="office", business_day=3)),
        ("--cron '0 9 1 * *' --roll next", cron("0 9 1 * *", calendar="office", roll="next")),
        ("--calendar none", cron("0 9 1 * *")),
        (f"--every 1mo --start '{START}'", SCHEDULES["months"]),
    ):
        rota("update", "pay", *shlex.split(words))
        assert client.get("pay").job["schedule"] == expected.to_json()
    client.submit(PAY, cron("0 9 * * *"), name="other")
    rota("update", "other", "--rrule", TUESDAYS)
    assert client.get("other").job["schedule"] == SCHEDULES["rule"].to_json()


@on("sqlite")
def test_the_rows_of_a_file_can_have_each_kind(rota, client, tmp_path):
    file = tmp_path / "jobs.jsonl"
    file.write_text(
        "\n".join(
            json.dumps({f"job.{k}": v for k, v in (when | {"name": name}).items()}) for name, when in WHENS.items()
        )
    )
    rota("submit", "pay", "--file", str(file))
    assert_all_stored(client)


@on("sqlite")
def test_rows_that_differ_only_in_their_calendar_have_different_keys(rota, client, tmp_path):
    for code in ("US", "FR"):
        file = tmp_path / f"{code}.csv"
        file.write_text(f'job.cron,job.calendar\n"[""0 9 1 * *"", ""0 9 15 * *""]",{code}\n')
        rota("submit", "pay", "--file", str(file), "--roll", "next")
    assert sorted(job["schedule"]["calendar"] for job in client.schedules()) == ["FR", "US"]


@pytest.mark.parametrize("name", WHENS)
def test_an_amqp_submit_can_have_each_kind(name):
    properties = SimpleNamespace(
        reply_to=None, headers=None, type="job.submit", user_id="ann", message_id="m1", app_id=None
    )
    of_python = requests.submit(PAY, SCHEDULES[name], {}).body
    for body in (of_python, {"handler": "pay", "when": WHENS[name]}):
        read = commands.read(Delivery(1, 1, "rota.submit", json.dumps(body).encode(), properties, redelivered=False))
        assert read.submission.when == SCHEDULES[name]


@on("sqlite")
def test_an_amqp_update_gives_a_schedule_a_calendar(client):
    client.run(client.store.access(allow=[Right("ann", "change")]))
    client.submit(PAY, SCHEDULES["list"], name="list")
    send(client, {"id": "list", "set": {"calendar": "office", "roll": "skip"}}, kind="job.update")
    assert client.get("list").job["schedule"] == WHENS["list"] | {"calendar": "office", "roll": "skip"}


@on("sqlite")
def test_a_preview_reads_an_own_calendar_from_the_store(rota):
    shown = rota("preview", *options(WHENS["rolled"]), "--after", "2030-12-01", "--count", "1")
    assert re.search("Mon 2030-12-30 17:00.*Stocktaking", shown)
    assert "no calendar 'ofice': see `rota calendars`" in rota(
        "preview", "@daily", "--calendar", "ofice", "--roll", "skip", code=2
    )


def test_a_preview_needs_no_store_for_a_code(tmp_path, monkeypatch):
    def preview(*words, **more):
        return CliRunner().invoke(command, ["preview", "--count=1", *words], env={"ROTA_STORE": ""}, **more).output

    monkeypatch.chdir(tmp_path)
    after = "--after=2030-12-24"
    assert re.search("Thu 2030-12-26 .*Christmas Day", preview("0 9 25 * *", "--calendar=US", "--roll=next", after))
    assert "Thu 2030-02-28 09:00" in preview("--every=1mo", "--start=2030-01-31 09:00Z", "--after=2030-02-01")
    assert "Tue 2130-01-10 09:00:00 CET" in preview("--rrule", TUESDAYS)
    assert "did you mean 'DE-BE'" in preview("@daily", "--calendar=de-be", "--roll=skip")
    assert "only one of them" in preview("@daily", "--rrule", TUESDAYS)
    line = json.dumps({"expr": "0 9 25 * *", "calendar": "DE"})
    assert "2030-12-27T09:00:00Z" in preview("--batch=-", "--roll=next", after, input=line)


@on("sqlite")
def test_the_load_follows_an_own_calendar(rota, client, user_store):
    client.set_calendar("fridays", weekend=["sat", "sun", "mon", "tue", "wed", "thu"])
    client.submit(PAY, cron("0 9 * * *", calendar="fridays", roll="next", start="2020-01-01"))
    client.submit(PAY, cron("0 9 * * fri"))
    found = json.loads(rota("load", "--days", "14", "--json"))
    assert (found["schedules"], {spike["fires"] for spike in found["spikes"]}) == (2, {2})
    assert "2 schedules" in pages(user_store.url, "/load")[0]


@on("sqlite")
def test_the_console_shows_each_kind_and_its_form_keeps_it(rota, client, user_store):
    submit_all(client)
    listed, *others = pages(user_store.url, "/schedules", *(f"/job?id={name}" for name in SCHEDULES))
    for words in ("Friday; At 12:30", "previous business day in office", "last business day", "every 1mo", "BYDAY=2TU"):
        assert words in listed
    assert all(each.text() in page for each, page in zip(SCHEDULES.values(), others, strict=True))
    assert all("<h2>Gaps</h2>" in page for page in others)

    forms = pages(user_store.url, *(f"/do?do=update&id={name}" for name in SCHEDULES))
    for name, page in zip(SCHEDULES, forms, strict=True):
        typed = dict(re.findall(r'name="was:(cron|every|rrule|calendar|roll|business-day)" value="([^"]*)"', page))
        assert len(typed) in {1, 3}
        form = {field: value for field, value in typed.items() if value} | {"id": name}
        assert "nothing to change" in rota(*actions.command(actions.ACTIONS["update"], form))
    assert_all_stored(client)
