"""Lists, the search field and the forecast in a real browser, with more rows than one step of a search reads."""

import pytest
from rota import Client, after, cron

from tests.integration.conftest import ready_fleet
from tests.integration.console.test_console import ENDED, browser, call, console_of, open_window

__all__ = ["browser", "open_window"]
pytestmark = pytest.mark.xdist_group("browser")

MANY = 21_000
COPIES = f"""
insert into rota.job (id, part, name, queue, handler, args, tenant, schedule, scheduled_for, next_run_at, created_at)
select gen_random_uuid(), n % 64, 'copy-' || n, queue, handler, args, 'others', schedule, scheduled_for, next_run_at, now()
from rota.job, generate_series(1, {MANY}) n where name = 'first'
"""
ORDER = """
update rota.history set args = '{"order": {"lines": [{"number": "ORD-1234"}]}}', tenant = 'Acme'
where job_id = lpad('1', 32, '0')::uuid
"""


def ids(browser):
    script = "return [...document.querySelectorAll('tbody td:first-child a')].map((each) => each.search)"
    return set(browser.driver.execute_script(script))


def search(browser, text):
    browser.driver.find_element("id", "search").clear()
    browser.driver.find_element("id", "search").send_keys(text, "\n")


@pytest.mark.parametrize("broker", ["RabbitMQ", "Postgres alone"])
def test_an_operator_reaches_every_row_of_a_large_store(broker, store_url, tmp_path, browser, request):
    broker_url = request.getfixturevalue("broker_url") if broker == "RabbitMQ" else ""
    with ready_fleet(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        hour = fleet.value("select extract(hour from now() at time zone 'utc' + interval '6 h')::int")
        client.submit(call("noop"), cron(f"0 {hour} * * *"), name="first", tenant="early")
        client.submit(call("noop"), cron(f"7 {hour} * * *"), name="second", tenant="early")
        client.submit(call("echo", value=[{"order": 1234}]), after("3h"), key="invoice-7")
        fleet.db.execute(COPIES)
        fleet.db.execute(ENDED, {"runs": MANY})
        fleet.db.execute(ORDER)
        fleet.db.execute("analyze rota.job, rota.history")
        with console_of(fleet) as console:
            assert "2 schedules." in browser.open(f"{console.url}/schedules?tenant=early")
            assert "schedules, 50 on this page" in browser.open(f"{console.url}/schedules")
            first = ids(browser)
            browser.press("Next page")
            browser.sees("First page")
            assert len(first | ids(browser)) == 100

            assert "No run matches." in browser.open(f"{console.url}/runs?tenant=early")
            browser.press("Upcoming has 2 matches")
            browser.sees("2 jobs.")

            assert "No run matches so far." in browser.open(f"{console.url}/runs?list=ended&search=1234")
            browser.press("Search on")
            browser.sees("This is the end of the list.")
            assert "ORD-1234" in browser.text

            search(browser, "1234")
            browser.sees('[{"order": 1234}]')
            browser.sees("ORD-1234")
            search(browser, "EARL")
            browser.sees("The search has covered all lists.")
            assert len(ids(browser)) == 2
            search(browser, "invoice-7")
            browser.until("the job", lambda: "/job?id=invoice-7" in browser.driver.current_url)

            assert "The forecast is not ready" in browser.open(f"{console.url}/load")
            browser.sees("21,002 schedules start 21,002 runs")
            browser.press(f"21,001 of 0 {hour} * * * UTC")
            browser.sees("21,001 schedules, 50 on this page")
            browser.press("next 24 hours")
            browser.press(f"1 of 7 {hour} * * * UTC")
            browser.sees("1 schedule.")
            assert "second" in browser.text
            assert browser.complaints() == []
            browser.open("about:blank")
