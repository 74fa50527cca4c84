"""The page of a job says what is true, and leads to all of the job's gaps, steps, signals, runs and children."""

import html
import re
from urllib.parse import parse_qsl

import pytest
from rota import CancelledRun, Context, Retry, every
from rota.cli.web import gaps
from rota.sched.base.ids import short
from rota.sched.model.approvals import Asking, ToolCall
from rota.workers.execution.adapters import AdaptedRun

from tests.store.monitoring import test_confirmations
from tests.store.monitoring.test_screens import send, text
from tests.store.steps.test_children import child, settle
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")
shop, said, shown = test_confirmations.shop, test_confirmations.said, test_confirmations.shown


def link(source, words):
    """The path and the query of the link with these words, or None."""
    found = re.search(f'href="([^"?]*)\\?([^"]*)">{words}', source)
    return found and (found[1], dict(parse_qsl(html.unescape(found[2]))))


def pages(shown, source, words):
    """A page, and all pages to which the link with these words leads, one after the other."""
    yield source
    while following := link(source, words):
        yield (source := shown(following[0], **following[1]))


def paused_for(shop, ticks):
    """A schedule that has missed this many ticks in a pause."""
    job = shop.client.submit(send(), every("1h", misfire="skip"), name="hourly")
    shop.client.pause("hourly")
    shop.cluster.testbed.pass_time((ticks + 0.5) * 3600)
    shop.client.resume("hourly")
    shop.cluster.claim(shop.cluster.join())
    return job


def offered(source):
    """The options of the page's buttons Backfill."""
    return [dict(parse_qsl(html.unescape(each))) for each in re.findall(r'/do\?(do=backfill[^"]*)"', source)]


@pytest.mark.parametrize("ticks", [803, 2500])
def test_the_gaps_have_every_tick_of_a_long_pause(shop, shown, ticks):
    paused_for(shop, ticks)
    source = shown("/job", id="hourly")
    assert f"Gaps {ticks:,} ticks were missed" in text(source)
    (button,) = offered(source)
    assert len(shop.client.backfill("hourly", button["from"], button["to"], dry_run=True).runs) == ticks


def test_a_search_for_gaps_that_stops_says_so_and_goes_on(shop, shown, monkeypatch):
    monkeypatch.setattr(gaps, "PORTION", 10)
    monkeypatch.setattr(gaps, "MOST", 40)
    job = paused_for(shop, 95)
    found = [*pages(shown, shown("/job", id="hourly"), "Search earlier ticks")]
    assert "At least 40 ticks were missed" in text(found[0])
    assert [int(each["count"]) for source in found for each in offered(source)] == [40, 40, 15]
    (latest,) = offered(found[0])
    shop.client.backfill("hourly", latest["from"], latest["to"])
    source = shown("/job", id="hourly")
    assert all(each in text(source) for each in ("no missed tick", "has not searched", "shows 20 live runs of 40"))
    assert link(source, "All live runs") == ("/runs", {"list": "live", "job": job.id})
    found = pages(shown, source, "Search earlier ticks")
    assert sum(int(each["count"]) for source in found for each in offered(source)) == 55
    assert "oops" in text(shown("/gaps", id="hourly", until="oops"))
    assert "no missed tick" in text(shown("/gaps", id="hourly", until="0100-01-01"))


def test_every_step_and_signal_can_be_reached(shop, shown, said):
    def flow(ctx: Context):
        for n in range(120):
            ctx.step(f"step-{n}", lambda: 1)
        ctx.wait_for("go")

    job = shop.submit(flow)
    assert shop.run() == ["sleep"]
    for n in range(100):
        shop.client.signal(job, f"signal-{n}")
    assert shop.client.get(job).earlier == ["steps"]
    shop.client.signal(job, "signal-100")
    assert "Only the latest signals are shown" in said("show", job.id)
    whole = "".join(pages(shown, shown("/job", id=job.id), "Show earlier"))
    for kind, number in (("step", 120), ("signal", 101)):
        assert sorted(map(int, re.findall(rf"<td><b>{kind}-(\d+)</b>", whole))) == [*range(number)]
    assert "skip is 'x', not a number" in text(shown("/job", id=job.id, skip="x"))


def test_a_signal_that_nothing_awaits_is_not_just_sent(shop, shown, said):
    job = shop.submit(lambda ctx: ctx.wait_for("approved"), handler={"name": "waits"})
    assert "the job waits for no signal. Rota keeps it" in said("signal", job.id, "early", "1")
    shop.run()
    assert "command sends" not in shown("/job", id=job.id)
    assert "The run waits for signal 'approved'." in text(shown("/do", do="signal", id=job.id))
    mistyped = said("signal", job.id, "aproved", "true")
    assert "Nothing awaits 'aproved' now: the job waits for signal 'approved'" in mistyped
    assert said("signal", job.id, "approved", "true").strip().endswith("with the value true")


def test_a_call_that_needs_an_approval_has_its_buttons(shop, shown):
    async def agent(ctx: Context):
        calls = [ToolCall(name, name, name, {}, "approvals") for name in ("pay", "ship")]
        await AdaptedRun(ctx).await_answers("token", 3600, Asking(calls, lambda _: None))

    job = shop.submit(agent)
    shop.run()
    shop.client.approve(job, next(each.id for each in shop.client.approvals() if each.tool == "pay"))
    source = shown("/job", id=job.id)
    assert re.findall(r"Call of (\w+) : Approve Deny", text(source)) == ["ship"]
    path, query = link(source, "Deny")
    assert "Deny the call of ship" in text(shown(path, **query))


@pytest.mark.parametrize("state", ["dead", "succeeded"])
def test_a_clean_up_shows_how_it_has_ended(shop, shown, state):
    def undo(run: CancelledRun):
        if state == "dead":
            raise KeyError("no refund")

    def book(ctx: Context):
        ctx.wait_for("go")

    undo = shop.app.handler(retry=Retry(attempts=1))(undo)
    job = shop.submit(book, handler={"on_cancel": undo})
    shop.run()
    shop.client.cancel(job)
    settle(shop)
    source, clean_up = shown("/job", id=job.id), shop.client.get(job).clean_up
    assert f"Clean-up {short(clean_up)} {state}" in text(source)
    assert ('<li class="bad"><strong>Dead clean up' in source, "no refund" in source) == (state == "dead",) * 2
    (reason,) = (each for each in shop.client.explain(job) if each.code.endswith("clean_up"))
    assert reason.remedy.startswith("rota redrive" if state == "dead" else "rota show")


def test_a_dead_child_comes_first_and_its_redrive_names_its_dead_parent(shop, shown):
    def part(n: int):
        if n == 52:
            raise KeyError(n)

    def flow(ctx: Context):
        ctx.call_all("parts", [handler.call(n) for n in range(53)])

    handler = child(shop, part)
    job = shop.submit(flow)
    settle(shop)
    source = shown("/job", id=job.id)
    rows = source.partition("<th>Child</th>")[2].partition("</table>")[0].split("<tr><td>")[1:]
    assert (len(rows), '{"n": 52} dead' in text(rows[0])) == (50, True)
    path, query = link(source, "1 dead")
    assert '{"n": 52} dead' in text(shown(path, **query))
    dead = re.search(r'id=([^"]*)"', rows[0])[1]
    assert "in step parts dead" in text(shown("/job", id=dead))
    assert f"1 dead parent stays dead: flow {short(job.id)}." in text(shown("/do", do="redrive", id=dead))
    assert "1 dead parent stays dead" in shown("/do", do="redrive", list="dead", handler="part")
    for both in ({"id": job.id}, {"list": "dead"}):
        source = shown("/do", do="redrive", **both)
        assert ("<h1>Redrive" in source, "stays dead" in source) == (True, False)
