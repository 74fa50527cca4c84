"""The console's lists give their counts, lead to every row, and link each figure to its rows, on every store."""

import asyncio
import html
import re
from contextlib import contextmanager
from urllib.parse import quote, urljoin

import pytest
from rota import Client, after, cron, every
from rota.cli.web.access import Access
from rota.cli.web.server import console
from rota.sched.model.attempts import End
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from rota.sched.node.settings import Settings

from tests.store.monitoring.test_screens import ODD, begin, send, text
from tests.store.stores import POSTGRES, on, on_every_store

pytestmark = pytest.mark.tier("core")


@contextmanager
def reader(url):
    """Yields a function that returns the source of a page of one console. It follows redirects."""
    web = console(Settings(store=url), Access("127.0.0.1"))

    async def get(address):
        sent, (path, _, query) = [], address.partition("?")

        async def keep(message):
            sent.append(message)

        request = {"type": "http", "method": "GET", "path": path, "query_string": query.encode()}
        await web({**request, "headers": [(b"host", b"localhost")]}, None, keep)
        if place := dict(sent[0]["headers"]).get(b"location"):
            return await get(urljoin(path, place.decode()))
        return b"".join(each.get("body", b"") for each in sent).decode()

    with asyncio.Runner() as runner:
        runner.run((life := web.router.lifespan_context(web)).__aenter__())
        try:
            yield lambda address: runner.run(get(address))
        finally:
            runner.run(life.__aexit__(None, None, None))


def link(source, words):
    """The address of the first link whose text matches, or None."""
    found = re.findall(r'<a [^>]*?href="([^"]*)"[^>]*>(.*?)</a>', source.partition("<main")[2])
    return next((html.unescape(address) for address, shown in found if re.fullmatch(words, text(shown))), None)


def jobs_in(source):
    return re.findall(r'href="/job\?id=([0-9a-f-]{36})', source.partition("<tbody>")[2])


def walk(get, address):
    """The sources of all pages of a list."""
    while address:
        yield (source := get(address))
        address = link(source, "Next page")


def end_all(cluster, outcome, reason=lambda _: "no"):
    cluster.run(cluster.store.settle([End(run.key, run.fence, outcome, reason=reason(run)) for run in begin(cluster)]))


@pytest.mark.tier("rest")
@on_every_store
def test_the_pages_of_each_list_have_each_row_once(user_store):
    with Client.open(user_store.url) as client:
        five = {}
        for name, outcome in {"ended": "succeeded", "dead": "dead", "live": None}.items():
            five[f"/runs?list={name}&"] = [client.submit(send(), tenant=tenant).id for tenant in "abcde"]
            end_all(user_store.cluster, outcome, lambda run: f"no {run.tenant}") if outcome else begin(
                user_store.cluster
            )
        hourly = [client.submit(send(), cron("0 0 * * *"), name=name).id for name in "abcde"]
        five |= {"/schedules?": hourly, "/runs?list=upcoming&": hourly}
    with reader(user_store.url) as get:
        five[link(get("/load"), r"5 of 0 0 \* \* \* UTC") + "&"] = hourly
        for address, ids in five.items():
            pages = [*walk(get, f"{address}limit=2")]
            assert sorted(job for each in pages for job in jobs_in(each)) == sorted(ids), address
            assert [re.search(r"5 \w+, (\d) on this page", each)[1] for each in pages] == ["2", "2", "1"]
            assert jobs_in(get(link(pages[-1], "First page"))) == jobs_in(pages[0])
            assert "after" in re.search(r'class="note bad[^>]*>(.*)', get(f"{address}after=nonsense"))[1]
        causes = [*walk(get, "/dead?limit=2")]
        assert "5 dead runs with 5 causes, 2 on this page" in causes[0]
        assert sorted(re.findall(r">no (\w)<", "".join(causes))) == [*"abcde"]
        assert "is not among them" in get("/spike?at=2020-01-01T00:00:00Z")
        assert "after=" not in link(get(link(get("/runs?limit=2"), "Next page")), "Dead 5")


@on(POSTGRES, "sqlite")
def test_figures_and_empty_lists_lead_to_their_rows(user_store):
    cluster = user_store.cluster
    cluster.run(cluster.store.announce([HandlerRow("send", "shop", "mail", {}, {})], ["mail"]))
    with Client.open(user_store.url) as client:
        dead = client.submit(send(), tenant="acme").id
        end_all(cluster, "dead")
        client.submit(Call("other", {}, "mail"), order_key="line")
        begin(cluster)
        client.submit_many([(Call("other", {}, "mail"), after(0))] * 2)
        client.submit(Call("other", {}, "mail"), order_key="line")
        client.submit(Call("other", {}, "mail"), after("1h"))
    with reader(user_store.url) as get:
        figures = re.findall(r'<dt>([^<]*)</dt><dd><a href="([^"]*)">(\d+)</a>', get("/"))
        assert {title: int(n) for title, _, n in figures if n != "0"} == {
            "Due": 2,
            "Running": 1,
            "Dead": 1,
            "Waiting behind an order key": 1,
            "All upcoming": 4,
        }
        assert [len(jobs_in(get(html.unescape(address)))) for _, address, _ in figures] == [int(n) for *_, n in figures]
        assert jobs_in(get(link(get("/handlers"), "send"))) == [dead]

        empty = get("/runs?tenant=acme")
        assert "Live 0 Ended 0 Dead 1 Upcoming 0" in text(empty)
        assert "Cancel everything that matches" in empty
        assert jobs_in(get(link(empty, "Dead has 1 match"))) == [dead]
        assert len(jobs_in(get(link(get("/runs?state=held"), "Live has 1 match in other states")))) == 1
        assert "Upcoming has" not in get("/runs?error=no"), "a list without that filter has no matches of it"
        assert "Cancel everything" not in get("/runs?tenant=nobody") + get("/runs?list=ended&tenant=acme")
        assert len(jobs_in(get(link(get("/dead?handler=other"), "Search the other lists")))) == 1


@on(POSTGRES, "sqlite")
def test_the_search_field_opens_a_job_or_shows_the_matches(user_store):
    with Client.open(user_store.url) as client:
        dead = client.submit(send(order={"number": "ORD-1234"}, note=ODD)).id
        end_all(user_store.cluster, "dead")
        keyed = client.submit(send(orders=[7, 1234]), after("1h"), key="invoice-7", order_key="line").id
        twins = [client.submit(send(), every("1h"), name="Nightly", tenant=tenant).id for tenant in ("Acme", "Bolt")]
        client.submit(send(), after("1h"), order_key="1234")
    with reader(user_store.url) as get:
        for exact in (keyed, "invoice-7", "line", keyed[:30]):
            assert "<title>Job" in (page := get(f"/find?q={exact}")), exact
            assert keyed in page
        found = get("/find?q=1234")
        assert sorted(jobs_in(found)) == sorted([dead, keyed])
        assert re.findall(r"<h2>(\w+)", found) == ["Dead", "Upcoming"]
        assert "<title>Job" in get(link(found, "open its job"))
        assert jobs_in(get(link(get("/find?q=ord-1234"), "Open this list"))) == [dead]
        assert set(jobs_in(get("/find?q=acm"))) == {twins[0]}
        assert "2 tenants have a job with this name" in (both := get("/find?q=Nightly"))
        assert set(jobs_in(both)) == {*twins}
        assert "Dead 1 match" in text(get(f"/find?q={quote(ODD)}"))
        assert "No job or run matches" in get("/find?q=nothing")
        assert 'value="a' in (refused := get(f"/find?q={'a' * 1001}"))
        assert "mistake" in refused
        assert "Other text is searched for" in get("/find")


DEATHS = """
insert into rota.dead (job_id, scheduled_for, part, queue, handler, args, attempt, losses, due_at, claimed_at, died_at, reason)
select gen_random_uuid(), at, 0, 'mail', 'send', '{}', 1, 0, at, at, at, case when n > 240 then 'old' else 'new' end
from generate_series(1, 250) n, lateral (select now() - n * interval '1 s' as at) x
"""


@on(POSTGRES)
def test_the_causes_of_many_dead_runs_are_lower_bounds_and_lead_to_older_ones(user_store, monkeypatch):
    monkeypatch.setattr("rota.sched.store.postgres.reading.search.RECENT", 200)
    user_store.sql(DEATHS)
    with reader(user_store.url) as get:
        first = get("/dead")
        assert ("Each number is a lower bound" in first, "At least" in first, ">old<" in first) == (True, True, False)
        older = get(link(first, "Count older dead runs"))
        assert link(older, "Count older dead runs") is None
        assert len(jobs_in(get(link(older, "10")))) == 10
        counted = [re.search(r"At least ([\d,]+) dead runs", each)[1] for each in (first, older)]
        assert sum(int(each.replace(",", "")) for each in counted) == 250


@on(POSTGRES)
def test_the_search_field_says_where_it_has_stopped_and_goes_on(user_store, monkeypatch):
    monkeypatch.setattr("rota.sched.store.postgres.reading.search.RECENT", 20)
    user_store.sql(DEATHS)
    user_store.sql("""update rota.dead set args = '{"order": 1234}' where reason = 'old'""")
    with reader(user_store.url) as get:
        first = get("/find?q=1234")
        assert "Dead: The search has not ended: it has read about 20 rows, up to 2" in text(first)
        pages = [first]
        while onward := link(pages[-1], "Search on"):
            pages.append(get(onward))
        assert sum(len(jobs_in(each)) for each in pages) == 10
        assert "The search has covered all lists." in pages[-1]
        rest = get(link(get("/runs?list=dead&search=1234"), "Search on"))
        assert (len(jobs_in(rest)), "This is the end of the list" in rest, 'class="still"' in rest) == (10, True, True)
        assert "Dead may have matches : its search has not ended" in text(get("/runs?search=1234"))


LATE = """
insert into rota.late (id, job_id, scheduled_for, deadline_at, handler, queue, ticks, overdue, reported_at)
select gen_random_uuid(), gen_random_uuid(), now(), now(), 'send', 'mail', 1, false, now() from generate_series(1, {})
"""


@on(POSTGRES)
@pytest.mark.parametrize(("late", "shown", "words"), [(7, 7, "7 late runs"), (101, 100, "At least 100 late runs")])
def test_the_first_screen_has_the_late_runs_and_says_if_there_may_be_more(user_store, late, shown, words):
    user_store.sql(LATE.format(late))
    with reader(user_store.url) as get:
        first = get("/")
    assert (first.count("missed its deadline"), f"<summary>{words} in all" in first) == (shown, True)
