"""The screens and the pane that show what workers count, on every store."""

import asyncio
import time

from rota import Client
from rota.cli.top.panes import Top
from rota.cli.web.access import Access
from rota.cli.web.server import console
from rota.sched.member.settings import Settings
from rota.sched.member.trends import Trends
from rota.sched.model.names import HandlerRow

from tests.store.stores import on_every_store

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
def test_the_figures_outlive_their_workers_and_text_stays_text(place):
    house, store = place.house, place.store
    assert "No worker has announced a handler" in page(place.url, "/handlers")
    house.run(store.announce([HandlerRow("idle", "shop", "mail", {}, {})], ["mail"]))
    house.run(store.leave(house.join("worker"), report(7200, 0.1)))
    house.run(store.beat(house.join("worker"), report(0, 3)))
    house.run(store.beat(house.join("worker"), {"running": 1}))  # of an earlier release
    with Client.open(place.url) as client:
        found = [(row["handler"], row["changes"], row["day"]["attempts"]) for row in client.handler_figures()]
        assert found == [("charge", ["slower"], 12), (ODD, [], 12), ("idle", [], 0)]
        top = Top(client, place.url, {"handler": "shop.charge"})
        top.press("6")
        top.refresh()
        _, line, empty, *_ = (each.plain for each in top.lines(140, 9))
        assert (line.split()[:2], "slower (before" in line, empty) == (["charge", "6/h"], True, "")
        assert "slower" in top.lines(80, 9)[1].plain
    handlers, queues = page(place.url, "/handlers"), page(place.url, "/queues")
    assert handlers.index(">charge<") < handlers.index("slower (before") < handlers.index(">idle<")
    assert "the delay of queue mail" in queues
    for each in (handlers, queues, page(place.url, "/handlers", "handler=%22%3E%3Cimg+src%3Dx%3E")):
        assert "<img" not in each
        assert "&lt;img src=x&gt;" in each
    assert ">idle<" not in page(place.url, "/handlers", "handler=charge")
