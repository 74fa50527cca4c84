"""What the confirmation of a bulk action counts, and how the command takes its rows."""

import asyncio
import re

import pytest
from rota import Context, after
from rota.cli.web import server
from rota.cli.web.access import Access
from rota.cli.web.selections import Selection
from rota.sched.node.settings import Settings
from starlette.testclient import TestClient

from tests.store.monitoring import test_confirmations
from tests.store.monitoring.test_confirmations import button, dead_parent
from tests.store.monitoring.test_screens import send, text
from tests.store.steps.test_children import child, settle
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")
shop, said, shown = test_confirmations.shop, test_confirmations.said, test_confirmations.shown


def test_a_cancel_counts_the_children_and_the_jobs_that_need_its_rows(shop, shown):
    def part(ctx: Context, n: int):
        ctx.sleep("nap", "1h")

    def flow(ctx: Context):
        ctx.call_all("parts", [handler.call(n) for n in range(3)])

    handler = child(shop, part)
    parent = shop.submit(flow)
    settle(shop)
    shop.client.submit(send(), needs=[parent])
    page = text(shown("/do", do="cancel", list="upcoming", handler="flow"))
    assert "3 more members and children go with them, which makes 4 in all" in page
    assert "1 other job needs them, and ends too" in page
    everything = shown("/do", do="cancel", list="live")
    assert (button(everything)[1], "more members" in everything) == ("Cancel 5 jobs and runs", False)


def test_a_redrive_counts_the_dead_children_and_a_cancel_of_dead_runs_alone_is_a_discard(shop, shown):
    dead_parent(shop, 2)
    assert "1 more dead member or child goes with them" in text(shown("/do", do="redrive", list="dead", handler="flow"))
    assert button(shown("/do", do="cancel", list="live"))[1] == "Discard 2 runs"


def test_a_long_count_says_how_far_it_is_and_then_asks(shop, monkeypatch):
    shop.client.submit(send(), after("1h"))
    read, going = Selection.read, asyncio.Event()

    async def slow(*args):
        await read(*args)
        await going.wait()

    monkeypatch.setattr(Selection, "read", slow)
    monkeypatch.setattr(server, "PATIENCE", 0.01)
    with TestClient(
        server.console(Settings(store=shop.user_store.url), Access("127.0.0.1")), "http://localhost"
    ) as web:
        answer = web.get("/do?do=cancel&list=upcoming")
        assert re.search("has found [01] jobs and runs so far", answer.text)
        web.portal.call(going.set)
        while answer.url.path == "/counting":
            answer = web.get(str(answer.url))
        assert button(answer.text)[1] == "Cancel 1 job"
        assert "select them again" in web.get("/do?selection=forgotten").text


@pytest.mark.tier("core")
def test_cancel_takes_jobs_from_stdin_and_refuses_an_empty_one(shop, monkeypatch, said, capsys):
    ids = [shop.client.submit(send(), after("1h"), key=f"k{n}").id for n in range(5)]
    monkeypatch.setattr("sys.stdin", iter(["\n"]))
    with pytest.raises(SystemExit, match="2"):
        said("cancel", "--all", "-")
    assert "stdin, which is empty" in capsys.readouterr().err
    monkeypatch.setattr("sys.stdin", iter([f"{ids[0]}\r\n", "k1\n", "\n", f"{ids[2]}\n", ids[3]]))
    assert said("cancel", "-").count("job ended") == 4
    assert [row["id"] for row in shop.client.jobs()] == ids[4:]
