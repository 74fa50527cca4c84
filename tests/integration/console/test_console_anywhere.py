"""The console behind a proxy, in another app, on a phone and with the keyboard, and its pages of batches and gaps."""

from __future__ import annotations

import base64
import html
import json
import os
import re
import socket
import threading
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest
import uvicorn
from fastapi import FastAPI
from rota import Client, UsageError, after, cron, every
from rota.cli.web.screens import SCREENS as ALL
from rota.sched.node.settings import Settings
from rota.web import Console as Mountable
from rota.web import User
from selenium.webdriver import ActionChains, Keys
from servers import axe
from servers.errors import Missing

from tests.integration.console.test_console import SCREENS, Console, browser, call, console, console_of, open_window  # noqa: F401
from tests.schedule import repeat
from tests.waiting import BOUND, until

# ruff: noqa: F811 - the fixtures of test_console

pytestmark = pytest.mark.xdist_group("browser")

EVIL = "<img src=x onerror=alert(2)>\"'{{1234*5678}}"
LONG = "https://billing.example.com/" + "averylongword" * 8
MISSED = """
insert into rota.history (ended_at, job_id, scheduled_for, outcome, reason, queue, handler, args, attempt, losses, due_at, claimed_at)
select now(), id, at, case when n = 4 then 'succeeded' when n = 6 then 'expired' else 'skipped' end,
  case when n = 4 then null when n = 6 then %s else 'overlap: this tick was skipped' end, queue, handler, args, 0, 0, at, at
from rota.job, lateral (select n, scheduled_for - n * interval '1 h' as at from generate_series(3, 6) n) x where name = 'hourly'
"""


def with_gaps(fleet, client):
    """A schedule that has missed three ticks, for two reasons. Its other ticks are unknown, but for one success."""
    job = client.submit(call("noop"), every("1h"), name="hourly").id
    fleet.db.execute(MISSED, [EVIL])
    return job


def with_members(fleet, client, more):
    """A batch with two dead members, and `more` that succeed."""
    members = [*(client.submit(call("fail", times=9), retry={"attempts": 1}) for _ in range(2)), *[call("noop")] * more]
    job = client.submit(call("noop"), needs=members, key="batch").id
    fleet.until("the members", lambda: client.get(job).needs["states"] == {"dead": 2, "succeeded": more})
    fleet.db.execute("update rota.dead set reason = %s", [f"{EVIL} {LONG}"])
    return job


def links(page):
    return set(map(html.unescape, re.findall(r'(?:href|src|action)="(/[^"]*)"', page)))


def login(password):
    return {"Authorization": "Basic " + base64.b64encode(f"ann:{password}".encode()).decode()}


@contextmanager
def window(browser):
    """Yields a function that changes the width and the colours of the window."""

    def change(width, theme):
        metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
        browser.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        features = [{"name": "prefers-color-scheme", "value": theme}]
        browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    browser.driver.set_script_timeout(BOUND)
    try:
        yield change
    finally:
        change(1280, "light")


SIDEWAYS = """
const tables = innerWidth < 900 ? document.querySelectorAll(".scroll") : [];
const wide = [document.documentElement, ...tables].filter((each) => each.scrollWidth > each.clientWidth);
return wide.map((each) => `${each.tagName} is ${each.scrollWidth} pixels wide`);
"""
SERIOUS = """
return axe.run({ resultTypes: ["violations"] }).then(({ violations }) => violations
  .filter((each) => ["serious", "critical"].includes(each.impact))
  .map((each) => `${each.id}: ${each.nodes[0].html} ${each.nodes[0].failureSummary}`));
"""


@pytest.mark.tier("long")
@pytest.mark.parametrize("themes", ["light dark", repeat("dark light")])
def test_every_screen_fits_a_phone_and_passes_axe(fleet, console, browser, themes):
    """Set ROTA_TEST_PICTURES to a folder to look at the screens."""
    with Client.open(fleet.store, "ann@laptop") as client:
        with_gaps(fleet, client)
        with_members(fleet, client, 3)
        name = "monthly_statements_for_all_customers_in_the_european_union"
        client.submit(call("echo", value=LONG), cron("30 2 * * *", tz="Europe/Paris"), name=name, tenant="acme")
        client.pause(name, reason=LONG)
        client.submit(call("echo", value=LONG), after("3h"))
        client.submit(call("sleep", seconds=600), key="slow")
        client.submit(call("fail", times=9), retry={"attempts": 3, "base": "1h", "cap": "1h"}, key="again")
        fleet.until("a retry", lambda: client.get("again").state == "retrying")
    jobs = [f"/job?id={each}" for each in ("hourly", "batch", "again", name)]
    others = [
        f"/do?do=update&id={name}",
        "/do?rows=dead&all=yes&do=redrive",
        "/handlers?handler=fail",
        "/members?id=batch&state=dead",
        "/gaps?id=hourly",
    ]
    paths = dict.fromkeys([*(each for each in ALL if ALL[each].listed), *SCREENS, *jobs, *others])
    try:
        script, missing = axe.script(Path(__file__).parents[3]).read_text(), None
    except Missing as error:
        script, missing = "", error
    faults, run = [], browser.driver.execute_script
    with window(browser) as change:
        for path in paths:
            assert "Not possible" not in (text := browser.open(console.url + path)), text
            assert str(1234 * 5678) not in text
            assert not browser.driver.find_elements("css selector", "main img")
            run("paused = true;" + script)
            for width, theme in zip((390, 1280), themes.split(), strict=True):
                change(width, theme)
                found = run(SIDEWAYS) + (run(SERIOUS) if script else [])
                faults += [f"{path} at {width}, {theme}: {each}" for each in found]
                if folder := os.environ.get("ROTA_TEST_PICTURES"):
                    browser.driver.save_screenshot(f"{folder}/{re.sub(r'[^a-z]', '_', path)[:20]}-{width}-{theme}.png")
    assert not faults, "\n".join(faults)
    assert browser.complaints() == []
    if missing:
        pytest.skip(str(missing))


@pytest.mark.tier("long")
def test_a_batch_and_the_gaps_of_a_schedule_have_buttons(fleet, console, browser):
    def do(action, row):
        browser.press(action, row)
        browser.until("the question", lambda: "/do?" in browser.driver.current_url)
        browser.fill("rate", "")
        browser.confirm()
        browser.until("the answer", lambda: "done=" in browser.driver.current_url)

    with Client.open(fleet.store) as client:
        schedule, batch = with_gaps(fleet, client), with_members(fleet, client, 55)
        members = [each.job_id for each in client.members(batch)]
        stranger = client.submit(call("fail", times=9), retry={"attempts": 1}).id
        fleet.until("its death", lambda: client.get(stranger).dead)
        deaths = {each: client.get(each).dead[0]["died_at"] for each in (*members[:2], stranger)}

        def listed(path):
            table = console.send(path)[1].partition("<tbody>")[2]
            following = re.search(r'href="([^"]*)">Next members', table)
            ids = re.findall(r'<tr><td><a href="/job\?id=([^"]*)"', table)
            return [ids, *listed(html.unescape(following[1]))] if following else [ids]

        assert listed("/job?id=batch") == [members[:50], members[50:]]
        assert listed("/members?id=batch&state=succeeded") == [members[2:52], members[52:]]
        assert listed("/members?id=batch&state=dead") == [members[:2]]
        for bad in ("state=x", "after=x", f"after=99999999999:{batch}", "after=1:abcd", "state=dead&after=x", "id="):
            assert console.send(f"/members?id=batch&{bad}")[0] == 400, bad
        shown = browser.open(console.url + "/job?id=batch")
        assert all(words in shown for words in ("55 of 57 have succeeded", "2 dead", EVIL))
        do("Redrive dead members", "")

        def died_again(job):
            return any(run["died_at"] > deaths[job] for run in client.get(job).dead)

        fleet.until("their next deaths", lambda: all(map(died_again, members[:2])))
        assert not died_again(stranger)
        client.cancel(batch)
        assert "55 of 57 have succeeded" in browser.open(console.url + "/job?id=batch")

        def succeeded():
            return fleet.value(
                "select count(*) from rota.history where job_id = %s and outcome = 'succeeded'", schedule
            )

        shown = browser.open(console.url + "/job?id=hourly")
        assert all(words in shown for words in ("3 ticks were missed", "All 3 ticks", EVIL))
        assert succeeded() == 1
        do("Backfill", "overlap: this tick")
        browser.sees("2 of 3 ticks backfilled")
        fleet.until("the backfill", lambda: succeeded() == 3)
        browser.sees("1 tick was missed")
    page = console.send("/job?id=hourly")[1]
    assert ("<span>backfilled by web" in page, "attempt 0" in page) == (True, False)
    assert browser.complaints() == []


@pytest.mark.tier("long")
def test_the_keyboard_is_enough_and_a_refresh_keeps_its_place(fleet, console, browser):  # noqa: PLR0915 - one visit
    driver = browser.driver

    def keys(*pressed):
        ActionChains(driver).send_keys(*pressed).perform()

    def focused(what):
        return driver.execute_script(f"return document.activeElement.{what}")

    def tab_to(selector):
        browser.until(selector, lambda: focused(f"matches({json.dumps(selector)})") or keys(Keys.TAB))

    def refreshed():
        driver.execute_script("document.querySelector('footer').id = 'old'")
        browser.until("a refresh", lambda: not driver.find_elements("id", "old"))

    def reading():
        return driver.execute_script("return document.querySelector('.reading').textContent")

    with Client.open(fleet.store) as client:
        client.submit(call("noop"), every("1h"), name="hourly")
        browser.open(console.url + "/load")
        tab_to(".plot")
        keys(Keys.HOME)
        first = reading()
        keys(Keys.RIGHT)
        assert re.fullmatch(r"\d\d:\d\d UTC: up to \d a minute", second := reading())
        assert first != second
        refreshed()
        assert (focused("className"), bool(reading())) == ("plot", True)
        keys(Keys.ESCAPE)
        assert not reading()
        browser.until(
            "the value under the pointer",
            lambda: (
                ActionChains(driver).move_to_element(driver.find_element("class name", "chart")).perform() or reading()
            ),
        )
        keys("2")
        browser.sees("Latest runs")
        tab_to("a[href*='do=pause&id=hourly']")
        client.submit(call("noop"), every("30m"), name="another")
        browser.sees("another")
        assert "do=pause&id=hourly" in focused("href")
        assert driver.execute_script("return getComputedStyle(document.activeElement).outlineStyle") == "solid"
        keys(Keys.ENTER)
        browser.until("the question", lambda: focused("name") == "reason")
        keys("by keyboard", Keys.ENTER)
        browser.until("the answer", lambda: "done=" in driver.current_url)
        assert client.get("hourly").state == "paused"

        job = client.submit(call("fail", times=1), retry={"attempts": 2, "base": "1h", "cap": "1h"}).id
        fleet.until("a retry", lambda: client.get(job).state == "retrying")
        browser.open(console.url + "/runs?state=retrying")
        tab_to("tbody input[type=checkbox]")
        keys(Keys.SPACE)
        refreshed()
        assert focused("checked")
        list_of_runs = driver.current_window_handle
        driver.switch_to.new_window("tab")
        try:
            browser.open(f"{console.url}/job?id={job}")
            browser.press("Retry now")
            browser.until("the question", lambda: "/do?" in driver.current_url)
            browser.press("Retry now")
            assert client.wait(job, BOUND) == 2
        finally:
            driver.close()
            driver.switch_to.window(list_of_runs)
        browser.sees("A row that you have selected has left this list.")
        keys(Keys.SPACE)
        browser.sees("No run matches.")
    assert browser.complaints() == []


def test_links_and_redirects_stay_below_the_prefix_of_a_proxy(fleet, console):
    proxy = {"X_Forwarded_Prefix": "/ops/rota/"}
    with Client.open(fleet.store) as client:
        with_gaps(fleet, client)
    for path in (*SCREENS, "/job?id=hourly", "/job?id=nothing", "/do?do=pause&id=hourly&back=/runs"):
        found = links(console.send(path, **proxy)[1])
        assert found
        assert [each for each in found if not each.startswith("/ops/rota/") or "%2Fops" in each] == [], path
    for path in ("/static/console.css", "/ops/rota/static/console.css", "/ops/rota/runs", "/ops/rota", "/ready"):
        assert console.send(path, **proxy)[0] == 200, path
    assert "Queues and workers" in console.send("/queues", X_Forwarded_Prefix="/queues")[1]
    form = {"do": "pause", "id": "hourly", "back": "/schedules", "token": "t"}
    assert console.send("/do", form, Origin="http://proxy.example", X_Forwarded_Host="proxy.example", **proxy)[0] == 303
    assert console.headers["Location"].startswith("/ops/rota/")
    fleet.until("the command", lambda: console.send("/work?token=t&back=/schedules", **proxy)[0] == 303)
    assert console.headers["Location"] == "/ops/rota/schedules?done=t"
    assert fleet.value("select paused from rota.job")
    console.send("/work?" + urlencode({"token": "t", "back": "/%2e%2e/other"}), **proxy)
    assert console.headers["Location"] == "/ops/rota/?done=t"
    for bad in ("//other.example", "/\\other.example", "https://other.example", "rota", "/a/..", "/%2e", '/"', "/a?b"):
        status, why = console.send("/", X_Forwarded_Prefix=bad)
        assert (status, "not a plain path" in why) == (400, True), bad
        with pytest.raises(UsageError, match="ROTA_WEB_PREFIX"):
            Settings(web_prefix=bad)
    with console_of(fleet, ROTA_WEB_PREFIX="/rota") as fixed:
        assert fixed.url.endswith("/rota")
        for path in ("/runs", "/rota/runs"):
            assert {each[:6] for each in links(fixed.send(path, **proxy)[1])} == {"/rota/"}


@contextmanager
def mounted(consoles):
    """Serves an app that has these consoles, by their paths."""

    @asynccontextmanager
    async def lifespan(_):
        yield
        for each in consoles.values():
            await each.close()

    app = FastAPI(lifespan=lifespan)
    for path, each in consoles.items():
        app.mount(path, each)
    server = uvicorn.Server(uvicorn.Config(app, log_config=None, ws="none", loop="asyncio"))
    with socket.create_server(("127.0.0.1", 0)) as place:
        thread = threading.Thread(target=server.run, args=([place],))
        thread.start()
        try:
            until(lambda: server.started, "the app")
            yield Console(f"http://127.0.0.1:{place.getsockname()[1]}")
        finally:
            server.should_exit = True
            thread.join(BOUND)


@pytest.mark.tier("long")
def test_the_console_works_in_another_app_and_is_closed_by_default(fleet, browser, monkeypatch):
    for name in ("ROTA_WEB_PASSWORD", "ROTA_WEB_READ_PASSWORD"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(UsageError, match="open to everybody"):
        Mountable(fleet.store)
    with Client.open(fleet.store) as client:
        with_gaps(fleet, client)
        batch = with_members(fleet, client, 1)

    async def who(request):
        name = request.headers.get("X-Name", "ann")
        return None if name == "stranger" else User(name, operator=name == "ann")

    consoles = {
        "/ops/rota": Mountable(fleet.store, user=who),
        "/locked": Mountable(fleet.store, password="a", read_password="b"),
    }
    with mounted(consoles) as site:
        assert [site.send("/locked/", **each)[0] for each in ({}, login("a"), login("b"))] == [401, 200, 200]
        assert site.send("/locked/ready")[0] == 200
        assert site.send("/ops/rota/", X_Name="stranger")[0] == 403
        found = links(site.send("/ops/rota/schedules", X_Forwarded_Prefix="/site")[1])
        assert {each[:15] for each in found} == {"/site/ops/rota/"}
        for job in ("hourly", "batch"):
            status, page = site.send(f"/ops/rota/job?id={job}", X_Name="bob")
            assert (status, "/do?" in page, "<img" in page) == (200, False, False)
        for form in ({"do": "redrive-members", "members-of": batch}, {"do": "backfill", "id": "hourly"}):
            assert site.send("/ops/rota/do", form, X_Name="bob") == (403, "Bob may only read.\n")
            assert site.send("/ops/rota/do", form, Sec_Fetch_Site="cross-site")[0] == 403
            assert site.send("/locked/do", form, **login("b"))[0] == 403
        browser.open(site.url + "/ops/rota")
        browser.press("Schedules")
        browser.press("Pause", "hourly")
        browser.until("the question", lambda: "/do?" in browser.driver.current_url)
        browser.press("Pause")
        browser.until("the answer", lambda: "/ops/rota/schedules?done=" in browser.driver.current_url)
        browser.sees("Paused by ann@")
        assert browser.complaints() == []
        browser.open("about:blank")
    assert fleet.value("select paused from rota.job where name = 'hourly'")
