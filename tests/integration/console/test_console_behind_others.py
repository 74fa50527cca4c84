"""The console below a prefix, in a real browser: behind nginx with RabbitMQ, and in another app on Postgres alone."""

from __future__ import annotations

import re
from contextlib import ExitStack
from pathlib import Path

import pytest
from rota import Client, after, every
from rota.web import Console as Mountable
from rota.web import User
from servers.nginx import Nginx

from tests.integration.conftest import fleet_on
from tests.integration.console import shop_app
from tests.integration.console.test_console import browser, console_of, open_window  # noqa: F401
from tests.integration.console.test_console_anywhere import mounted

# ruff: noqa: F811 - the fixtures of test_console

pytestmark = pytest.mark.xdist_group("browser")

NGINX = """
location /rota/ {{
    proxy_pass http://127.0.0.1:{port}/;
    proxy_set_header X-Forwarded-Prefix /rota;
    proxy_set_header X-Forwarded-Host $http_host;
    proxy_set_header X-User $cookie_user;
}}
"""
"""The guide's directives. The cookie `user` stands for the proxy's own login."""


class Site:
    """A console below /rota, and a browser whose user is the operator ann."""

    def __init__(self, url, fleet, client, browser):
        self.url, self.fleet, self.client, self.browser = f"{url}/rota", fleet, client, browser
        self.become("ann")

    def become(self, name):
        self.browser.driver.execute_cdp_cmd("Network.setCookie", {"name": "user", "value": name, "url": self.url})

    def open(self, path):
        return self.browser.open(self.url + path)

    def ask(self, action, row=""):
        self.browser.press(action, row)
        self.browser.until("the question", lambda: self.browser.driver.find_elements("css selector", ".ask"))

    def confirm(self, **fields):
        for name, value in fields.items():
            self.browser.fill(name, value)
        self.browser.confirm()
        self.browser.until("the answer", lambda: "done=" in self.browser.driver.current_url)
        assert self.browser.driver.current_url.startswith(f"{self.url}/")


def by_cookie(request):
    name = request.cookies.get("user")
    return User(name, operator=name == "ann") if name else None


@pytest.fixture(params=["nginx", "mounted"])
def site(request, store_url, tmp_path, browser):
    behind_nginx = request.param == "nginx"
    broker = request.getfixturevalue("broker_url") if behind_nginx else "store"
    with ExitStack() as stack:
        fleet = stack.enter_context(fleet_on(store_url, broker, tmp_path))
        fleet.env |= {"ROTA_APP": "shop_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        fleet.start("scheduler")
        fleet.start("worker")
        if behind_nginx:
            console = stack.enter_context(console_of(fleet, ROTA_WEB_USER_HEADER="X-User", ROTA_WEB_OPERATORS="ann"))
            front = Nginx(tmp_path / "nginx", NGINX.format(port=console.port))
            stack.callback(front.stop)
            front.start()
        else:
            front = stack.enter_context(mounted({"/rota": Mountable(store_url, user=by_cookie)}))
        fleet.until_working()
        stack.callback(browser.driver.execute_cdp_cmd, "Network.clearBrowserCookies", {})
        stack.callback(browser.open, "about:blank")
        yield Site(front.url, fleet, stack.enter_context(Client.open(store_url)), browser)


@pytest.mark.tier("long")
def test_the_page_of_a_job_says_what_is_true(site):
    fleet, client, browser = site.fleet, site.client, site.browser
    booking, parent = client.submit(shop_app.book.call()), client.submit(shop_app.whole.call())
    client.submit(shop_app.ship.call("A"), every("1h", misfire="skip"), name="hourly")
    client.pause("hourly")
    earlier = ", ".join(
        f"{each} = {each} - interval '803.5 h'" for each in ("scheduled_for", "next_run_at", "created_at")
    )
    fleet.db.execute(f"update rota.job set {earlier} where name = 'hourly'")
    client.resume("hourly")

    fleet.until("the wait", lambda: client.get(booking).state == "sleeping")
    assert "1\n2\n3" in site.open(f"/job?id={booking.id}")
    site.ask("Send signal")
    site.confirm(name="aproved", value="true")
    browser.sees("Nothing awaits 'aproved' now: the job waits for signal 'approved'.")
    client.cancel(booking)
    fleet.until("the clean-up", lambda: list(client.dead(handler="release")))
    assert "That job is dead, so the clean-up has not finished." in site.open(f"/job?id={booking.id}")

    fleet.until("the parent's death", lambda: client.get(parent).dead)
    assert '{"n": 2}' in site.open(f"/job?id={parent.id}")
    browser.press("1 dead")
    browser.sees("Dead members")
    (child,) = client.dead(handler="part")
    site.open(f"/job?id={child['job_id']}")
    site.ask("Redrive")
    browser.sees("1 dead parent stays dead: whole")

    fleet.until("the skipped ticks", lambda: client.get("hourly").history)
    assert "803 ticks were missed" in site.open("/job?id=hourly")
    site.ask("Backfill")
    site.confirm(rate="1/s")
    browser.sees("803 of 803 ticks backfilled")
    browser.sees("The history shows no missed tick")
    assert browser.complaints() == []


def test_people_search_turn_pages_submit_and_cancel_under_their_names(site):
    client, browser = site.client, site.browser
    client.submit_many([(shop_app.ship.call(f"ORD-{1000 + n}"), after(3600 + 60 * n)) for n in range(55)])
    client.submit(shop_app.ship.call("other"), after("9h"))

    site.open("/")
    browser.driver.find_element("id", "search").send_keys("ord\n")
    browser.press("Show all")
    browser.sees("50 on this page")
    orders = re.findall(r"ORD-\d+", browser.text)
    browser.press("Next page")
    browser.sees("First page")
    assert sorted(orders + re.findall(r"ORD-\d+", browser.text)) == [f"ORD-{1000 + n}" for n in range(55)]
    site.ask("Cancel everything that matches")
    browser.sees("Cancel 55 jobs")
    site.confirm()
    assert [job["args"] for job in client.jobs()] == [{"order": "other"}]
    assert {run["reason"].partition("@")[0] for run in client.runs(history=True)} == {"cancelled by ann"}

    site.open("/new")
    site.ask("ship")
    browser.fill("arg:order", "ORD-7")
    browser.press("Submit")
    (run,) = site.fleet.until("the run", lambda: list(client.runs(history=True, state="succeeded")))
    assert run["args"] == {"order": "ORD-7"}
    browser.until("the page of the job", lambda: browser.driver.current_url.startswith(f"{site.url}/job?"))
    browser.sees("rota submit")
    assert browser.complaints() == []

    site.become("bob")
    shown = site.open("/runs?list=upcoming")
    assert "You are bob, and may only read. You have logged in outside this console, so log out there." in shown
    assert ("Cancel" in shown, "Log out" in shown) == (False, False)
    site.become("")
    assert "log in" in site.open("/runs?list=upcoming").lower()
    assert "other" not in browser.text
