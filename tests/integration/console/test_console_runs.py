"""The lists of runs in a real browser: what they show, and what their buttons change."""

from __future__ import annotations

import pytest
from rota import Client, after, every
from rota.sched.base.errors import Refused
from rota.sched.base.ids import short
from rota.sched.model.limits import PauseLimit, SetLimit

from tests.integration.console.test_console import DIED, browser, call, console, console_of, open_window
from tests.integration.console.test_console_anywhere import login, window

__all__ = ["browser", "console", "open_window"]
pytestmark = pytest.mark.xdist_group("browser")

IN_AN_HOUR = {"attempts": 3, "base": 3600, "cap": 3600}


@pytest.fixture
def no_script(browser):
    browser.driver.execute_cdp_cmd("Emulation.setScriptExecutionDisabled", {"value": True})
    yield
    browser.driver.execute_cdp_cmd("Emulation.setScriptExecutionDisabled", {"value": False})


def tick(browser, name):
    browser.until(name, lambda: browser.driver.find_element("css selector", f"input[name^='{name}']").click() is None)


def answers(browser, text):
    """Waits for the result of a command. Without the script, the page of a slow one does not refresh itself."""

    def done():
        for link in browser.driver.find_elements("link text", "Check again"):
            link.click()
        return text in browser.text

    browser.until(repr(text), done)


@pytest.mark.tier("long")
def test_people_read_live_runs_and_retry_one_now(fleet, console, browser):
    with Client.open(fleet.store) as client:
        keyed = client.submit(call("fail", times=1), key="<b>invoice-7</b>", tenant="acme", retry=IN_AN_HOUR).id
        other = client.submit(call("fail", times=1), retry=IN_AN_HOUR).id
        fleet.until("two retries", lambda: fleet.value("select count(*) from rota.run where state = 'retrying'") == 2)
        client.run(client.store.limits(SetLimit("tenant:slow", running=1)))
        client.run(client.store.limits(PauseLimit("tenant:slow", 3600, "ann")))
        held = client.submit(call("noop"), tenant="slow").id
        fleet.until("the held run", lambda: client.get(held).state == "held")
        page = browser.open(f"{console.url}/runs")
        for words in ("fail <b>invoice-7</b>", f"fail {short(other)}", "demo acme 1", "limit tenant:slow: paused"):
            assert words in " ".join(page.split()), page
        source = console.send("/runs?list=dead")[1]
        assert all(f'<option value="{value}">' in source for value in ("demo", "fail", "slow"))
        fleet.until("heartbeats that report all connections", lambda: not fleet.status()["degraded"])
        assert client.explain(keyed)[-1].remedy.startswith(f"rota retry {keyed}@")
        browser.press("Retry now", "invoice-7")
        browser.sees("The wait for the next attempt ends")
        browser.press("Retry now")
        browser.sees("1 run is due now")
        assert client.wait(keyed) == 2
        assert client.get(other).state == "retrying"
        with pytest.raises(Refused, match="it has ended"):
            client.retry(keyed)
        with pytest.raises(Refused, match="it is held, and `rota explain"):
            client.retry(held)
        browser.press("Cancel everything that matches")
        browser.sees("Cancel 2 runs")
        browser.press("Cancel 2 runs")
        browser.sees("Changed 2 of 2 runs.")
        assert [client.get(each).state for each in (other, held)] == ["cancelled"] * 2
    assert browser.complaints() == []


@pytest.mark.tier("long")
@pytest.mark.usefixtures("no_script")
def test_a_button_changes_the_rows_that_its_page_has_counted(fleet, console, browser):
    def die(tenant):
        return fleet.db.execute(DIED, {"job": None, "tenant": tenant, "age": "1 h", "reason": "no"}).fetchone()[0]

    def dead():
        return {job for (job,) in fleet.db.execute("select job_id::text from rota.dead")}

    _, ticked, spared = [die("acme") for _ in range(600)], die("other"), die("other")
    browser.open(f"{console.url}/runs?list=dead&tenant=acme")
    browser.press("Discard all that match")
    browser.sees("Discard 600 runs")
    late = die("acme")
    browser.press("Discard 600 runs")
    answers(browser, "Changed 600 of 600 runs.")
    assert dead() == {ticked, spared, late}
    browser.open(f"{console.url}/runs?list=dead")
    tick(browser, f"row:{ticked}")
    browser.press("Redrive selected")
    browser.sees("Redrive 1 run")
    browser.fill("rate", "fast")
    browser.press("Redrive 1 run")
    answers(browser, "as a number, for example 10/s")
    assert browser.driver.find_element("name", "rate").get_attribute("value") == "fast"
    browser.fill("rate", "5/s")
    browser.press("Redrive 1 run")
    answers(browser, "Changed 1 of 1 run.")
    assert dead() == {spared, late}

    with Client.open(fleet.store) as client:
        member = client.submit(call("noop"), after("3h"))
        waiter = client.submit(call("noop"), needs=[member]).id
        form = {"do": "update", "id": member.id, "token": "same", "at": "tomorow"}
        for at in ("tomorow", "2099-01-01T00:00:00Z"):  # as after the browser's Back
            assert console.send("/do", form | {"at": at})[0] == 303
            fleet.until("the command", lambda: console.send("/work?token=same")[0] == 303)
        assert client.get(member).job["scheduled_for"].startswith("2099")
        assert 'name="at"' not in console.send(f"/do?do=update&id={waiter}")[1]
        assert 'name="members"' not in console.send(f"/do?do=cancel&id={member.id}")[1]
        browser.open(f"{console.url}/do?do=cancel&id={waiter}")
        tick(browser, "members")
        browser.press("Cancel this job")
        fleet.until("both cancels", lambda: {client.get(each).state for each in (member, waiter)} == {"cancelled"})


@pytest.mark.tier("long")
def test_ticked_rows_are_retried_or_cancelled_and_the_others_stay(fleet, console, browser):
    with Client.open(fleet.store) as client:
        ticked, *others = (client.submit(call("fail", times=1), retry=IN_AN_HOUR, tenant=each).id for each in "abbc")
        hourly, later = (
            client.submit(call("noop"), every("1h"), name="hourly").id,
            client.submit(call("noop"), after("1h")).id,
        )
        fleet.until("the retries", lambda: fleet.value("select count(*) from rota.run where state = 'retrying'") == 4)
        browser.open(f"{console.url}/runs")
        tick(browser, f"row:{ticked}")
        browser.press("Retry selected")
        browser.press("Retry 1 run now")
        browser.sees("Changed 1 of 1 run.")
        assert client.wait(ticked) == 2
        browser.open(f"{console.url}/runs?tenant=b")
        browser.press("Retry all that match")
        browser.sees("Retry 2 runs now")
        client.cancel(others[0])
        browser.press("Retry 2 runs now")
        browser.sees("Changed 1 of 2 runs.")
        assert "it has ended" in browser.text
        assert client.wait(others[1]) == 2
        assert [client.get(each).state for each in others] == ["cancelled", "succeeded", "retrying"]
        browser.open(f"{console.url}/runs?list=upcoming")
        tick(browser, f"row:{hourly}")
        browser.press("Cancel selected")
        browser.sees("1 with a schedule")
        browser.press("Cancel 1 job")
        browser.sees("Changed 1 of 1 job.")
        assert [row["id"] for row in client.jobs()] == [later]
    assert "does not remember the command" in console.send("/runs?done=other")[1]
    assert browser.complaints() == []


def test_all_that_match_takes_the_filters_as_they_are_typed(fleet, console, browser):
    with Client.open(fleet.store) as client:
        kept = client.submit(call("noop"), after("1h")).id
        client.submit_many([(call("echo", value=n), after("1h")) for n in range(3)])
        browser.open(f"{console.url}/runs?list=upcoming")
        browser.press("Cancel selected")
        browser.sees("no row is selected")
        browser.fill("arg", "oops")
        browser.press("Cancel everything that matches")
        browser.sees("'oops'")
        browser.fill("arg", "")
        browser.press("Show")
        browser.sees("Cancel everything that matches")
        browser.fill("handler", "echo")
        browser.press("Cancel everything that matches")
        browser.sees("handler: echo")
        browser.press("Cancel 3 jobs")
        browser.sees("Changed 3 of 3 jobs.")
        assert [row["id"] for row in client.jobs()] == [kept]
    assert [each for each in browser.complaints() if "400" not in each] == []


def test_readers_see_the_lists_and_change_no_row(fleet):
    with Client.open(fleet.store) as client:
        job = client.submit(call("fail", times=1), retry=IN_AN_HOUR).id
        (run,) = fleet.until("the retry", lambda: list(client.runs(state="retrying")))
        dead = fleet.db.execute(DIED, {"job": None, "tenant": None, "age": "1 h", "reason": "no"}).fetchone()[0]
        with console_of(fleet, ROTA_WEB_PASSWORD="a", ROTA_WEB_READ_PASSWORD="b") as console:
            for path, shown in (("/runs", job), ("/runs?list=dead", dead), (f"/job?id={job}", job)):
                page = console.send(path, **login("b"))[1]
                assert (shown in page, "/do?" in page, 'type="checkbox"' in page) == (True, False, False)
            for action, target in (("retry", job), ("cancel", job), ("redrive", dead), ("discard", dead)):
                assert console.send("/do", {"do": action, "targets": target}, **login("b"))[0] == 403
        assert [each["retry_at"] for each in client.runs()] == [run["retry_at"]]
        assert client.get(dead).state == "dead"


def test_a_phone_shows_the_rows_before_empty_filters(console, browser):
    def is_shown(path):
        browser.open(console.url + path)
        return browser.driver.find_element("name", "tenant").is_displayed()

    assert is_shown("/runs")
    with window(browser) as change:
        change(390, "light")
        assert (is_shown("/runs?tenant=acme"), is_shown("/runs?list=dead")) == (True, False)
        browser.until("the filters", lambda: browser.driver.find_element("css selector", "summary").click() is None)
        browser.sees("Tenant")
