"""The console's forms, as a browser without JavaScript sends them."""

import html
import json
import re
from datetime import date
from decimal import Decimal
from html.parser import HTMLParser
from typing import Literal
from urllib.parse import parse_qsl

import pytest
from pydantic import BaseModel, SecretStr
from rota import App, Call, Client, UsageError, after, cron
from rota.cli.actions import ACTIONS, invocation
from rota.cli.web.access import Access
from rota.cli.web.refusals import in_form_words
from rota.cli.web.server import console
from rota.sched.base import sealing
from rota.sched.model.names import HandlerRow
from rota.sched.node.settings import Settings
from rota.sched.store.common.limits import pause_changes
from starlette.testclient import TestClient

from tests import forks
from tests.store.monitoring.test_screens import ODD, send, text
from tests.store.stores import POSTGRES, on, on_every_store

SECRET = "correct horse"
on_postgres = on(POSTGRES)


class Login(BaseModel):
    user: str
    phrase: SecretStr


def charge(
    order: int,
    login: Login,
    price: Decimal = Decimal(1),
    note: str | None = None,
    mode: Literal["card", "cash"] = "card",
    urgent: bool = False,  # noqa: FBT001, FBT002
    day: date | None = None,
    codes: list[SecretStr] | None = None,
) -> None:
    """A handler with one argument of each kind."""


class Page(HTMLParser):
    """A page, with the fields that a browser would send."""

    def __init__(self, web, answer):
        super().__init__()
        while answer.url.path == "/work":
            answer = web.get(str(answer.url))
        self.web, self.source, self.text, self.url = web, answer.text, text(answer.text), str(answer.url)
        self.fields, self._open = {}, None
        self.feed(self.source.partition('class="ask"')[2].partition("</form>")[0])

    def handle_starttag(self, tag, attrs):
        attrs = dict(attrs)
        if tag in {"input", "textarea", "select"} and attrs.get("type") != "checkbox":
            self.fields[attrs["name"]], self._open = attrs.get("value", ""), attrs["name"]
        elif tag == "option" and "selected" in attrs:
            self.fields[self._open] = attrs["value"]

    def handle_data(self, data):
        if self.cdata_elem == "textarea":
            self.fields[self._open] += data.removeprefix("\n")

    def send(self, typed=(), **more):
        typed = dict(typed, **more)
        assert typed.keys() - {"preview"} <= self.fields.keys()
        return Page(self.web, self.web.post("/do", data=self.fields | typed))


@pytest.fixture
def client(user_store, monkeypatch):
    monkeypatch.setenv("ROTA_SECRET_KEYS", "k" * 32)
    schema = App("shop").handler(charge).schema
    rows = [HandlerRow("charge", "shop", "mail", schema, {}), HandlerRow("send", "shop", "mail", {}, {})]
    user_store.cluster.run(user_store.store.announce(rows, ["mail"]))
    with Client.open(user_store.url, "bob") as client:
        yield client


@pytest.fixture
def get(user_store, client, monkeypatch):
    def forked(words, *more, **variables):
        return [forks.program("rota"), *words], invocation(words, *more, **variables)[1]

    monkeypatch.setattr("rota.cli.web.started_commands.invocation", forked)
    with TestClient(console(Settings(store=user_store.url), Access("127.0.0.1")), "http://localhost") as web:
        yield lambda path="/do", **query: Page(web, web.get(path, params=query))


TYPED = {"arg:order": "7", "arg:login.user": ODD, "secret:login.phrase": SECRET}


@on_postgres
def test_a_job_gets_typed_arguments_and_sealed_secrets_and_is_stored_once(client, get):
    assert "do=submit&amp;handler=charge" in get("/new").source
    typed = {"arg:price": "0.10000000000000000001", "arg:note": "007", "arg:urgent": "true", "arg:mode": "cash"}
    typed |= {"secret:codes": json.dumps([SECRET]), "arg:order": "seven", "in": "1h"}
    wrong = get(do="submit", handler="charge").send(TYPED | typed)
    assert "charge.order is 'seven'" in wrong.text
    assert (wrong.fields["arg:login.user"], "kept from before" in wrong.text) == (ODD, True)
    done = wrong.send({"arg:order": "7"})
    repeated = wrong.send({"arg:order": "7", "token": "as in another process"})
    (job,) = client.jobs()
    assert all(f"/job?id={job['id']}" in each.url for each in (done, repeated))
    assert not any(SECRET in each.source for each in (wrong, done))
    sealed = sealing.seal(SECRET)
    assert sealed[sealing.SEAL] not in wrong.source + done.source
    assert job["args"] == {
        "order": 7,
        "login": {"user": ODD, "phrase": sealed},
        "price": "0.10000000000000000001",
        "note": "007",
        "mode": "cash",
        "urgent": True,
        "codes": [sealed],
    }


@on_postgres
def test_a_mistake_names_its_field_and_shows_no_secret(client, get, monkeypatch):
    form = get(do="submit", handler="charge")
    stolen = {"secret:login.phrase": "", "token": "t"}
    form.fields["sealed:login.phrase"] = sealing.seal(SECRET)[sealing.SEAL]  # that of a stored job
    for typed, says in (
        ({"arg:order": ""}, "the field “order” is empty"),
        ({"secret:codes": f'["{SECRET}"'}, "the field “codes” is not valid JSON"),
        ({"secret:codes": json.dumps({"a": SECRET})}, "charge.codes"),
        (stolen, "the field “login.phrase” is empty"),
        ({"in": "1h", "at": "2099-01-01T00:00Z"}, "“Time”, “Delay”, "),
    ):
        page = form.send(TYPED | typed)
        assert (says in page.text, SECRET in page.source, "--" in page.text) == (True, False, False), page.text
    monkeypatch.delenv("ROTA_SECRET_KEYS")
    page = get(do="submit", handler="charge").send(TYPED)
    assert ("cannot encrypt secrets" in page.text, SECRET in page.source, page.fields["arg:order"]) == (
        True,
        False,
        "7",
    )
    assert [*client.jobs()] == []


@on(POSTGRES, "sqlite")
def test_a_schedule_shows_each_timing_before_it_is_saved(client, get):
    client.set_calendar("office", weekend=["mon"])
    form = get(do="schedule", handler="send")
    assert "fill in “Cron expression”, “Interval” or “Recurrence rule”" in form.send(name="n", preview="yes").text
    assert "never fires" in form.send(name="n", cron="0 9 30 2 *").text
    first = form.send({"arg:": '{"to": 1}'}, name="n", cron="0 8 * * mon", calendar="office", roll="next")
    second = first.send(cron="0 9 * * mon", tz="Asia/Tokyo")
    assert "At 09:00, only on Monday, or on the next business day in office (Asia/Tokyo)" in second.text
    assert [*client.jobs()] == []
    second.send()
    ticks = re.findall(r"Tue (\S+) 09:00:00 Asia/Tokyo \(00:00 UTC\)", second.text)
    assert (ticks, client.get("n").job["args"]) == ([str(each.date()) for each in client.next_ticks("n", 3)], {"to": 1})

    edit = get(do="update", id="n")
    assert all(each in edit.text for each in ("The current timing", *ticks))
    shown = edit.send(cron="", every="26h", calendar="none")
    assert ("Not saved yet" in shown.text, "Every 26h" in shown.text, client.get("n").job["version"]) == (True, True, 1)
    assert all("version 2" in shown.send().text for _ in range(2))


@on_postgres
def test_an_edit_that_meets_a_newer_version_keeps_what_was_typed(client, get):
    client.submit(send(to="a"), cron("0 9 * * *"), name="daily")
    form = get(do="update", id="daily")
    client.update("daily", tz="Europe/Rome", args={"to": "c"}, reason="moved")
    merged = form.send(args='{"to": "b"}', reason="mine")
    assert [merged.fields[name] for name in ("args", "reason", "tz")] == ['{"to": "b"}', "mine", "Europe/Rome"]
    for line in (
        "Time zone was “UTC”, and is now “Europe/Rome”.",
        "Your value below replaces",
        "Changed by bob",
        "moved",
    ):
        assert line in merged.text
    assert client.get("daily").job["version"] == 2
    merged.send()
    job = client.get("daily").job
    assert (job["args"], job["schedule"]["tz"], job["version"]) == ({"to": "b"}, "Europe/Rome", 3)
    form = get(do="update", id="daily")
    client.cancel("daily")
    late = form.send(args='{"to": "d"}')
    assert ("cannot be changed" in late.text, late.fields["args"]) == (True, '{"to": "d"}')


@on_postgres
def test_an_edit_replaces_one_secret_and_shows_none(client, get):
    login = {"user": "ada", "phrase": sealing.seal("old")}
    job = client.submit(Call("charge", {"order": 1, "login": login, "note": "a\r\nb"}, "mail"), after("1h"))
    form = get(do="update", id=job.id)
    done = form.send({"arg:order": "2", "secret:codes": json.dumps([SECRET])})
    assert not any(each in form.source + done.source for each in (SECRET, login["phrase"][sealing.SEAL]))
    assert client.get(job).job["args"] == {
        "order": 2,
        "login": login,
        "note": "a\r\nb",
        "codes": [sealing.seal(SECRET)],
    }


@on_postgres
def test_limits_get_and_lose_single_rules(client, get):
    def rules():
        return [row["rules"] for row in client.limits()]

    wrong = get(do="set-limit", new="yes").send(id="queue:mail", running="many", open="* 9-17 * * *", tz="Asia/Tokyo")
    assert ("Invalid value for “Concurrent runs”" in wrong.text, "Usage" in wrong.text) == (True, False)
    wrong.send(running="2")
    get(do="set-limit", id="queue:mail", key="", new="yes").send(key="acme", weight="3")
    assert rules() == ["2 running, open '* 9-17 * * *' Asia/Tokyo, by tenant, acme: weight 3"]
    form = get(do="set-limit", id="queue:mail")
    assert "Change key 'acme'" in form.text
    client.set_limit("queue:mail", rate="5/m")
    merged = form.send(running="", tz="Europe/Rome")
    assert "Rate was empty, and is now “5/m”" in merged.text
    merged.send()
    client.set_limit("queue:mail", key="acme", unset=["weight"])
    assert rules() == ["5/m, open '* 9-17 * * *' Europe/Rome, by tenant"]
    for unset in ("rate", ["speed"], ["running"]):
        with pytest.raises(UsageError, match="unset"):
            client.set_limit("queue:mail", running=1, unset=unset)
    client.set_limit("queue:mail", unset=["rate", "open"])
    assert rules() == []


@on_postgres
def test_a_calendar_is_never_replaced_unseen(client, get):
    client.set_calendar("office", base="DE-BY", closed={"2030-08-01/2030-08-14": "Summer = rest"})
    taken = get(do="set-calendar", new="yes").send(id="office", open="2030-12-14\n\n")
    assert ("Holidays was empty, and is now “DE-BY”" in taken.text, client.calendar("office").open) == (True, ())
    taken.send()
    stored = client.calendar("office")
    assert (stored.base, stored.closed[0].name, stored.open[0].text) == ("DE-BY", "Summer = rest", "2030-12-14")
    assert "2030-08-01/2030-08-14 Summer = rest" in get("/calendars").text
    get(do="delete-calendar", id="office").send()
    assert client.calendars() == []


@on_every_store
def test_queues_have_one_resume_each_and_keep_the_reasons(user_store, client, get, monkeypatch):
    monkeypatch.setattr("rota.cli.web.connections.FRESH", 1e-9)
    client.submit_many([send()] * 3)
    client.pause_queue("mail", reason=ODD)
    client.pause_queue("mail", reason="again")
    page = get("/queues")
    assert re.findall(r"do=(resume[\w-]*)", page.source) == ["resume"]
    assert "/runs?list=upcoming&state=due&queue=mail" in html.unescape(page.source)
    assert re.search(r"3 due \w+ ", get(do="resume-limit", id="queue:mail").text)
    client.resume_queue("mail", reason="it is back")
    client.pause_limit("queue:mail", "1h")
    assert re.search(r"mail .* paused until \d.* Resume Delay", get("/queues").text)
    client.resume_limit("queue:mail", by="ann", reason="early")
    client.resume_limit("queue:mail")
    client.pause_all(reason="upgrade")
    page = get("/queues").text
    lines = ["paused with all queues", "all queues paused by bob: upgrade", "queue:mail resumed by ann: early"]
    lines += ["queue:mail resumed by bob: it is back", f"queue:mail paused by bob: {ODD}"]
    assert sorted(lines, key=page.index) == lines
    assert len(client.run(pause_changes.pause_changes(client.store))) == 5
    monkeypatch.setattr(pause_changes, "KEPT", 3)
    client.resume_all(reason="done")
    assert user_store.sql(f"select count(*) from {user_store.store.prefix}pause_change") == [3]


@on_postgres
def test_the_links_of_a_limit_lead_to_the_runs_that_they_count(user_store, client, get):
    client.set_limit("queue:mail", running=2)
    client.submit_many([send()] * 5)
    scheduler = user_store.cluster.join()
    sent = [*user_store.cluster.claim(scheduler), *user_store.cluster.claim(scheduler)]
    user_store.cluster.begin(user_store.cluster.join("worker"), sent[0])
    active, held = re.findall(
        r'<td class="number">(.*?)</td>', get("/queues").source.partition('id="limits"')[2], re.DOTALL
    )

    def listed(cell):
        queries = (dict(parse_qsl(html.unescape(each))) for each in re.findall(r'href="/runs\?(.*?)"', cell))
        return sum(get("/runs", **query).source.count('name="row:') for query in queries)

    assert [(text(cell).split()[0], listed(cell)) for cell in (active, held)] == [("2", 2), ("3", 3)]


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("--rate is '--rate': it's not 10/s", "“Rate” is '--rate': it's not 10/s"),
        ("no zone 'Mars' (option --tz)", "no zone 'Mars' (field “Time zone”)"),
        ("run `rota resume --all`, or give --catchup-limit", "run `rota resume --all`, or give catchup limit"),
        (
            "add --still-wanted (`still_wanted` in Python and AMQP).",
            "add “Also if that may do work twice, or work that was undone”.",
        ),
    ],
)
def test_a_refusal_names_fields(message, shown):
    assert in_form_words(message, ACTIONS["redrive"]) == shown


@on(POSTGRES, "sqlite")
def test_an_erase_deletes_the_record_of_a_tenants_pauses(user_store):
    with Client.open(user_store.url) as client:
        for tenant in ("acme", "other"):
            client.set_limit(f"tenant:{tenant}", running=1)
            client.pause_limit(f"tenant:{tenant}", reason="unpaid")
        client.erase(tenant="acme")
        assert [each.target for each in client.run(pause_changes.pause_changes(client.store))] == ["tenant:other"]
