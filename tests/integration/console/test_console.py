"""The console in a real browser, on real servers."""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
import sys
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit

import psycopg
import pytest
from rota import Client, after, cron, every
from rota.sched.model.job import Call

from tests import forks
from tests.browser import open_browser

pytestmark = pytest.mark.xdist_group("browser")

SCREENS = (
    "/",
    "/schedules",
    "/runs",
    "/runs?list=ended",
    "/runs?list=dead",
    "/runs?list=upcoming",
    "/dead",
    "/queues",
    "/load",
)


@pytest.fixture(scope="module")
def open_window():
    with open_browser() as found:
        yield found


@pytest.fixture
def browser(open_window):
    yield open_window
    open_window.open("about:blank")  # its page would go on refreshing itself
    open_window.complaints()


ENDED = """
insert into rota.history (ended_at, job_id, scheduled_for, outcome, queue, handler, args, attempt, losses, due_at, claimed_at, begun_at)
select at, lpad(to_hex(n), 32, '0')::uuid, at, 'succeeded', 'demo', 'noop', '{"a": 1}', 1, 0, at, at, at
from generate_series(1, %(runs)s::int) n,
  lateral (select today + (now() - today) * n / (%(runs)s + 1) as at from (
    select date_trunc('day', now() at time zone 'utc') at time zone 'utc' as today) x) y
"""


@pytest.fixture
def old_runs(fleet):
    """Runs that ended today. Set ROTA_TEST_HISTORY to 5000000 to try the console with more of them."""
    number = int(os.environ.get("ROTA_TEST_HISTORY", "10000"))
    fleet.db.execute(ENDED, {"runs": number})
    fleet.db.execute("analyze rota.history")
    return number


class Console:
    """A running `rota web`."""

    def __init__(self, url: str) -> None:
        self.url = url.rstrip("/")
        self.port = urlsplit(url).port

    def send(self, path: str, form: dict[str, str] | None = None, **headers: str) -> tuple[int, str]:
        """Sends a request without a browser. With a form, it is a POST request."""
        names = {name.replace("_", "-"): value for name, value in headers.items()}
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(
                "GET" if form is None else "POST", path, None if form is None else urlencode(form), names
            )
            with connection.getresponse() as answer:
                self.headers = answer.headers
                return answer.status, answer.read().decode()


@contextmanager
def console_of(fleet, *options: str, **env: str):
    command = [forks.program("rota"), "web", "--json", *(options or ("--listen", "127.0.0.1:0"))]
    env = fleet.env_of("web") | env
    process = subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=sys.stderr, text=True)
    try:
        yield Console(json.loads(process.stdout.readline())["url"])
    finally:
        process.terminate()
        assert process.wait(30) == 0
        process.stdout.close()


@pytest.fixture
def console(fleet):
    with console_of(fleet) as found:
        yield found


def call(handler: str, **args: object) -> Call:
    return Call(handler, args, "demo")


def test_each_screen_shows_what_the_store_has(fleet, old_runs, console, browser):
    with Client.open(fleet.store, "ann@laptop") as client:
        client.submit(call("noop"), cron("30 2 * * *", tz="Europe/Paris"), name="nightly")
        client.submit(call("noop"), after("3h"))
        dead = client.submit(call("fail", times=9), retry={"attempts": 1}).id
        done = client.submit(call("echo", value={"customer": 7})).id
    fleet.until(
        "both runs",
        lambda: (
            fleet.value("select count(*) from rota.history") > old_runs
            and fleet.value("select count(*) from rota.dead")
        ),
    )
    fleet.until("all connections", lambda: not fleet.status()["degraded"])
    pages = {path: browser.open(console.url + path) for path in SCREENS}
    assert "Healthy" in pages["/"]
    assert "its only attempt failed with RuntimeError: planned failure" in pages["/"]
    assert all(words in pages["/schedules"] for words in ("nightly", "At 02:30", "02:30 Europe/Paris", "noop on demo"))
    assert '{"value": {"customer": 7}}' in pages["/runs?list=ended"]
    assert re.search(r"[\d,]+ runs, 50 on this page", pages["/runs?list=ended"])
    assert "rota runs --history" in pages["/runs?list=ended"]
    assert re.search(r"in (3h|2h\d+m)", pages["/runs?list=upcoming"])
    assert "planned failure" in pages["/dead"]
    assert "worker" in pages["/queues"]
    assert "1 schedule starts 1 run" in pages["/load"]
    shown = browser.open(f"{console.url}/job?{urlencode({'id': dead})}")
    assert re.search(r"Dead\. The run of .* UTC failed for good", shown)
    assert "Traceback (most recent call last):" in shown
    assert all(words in shown for words in ("due", "a scheduler took it", "attempt 1 began on worker", "rota redrive"))
    assert "No run matches." in browser.open(f"{console.url}/runs?list=ended&arg=value%3D8")
    for name in ("live", "ended", "dead", "upcoming"):  # a tab keeps the filters of the last one
        assert console.send(f"/runs?list={name}&error=x&cause=x")[0] == 200
    assert console.send("/schedules?error=x&cause=x")[0] == 200
    browser.driver.find_element("id", "search").send_keys(done, "\n")
    browser.sees('"customer": 7')
    assert browser.complaints() == []


def test_people_can_do_what_the_command_line_can(fleet, old_runs, console, browser):
    with Client.open(fleet.store) as client:
        client.submit(call("noop"), every("1h"), name="hourly")
        later = client.submit(call("noop"), after("3h")).id
        client.submit(call("fail", times=9), retry={"attempts": 1})
    fleet.until("the dead run", lambda: fleet.value("select count(*) from rota.dead"))

    def do(path, action, row="", **fields):
        browser.open(console.url + path)
        browser.press(action, row)
        browser.until("the question", lambda: "/do?" in browser.driver.current_url)
        for name, value in fields.items():
            browser.fill(name, value)
        if action == "Edit":
            browser.press("Preview")
            browser.sees("Not saved yet")
        browser.confirm()
        browser.until("the answer", lambda: "done=" in browser.driver.current_url)

    def job(what):
        return fleet.value(f"select {what} from rota.job where name = 'hourly'")

    do("/schedules", "Pause", "hourly", reason="the <b>printer</b> burns")
    browser.sees("paused")
    browser.sees("Paused by web@")
    browser.sees("the <b>printer</b> burns")
    assert job("paused")
    do("/schedules", "Resume", "hourly")
    assert not job("paused")
    do("/schedules", "Run now", "hourly")
    browser.sees("runs now, as")
    do("/schedules", "Edit", "hourly", every="2h", reason="too often")
    browser.sees("version 2")
    assert job("schedule ->> 'every'") == "7200.0"
    assert "rota update --version=1 --every=2h '--reason=too often'" in browser.text
    do("/job?id=hourly", "Cancel this schedule")
    browser.sees("job ended")
    do(f"/job?id={later}", "Run now")
    fleet.until("the run", lambda: fleet.value("select count(*) from rota.history where job_id = %s", later))
    do("/dead", "Redrive", "planned failure", rate="")
    browser.sees("Changed 1 of 1 run.")
    fleet.until("its death", lambda: fleet.value("select count(*) from rota.dead"))
    do("/dead", "Discard", "planned failure")
    browser.sees("Changed 1 of 1 run.")
    browser.sees("No run is dead.")
    do("/queues", "Pause", "open")
    assert fleet.value("select paused from rota.queue where name = 'demo'")
    do("/queues", "Resume", "paused by")
    assert not fleet.value("select paused from rota.queue where name = 'demo'")
    do("/queues", "Pause", "breaker")
    browser.sees("paused until")
    do("/queues", "Resume", "breaker")
    assert fleet.status()["limits"][0]["paused"] is False
    assert browser.complaints() == []


DIED = """
insert into rota.dead
  (job_id, scheduled_for, part, queue, handler, tenant, args, attempt, losses, due_at, claimed_at, died_at, reason, errors)
select coalesce(%(job)s::uuid, gen_random_uuid()), at, 0, 'demo', 'noop', %(tenant)s, '{}', 1, 0, at, at, at, %(reason)s, '[]'
from (select clock_timestamp() - %(age)s::interval as at) x returning job_id::text
"""


@pytest.mark.tier("long")
def test_a_button_changes_exactly_the_runs_that_its_row_counts(fleet, console, browser):
    def die(number, tenant="acme", age="1 h", job=None):
        reason = f"order {number} failed:\r\n  it costs 5\xa0zloty "
        return fleet.db.execute(DIED, {"job": job, "tenant": tenant, "age": age, "reason": reason}).fetchone()[0]

    def discarded(path, meanwhile):
        browser.open(console.url + path)
        browser.press("Discard")
        browser.until("the question", lambda: "/do?" in browser.driver.current_url)
        meanwhile()
        before = fleet.value("select count(*) from rota.dead")
        browser.confirm()
        browser.until("the answer", lambda: "done=" in browser.driver.current_url)
        return before - fleet.value("select count(*) from rota.dead")

    others = [die(17, tenant="other"), die(18), die(17, age="3 h"), die(17, age="1 min")]
    counted = [die(17), die(17)]
    path = "/dead?tenant=acme&error=order+17&since=2h&until=10m"
    browser.open(console.url + path)
    browser.press("2", "zloty")
    browser.until("the list", lambda: "/runs?" in browser.driver.current_url)
    assert [job in browser.driver.page_source for job in (*counted, *others)] == [True] * 2 + [False] * 4
    assert discarded(path, lambda: None) == 2
    assert {job for (job,) in fleet.db.execute("select job_id::text from rota.dead")} == set(others)
    assert discarded(f"/job?id={others[0]}", lambda: die(17, age="0 s", job=others[0])) == 1
    only = die(17)
    assert discarded(f"/dead?job={only}", lambda: None) == 1
    assert discarded("/dead", lambda: die(17, age="0 s")) == 4
    assert browser.complaints() == []


def test_pages_follow_the_store_also_while_it_is_away(fleet, console, browser):
    browser.open(console.url + "/runs")
    with Client.open(fleet.store) as client:
        client.submit(call("sleep", seconds=120))
    browser.sees("running")
    name = fleet.value("select current_database()")
    with psycopg.connect(fleet.store, dbname="postgres", autocommit=True) as outside:
        outside.execute(f'alter database "{name}" allow_connections false')
        try:
            outside.execute("select pg_terminate_backend(pid) from pg_stat_activity where datname = %s", [name])
            browser.sees("The page shows what was known")
            assert "running" in browser.text
            status, text = console.send("/")
            assert (status, "Not possible" in text) == (503, True)
        finally:
            outside.execute(f'alter database "{name}" allow_connections true')
    browser.until("the end of the outage", lambda: "what was known" not in browser.text)


def test_readers_strangers_and_other_sites_change_nothing(fleet, browser):
    passwords = {"ROTA_WEB_PASSWORD": "operator's", "ROTA_WEB_READ_PASSWORD": "reader's"}
    with Client.open(fleet.store) as client:
        client.submit(call("noop"), every("1h"), name="hourly")

    def login(password):
        return {"Authorization": "Basic " + base64.b64encode(f"ann:{password}".encode()).decode()}

    def last_redirect():
        """A slow command first leads to a page on which the user waits for it."""
        if (place := console.headers["Location"]).startswith("/work?"):
            fleet.until("the command", lambda: console.send(place, **login("operator's"))[0] == 303)
        return console.headers["Location"]

    form = {"do": "pause", "id": "hourly", "back": "/", "token": "t"}
    with console_of(fleet, "--listen", "0.0.0.0:0", **passwords) as console:
        assert console.send("/")[0] == 401
        assert console.send("/", **login("wrong"))[0] == 401
        status, page = console.send("/schedules", **login("reader's"))
        assert (status, "may only read" in page, "/do?" in page) == (200, True, False)
        for path in ("/do", "/stop", "/", "/schedules"):
            assert console.send(path, form, **login("reader's")) == (403, "Ann may only read.\n")
            assert console.send(path, form)[0] == 401
        for site in (
            {"Origin": "https://evil.example"},
            {"Origin": "http://["},
            {"Sec_Fetch_Site": "cross-site"},
            {"Sec_Fetch_Site": "same-site"},
        ):
            assert console.send("/do", form, **login("operator's"), **site)[0] == 403
        assert not fleet.value("select paused from rota.job")
        assert console.send("/do", form, **login("operator's"), Sec_Fetch_Site="same-origin")[0] == 303
        assert last_redirect() == "/?done=t"
        assert fleet.value("select paused_by like 'ann@%%' from rota.pause where kind = 'job'")
        assert console.send("/do", {**form, "back": "//evil.example", "token": "u"}, **login("operator's"))[0] == 303
        assert last_redirect() == "/?done=u"
        assert console.send("/do", {**form, "back": "//[", "token": "v"}, **login("operator's"))[0] == 303
        assert last_redirect() == "/?done=v"
        assert "default-src 'none'" in console.headers["Content-Security-Policy"]
    proxy = {"ROTA_WEB_USER_HEADER": "X-User", "ROTA_WEB_OPERATORS": "ann"}
    with console_of(fleet, **proxy) as console:
        assert console.send("/do", form, X_User="ann", Host="evil.example")[0] == 403
        assert [console.send(path, Host="192.0.2.17:7682")[0] for path in ("/live", "/ready", "/")] == [200, 200, 403]
        assert console.send("/")[0] == 401
        assert console.send("/do", form, X_User="bob") == (403, "Bob may only read.\n")
        assert console.send("/do", form, X_User="ann")[0] == 303
    with console_of(fleet) as console:
        for host in ("evil.example", "a{b.evil.example", "x/live?", "[", ""):
            status, why = console.send("/", Host=host)
            assert (status, "open the console as localhost" in why.lower()) == (403, True), host
    refused = subprocess.run(
        [forks.program("rota"), "web", "--listen", "0.0.0.0:0"],
        env=fleet.env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (refused.returncode, "set ROTA_WEB_PASSWORD" in refused.stderr) == (2, True)


def test_hostile_text_harms_nobody(fleet, console, browser):
    evil = "<script>alert(1)</script><img src=x onerror=alert(2)>\"'{{1234*5678}}"
    with Client.open(fleet.store, evil) as client:
        job = client.submit(call("echo", value=evil), every("1h"), tenant="t").id
        fleet.db.execute("update rota.job set name = %s", [evil])  # Rota itself refuses such a name
        client.trigger(job, reason=evil)
        fleet.until("the run", lambda: fleet.value("select count(*) from rota.history"))
        client.pause(job, reason=evil)
    for path in (
        *SCREENS,
        f"/job?{urlencode({'id': evil})}",
        f"/do?{urlencode({'do': 'pause', 'id': evil, 'back': evil})}",
        "/job?id=%3Cscript%3E",
    ):
        assert str(1234 * 5678) not in browser.open(console.url + path)
    assert "<script>alert(1)</script>" in browser.open(f"{console.url}/schedules")
    assert not [each for each in browser.complaints() if "404" not in each]
    for path in (
        "/nothing",
        "/runs?limit=x",
        "/runs?since=x",
        "/runs?arg=x",
        "/runs?list=x",
        "/runs?state=x",
        "/do?do=x",
        "/work?token=x",
    ):
        assert console.send(path)[0] in {400, 404}, path
