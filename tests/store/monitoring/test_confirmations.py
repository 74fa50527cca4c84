"""What the screens say before an action, after a mistake, and about paused schedules and the parents of children."""

import html
import re
from urllib.parse import urlencode

import pytest
from rota import App, Call, Context, after, every
from rota.cli.render.output import when
from rota.cli.web.formats import code
from rota.sched.base.durations import shifted
from rota.sched.base.ids import short

from tests.store.monitoring.test_filters_in_interfaces import top
from tests.store.monitoring.test_screens import ODD, page, send, text
from tests.store.steps import test_steps_interfaces
from tests.store.steps.test_children import child, children, settle
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")
shop, said = test_steps_interfaces.shop, test_steps_interfaces.said


@pytest.fixture
def shown(shop, monkeypatch):
    if shop.user_store.url.startswith("sqlite"):  # the console opens a store of its own, which needs the same clock
        monkeypatch.setattr("rota.sched.store.sql.base.Base.adjust", shop.user_store.store.adjust)
    return lambda path, **query: page(shop.user_store.url, path, urlencode(query))


def button(source):
    return re.search(r'<button class="([^"]*)">([^<]*)</button>', source).groups()


def dead_parent(shop, number):
    """A job whose first child is dead, and whose other children have succeeded."""

    def part(n: int, note: str):
        if n in shop.failing:
            raise KeyError(n)

    def flow(ctx: Context):
        ctx.step("before", lambda: 1)
        ctx.call_all("parts", [handler.call(n, ODD) for n in range(number)])

    handler, shop.failing = child(shop, part), {0}
    job = shop.submit(flow)
    settle(shop)
    return job


def test_a_confirmation_has_the_filters_the_counts_and_a_button_that_says_what_it_does(shop, shown):
    for tenant in ("a", "a", "b"):
        shop.client.submit(send(), after("1h"), tenant=tenant)
    shop.client.submit(Call("other", {}, "mail"), after("1h"))
    shop.client.submit(send(), every("1h"), name="hourly")
    source = shown("/do", do="cancel", list="upcoming", tenant="")
    assert button(source) == ("primary danger", "Cancel 4 jobs")
    assert all(each in text(source) for each in ("No filter is in force", "3 send 1 other", "leaves out 1 schedule"))
    source = shown("/do", do="cancel", list="upcoming", tenant="a")
    assert ("Filters tenant: a Handlers 2 send" in text(source), button(source)[1]) == (True, "Cancel 2 jobs")
    assert 'href="/runs?list=upcoming&amp;tenant=a">Back' in source
    assert button(shown("/do", do="cancel", id="hourly")) == ("primary danger", "Cancel this schedule")
    assert ">Cancel<" not in shown("/job", id="hourly")
    assert 'name="every" value="1h"' in shown("/do", do="update", id="hourly")


def test_top_says_what_a_key_will_do(shop):
    dead_parent(shop, 1)
    asked = " ".join(top(shop.client, {"handler": "part"}, "4", "x"))
    assert all(each in asked for each in ("Discard 1 run?", "never run again", "--handler=part"))


def test_a_mistake_returns_its_form(shop, shown):
    mistakes = [(path, "arg", "oops") for path in ("/runs", "/dead", "/schedules", "/load")]
    for path, name, value in [
        *mistakes,
        ("/runs", "since", "oops"),
        ("/dead", "job", "oops"),
        ("/load", "jitter", "oops"),
    ]:
        source = shown(path, **{name: value})
        assert (f'name="{name}" value="oops"' in source, "oops" in text(source)) == (True, True), (path, name)
    assert 'name="handler" value="x"' in shown("/handlers", handler="x", limit="0")
    assert 'name="q" value="oops"' in shown("/job", id="oops")
    for name, error in (("since", "oops"), ("tenant", "nothing matches")):
        source = shown("/do", do="cancel", list="live", **{name: "oops"})
        assert (f'name="{name}" value="oops"' in source, error in text(source)) == (True, True)


@pytest.mark.parametrize(("misfire", "at_once"), [("run_latest", True), ("skip", False)])
def test_a_paused_schedule_says_when_it_would_run_next(shop, shown, said, misfire, at_once):
    shop.client.submit(send(), every("1h", misfire=misfire), name="hourly")
    shop.client.pause("hourly")
    shop.cluster.testbed.pass_time(2.5 * 3600)
    missed = shop.client.get("hourly").job["next_run_at"]
    following = shifted(missed, 2 * 3600)
    pages = [
        text(shown("/job", id="hourly")).partition("Gaps")[0],
        text(shown("/schedules")),
        text(shown("/runs", list="upcoming")),
    ]
    lists = [said("jobs"), " ".join(top(shop.client, {}, "2"))]
    for each in (*pages, *lists, said("show", "hourly")):
        assert (missed[11:19] in each, "at the resume" in each) == (False, at_once), each
        assert following[11:19] in each or (at_once and each in lists), each
    explained = shop.client.explain("hourly")[0].text
    assert (when(following) in explained, "1 missed tick" in explained) == (True, at_once)
    assert f"{'1 run starts' if at_once else '0 runs start'} at once" in text(shown("/do", do="resume", id="hourly"))


def test_a_parent_lists_its_children_and_counts_those_that_a_redrive_repeats(shop, shown, monkeypatch):
    job = dead_parent(shop, 8)
    source, ids = shown("/job", id=job.id), children(shop, job)
    for n, each in enumerate(ids):
        assert re.search(rf'part {short(each)} \{{"n": {n}, .*?\}} {"succeeded" if n else "dead"}', text(source))
    assert "`" not in re.sub("(?s)<pre>.*?</pre>", "", source)  # a traceback stays as it is
    questions = [
        page(shop.user_store.url, "/do", html.unescape(connection))
        for connection in re.findall(r'href="/do\?(do=redrive-from[^"]*)"', source)
    ]
    for question, steps in zip(
        questions, ("2 steps run again: 'before', 'parts'", "1 step runs again: 'parts'"), strict=True
    ):
        assert f"{steps}. 7 finished children would run again, of 8 in all" in text(question)
    assert "1 dead, 7 succeeded. Those that have succeeded do not" in text(shown("/do", do="redrive", id=job.id))
    monkeypatch.setattr("rota.cli.web.batches.SHOWN", 3)
    source, listed = shown("/job", id=job.id), []
    while connection := re.search(r'href="/members\?([^"]*)">(Show all|Next members)', source):
        source = page(shop.user_store.url, "/members", html.unescape(connection[1]))
        listed += re.findall(r'<tr><td><a href="/job\?id=([^"]*)"', source)
    assert listed == ids


def test_a_dead_parent_says_that_its_child_has_succeeded_since(shop, shown, said):
    job = dead_parent(shop, 2)

    def everywhere():
        pages = (shown("/job", id=job.id), shown("/runs", list="dead"), shown("/"))
        return [*map(text, pages), said("show", job.id), said("explain", job.id), said("dead")]

    assert not any("has since" in each for each in everywhere())
    shop.failing.clear()
    shop.client.redrive(children(shop, job, state="dead")[0])
    assert all("child has since been redriven" in each for each in everywhere())
    settle(shop)
    for each in everywhere():
        assert ("child has since succeeded, and this run needs a redrive" in each, "is dead" in each) == (True, False)
    assert shop.client.get(job).steps[-1]["children"]["states"] == {"succeeded": 2}
    shop.client.redrive(job)
    assert settle(shop) == ["succeeded"]


def test_a_reason_has_no_raw_backticks_or_times(user_store):
    assert code("see `rota explain # for more") == "see <code>rota explain #</code> for more"
    at = "2026-11-30T02:00:00.000000Z"
    assert code(f"<b> through {at}, run 7c0e@{at}: `rota show 7c0e@{at}` {ODD[:4]}") == (
        "&lt;b&gt; through 2026-11-30 02:00:00 UTC, run 7c0e of 2026-11-30 02:00:00 UTC: "
        f"<code>rota show 7c0e@{at}</code> &lt;img"
    )


def test_a_confirmation_says_that_a_deploy_undoes_the_change_of_a_declared_schedule(shop, shown):
    app = App("mailer")
    app.schedule("digest", send(), every("1h"))
    shop.client.apply(app)
    own = shop.client.submit(send(), every("1h"), name="own")
    says = "App mailer declares schedule digest, so the next deploy or restart of a worker undoes this"
    assert f"{says} cancel" in text(shown("/do", do="cancel", id="digest"))
    assert f"{says} change" in text(shown("/do", do="update", id="digest"))
    ticked = {f"row:{each}": "scheduled" for each in (own.id, shop.client.get("digest").id)}
    assert text(shown("/do", do="cancel", rows="upcoming", **ticked)).count("next deploy") == 1
    assert "next deploy" not in text(shown("/do", do="pause", id="digest"))
