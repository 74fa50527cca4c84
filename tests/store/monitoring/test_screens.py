"""The screens of the console on every store, without a browser, and how much they read of Postgres."""

import asyncio
import html
import re
import time

from rota import AsyncClient, Client, after, every
from rota.cli.top.top import Top
from rota.cli.web.access import Access
from rota.cli.web.formats import plain
from rota.cli.web.server import console
from rota.sched.base.ids import short
from rota.sched.model.attempts import End, entry
from rota.sched.model.backfill import Backfill
from rota.sched.model.edits import Cancel
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from rota.sched.node.settings import Settings
from rota.sched.node.trends import Trends
from rota.sched.store.common.backfill import next_batch
from rota.sched.store.postgres.jobs import needs

from tests.store.stores import POSTGRES, on, on_every_store
from tests.waiting import until

ODD = "<img src=x>\"'&"


def page(url, path, query=""):
    async def get():
        web, sent = console(Settings(store=url), Access("127.0.0.1")), []

        async def send(message):
            sent.append(message.get("body", b"").decode())

        async with web.router.lifespan_context(web):
            request = {"method": "GET", "path": path, "query_string": query.encode()}
            await web({"type": "http", "headers": [(b"host", b"localhost")], **request}, None, send)
        return "".join(sent)

    return asyncio.run(get())


def report(ago, seconds):
    trends = Trends(lambda: time.time() - ago)
    trends.ran(["charge", ODD] * 6, [seconds, 0.01] * 6)
    trends.failed(ODD, dead=True)
    trends.started(["mail", ODD], [seconds, 0.01])
    return {"trends": {"app": "shop", **trends.packed()}}


@on_every_store
def test_the_figures_outlive_their_workers_and_text_stays_text(user_store):
    cluster, store = user_store.cluster, user_store.store
    assert "No worker has announced a handler" in page(user_store.url, "/handlers")
    cluster.run(store.announce([HandlerRow("idle", "shop", "mail", {}, {})], ["mail"]))
    cluster.run(store.leave(cluster.join("worker"), report(7200, 0.1)))
    cluster.run(store.beat(cluster.join("worker"), report(0, 3)))
    cluster.run(store.beat(cluster.join("worker"), {"running": 1}))  # of an earlier release
    with Client.open(user_store.url) as client:
        found = [(row["handler"], row["changes"], row["day"]["attempts"]) for row in client.handler_figures()]
        assert found == [("charge", ["slower"], 12), (ODD, [], 12), ("idle", [], 0)]
        top = Top(client, user_store.url, {"handler": "shop.charge"})
        top.press("6")
        assert top.lines(140, 9)[1].plain == "loading"
        top.refresh()
        _, line, empty, *_ = (each.plain for each in top.lines(140, 9))
        assert (line.split()[:2], "slower (before" in line, empty) == (["charge", "6/h"], True, "")
        assert "slower" in top.lines(80, 9)[1].plain
    handlers, queues = page(user_store.url, "/handlers"), page(user_store.url, "/queues")
    assert handlers.index(">charge<") < handlers.index("slower (before") < handlers.index(">idle<")
    assert "the delay of queue mail" in queues
    for each in (handlers, queues, page(user_store.url, "/handlers", "handler=%22%3E%3Cimg+src%3Dx%3E")):
        assert "<img" not in each
        assert "&lt;img src=x&gt;" in each
    one = page(user_store.url, "/handlers", "handler=charge")
    assert (">idle<" in one, '<option value="idle">' in one, "The last 24 hours" in handlers) == (False, True, False)
    assert len(re.findall(r"<title>\d\d:00 UTC: 6 attempts, 0 failed</title>", one)) == 2


def send(**args):
    return Call("send", args, "mail")


def begin(cluster):
    return cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))


def text(source):
    assert "<img" not in source
    assert not re.search(r">\s*\?\s*<", source), "a value could not be formatted"
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", source)).split())


@on_every_store
def test_lists_show_their_rows_and_offer_the_tenants_beyond_their_page(user_store):
    cluster = user_store.cluster
    with Client.open(user_store.url) as client:
        for name in ("live", "ended", "dead", "upcoming"):
            for tenant in (f"{name}-1", f"{name}-2"):
                client.submit(send(), after("1h" if name == "upcoming" else 0), tenant=tenant)
        client.submit(send(), every("1h"), name="hourly", tenant="hourly")
    kinds = {"ended": "succeeded", "dead": "dead"}
    ends = [(run, kinds.get(run.tenant[:-2])) for run in begin(cluster)]
    cluster.run(cluster.store.settle([End(run.key, run.fence, kind, reason="no") for run, kind in ends if kind]))

    def offered(path, query):
        return re.findall(
            'value="([^"]*)"',
            page(user_store.url, path, query).partition('id="known-tenant"')[2].partition("</datalist")[0],
        )

    for name in ("live", "ended", "dead"):
        assert offered("/runs", f"list={name}&limit=1") == [f"{name}-1", f"{name}-2"]
    assert offered("/runs", "list=upcoming&tenant=nobody") == ["hourly", "upcoming-1", "upcoming-2"]
    assert re.search(r"dead mail dead-1 1 \d.* ago no ", text(page(user_store.url, "/runs", "list=dead")))
    for name in ("live", "ended", "upcoming"):
        assert f"mail {name}-1" in text(page(user_store.url, "/runs", f"list={name}"))
    assert offered("/dead", "") == ["dead-1", "dead-2"]
    assert offered("/schedules", "") == offered("/load", "") == ["hourly"]


@on_every_store
def test_a_batch_names_its_members_in_each_state(user_store):
    cluster = user_store.cluster
    with Client.open(user_store.url) as client:
        later = client.submit(send(city="later"), after("1h"))
        job = client.submit(send(), needs=[later, *(send(city=city) for city in ("Łódź", ODD, "Oslo", "Rome"))]).id
        runs = {run.key.job_id: run for run in begin(cluster)}
        _, done, dead, again, _ = (runs.get(member.job_id) for member in client.members(job))
    error = '{"type": "OSError", "message": "busy"}'
    ends = [End(done.key, done.fence, "succeeded"), End(dead.key, dead.fence, "dead", reason=ODD)]
    cluster.run(cluster.store.settle([*ends, End(again.key, again.fence, "retry", error=error, seconds=3600)]))
    shown = text(page(user_store.url, "/job", f"id={job}"))
    rows = [
        f'send {short(later.id)} {{"city": "later"}} scheduled',
        '"Łódź"} succeeded',
        f"}} dead {ODD}",
        '"Oslo"} retrying OSError: busy',
    ]
    assert [each for each in ("1 of 5 have succeeded", '"Rome"} running', *rows) if each not in shown] == []
    for state, row in zip(("scheduled", "succeeded", "dead", "retrying"), rows, strict=True):
        shown = text(page(user_store.url, "/members", f"id={job}&state={state}"))
        assert [each for each in rows if each in shown] == [row]
    assert "No member matches" in page(user_store.url, "/members", f"id={job}&state=held")
    assert "has no members" in page(user_store.url, "/members", f"id={later.id}")

    async def retry():
        async with AsyncClient.open(user_store.url) as client:
            return await client.retry(again.key)

    assert asyncio.run(retry()) == [again.key]
    assert [run.key for run in begin(cluster)] == [again.key]


@on_every_store
def test_a_schedule_offers_the_backfill_of_its_gaps(user_store):
    cluster = user_store.cluster
    with Client.open(user_store.url) as client:
        job, scheduler = client.submit(send(), every("1s", misfire="run_all"), name="often").id, cluster.join()
        run, *_ = until(lambda: cluster.claim(scheduler), "a tick")
    cluster.change(f"{job}@{run.scheduled_for}", Cancel("overlap=cancel_other", ODD))  # a person's cancel leaves no gap
    shown = page(user_store.url, "/job", "id=often")
    assert re.search(f"1 tick was missed .* cancelled: .*{ODD} Backfill", text(shown))
    (question,) = re.findall(r'href="/do\?(do=backfill[^"]*)"', shown)
    assert f"from {plain(run.scheduled_for)} to {plain(run.scheduled_for)}" in text(
        page(user_store.url, "/do", html.unescape(question))
    )
    with Client.open(user_store.url) as client:
        client.update("often", every("1h"))
    assert "1 tick was missed" in page(user_store.url, "/job", "id=often")


def buffers(cluster, statement, values):
    connection = cluster.connection.driver_connection()
    (((found,),),) = connection.execute(f"explain (analyze, buffers, format json) {statement}", values).fetchall()
    return found["Plan"]["Shared Hit Blocks"] + found["Plan"]["Shared Read Blocks"]


@on(POSTGRES)
def test_the_count_of_a_batch_reads_fewer_pages_than_it_has_members(user_store):
    cluster, prefix = user_store.cluster, user_store.cluster.job().id[:24]
    jobs = [cluster.job(id=f"{prefix}{n:012x}") for n in range(1000)]
    cluster.submit(*jobs)
    with Client.open(user_store.url) as client:
        job = client.submit(send(), needs=[each.id for each in jobs]).id
    claimed = cluster.claim(cluster.join(), 500)
    assert buffers(cluster, needs.STATES, {"waiter": job, "named": 5}) < 1000
    runs = cluster.begin(cluster.join("worker"), *claimed)
    cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded") for run in runs]))  # no scheduler notes this
    assert buffers(cluster, needs.STATES, {"waiter": job, "named": 5}) < 1000
    assert cluster.shown(job).needs["states"] == {"succeeded": len(runs), "scheduled": 1000 - len(runs)}


@on(POSTGRES)
def test_only_a_glance_at_the_gaps_leaves_earlier_history_unread(user_store):
    cluster = user_store.cluster
    (job,) = cluster.submit(cluster.job(when=every("1h")))
    cluster.testbed.pass_time(3601)
    (tick,) = (run.scheduled_for for run in cluster.claim(cluster.join()))
    cluster.cancel(job.id, tick)
    cluster.testbed.sql("update rota.history set ended_at = scheduled_for - interval '1 ms'")  # the clock was set back

    def reasons(**options):
        found, _ = cluster.run(
            next_batch(user_store.store, Backfill(job.id, tick, tick, "ann", still_wanted=True, **options))
        )
        return [gap.reason for gap in found.gaps]

    assert reasons(dry=True, glance=True) == ["unknown"]
    assert reasons(dry=True) == reasons(glance=True) == ["cancelled"]


@on_every_store
def test_a_run_that_has_begun_before_is_marked_as_returned(user_store):
    cluster = user_store.cluster
    cluster.submit(cluster.job(), cluster.job())
    first = begin(cluster)
    assert [run.returned for run in first] == [False, False]
    ends = [
        End(run.key, run.fence, kind, error=entry(1, kind, "later"), redispatch=True)
        for run, kind in zip(first, ("snooze", "release"), strict=True)
    ]
    cluster.run(cluster.store.settle(ends))
    assert [(run.attempt, run.returned) for run in begin(cluster)] == [(1, True)] * 2


@on_every_store
def test_the_question_names_the_ticked_rows(user_store):
    with Client.open(user_store.url) as client:
        hourly, other = (client.submit(send(), every("1h"), name=name).id for name in ("hourly", "other"))
    question = text(page(user_store.url, "/do", f"do=cancel&rows=upcoming&row:{hourly}=scheduled"))
    assert ("Cancel 1 job" in question, "send hourly" in question, "send other" in question) == (True, True, False)
    assert "is not a row of a list" in page(user_store.url, "/do", f"do=cancel&rows=upcoming&row:{other[:8]}=scheduled")
