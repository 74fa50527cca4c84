"""Every filter selects the same in every method, command and screen, on every store.

The store has two sides, which differ in everything that a filter can select. Each side has one row of each kind.
"""

import asyncio
import gzip
import html
import json
import re
import shlex
from contextlib import redirect_stdout, suppress
from io import StringIO
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlencode

import pytest
import typer
from rota import AsyncClient, Call, Client, NotFound, UsageError, every
from rota.cli import actions, common
from rota.cli.main import app
from rota.cli.options import options_for
from rota.cli.top.top import Top
from rota.cli.web.access import Access
from rota.cli.web.server import console
from rota.sched.base.durations import rfc3339
from rota.sched.client import lists
from rota.sched.gateway import commands as amqp
from rota.sched.model.access import Right
from rota.sched.model.attempts import End
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.names import HandlerRow
from rota.sched.model.order import LineEntry
from rota.sched.model.steps import Wait
from rota.sched.node.settings import Settings
from rota.sched.store.common.steps import decide
from rota.sched.store.sql import tables
from rota.sched.store.transaction import Query, transaction
from rota.sched.timing.schedule import Once

from tests.schedule import repeat
from tests.store.stores import POSTGRES, on, on_every_store

COMMANDS = typer.main.get_command(app)
FILTERS = {"job": JOB_FILTERS, "live": LIVE_FILTERS, "ended": LIVE_FILTERS, "dead": RUN_FILTERS}
METHODS = {
    "job": [("jobs", {}), ("jobs", {"limit": 9}), ("schedules", {}), ("schedules", {"recent": True})],
    "live": [("runs", {}), ("runs", {"state": "retrying", "recent": True})],
    "ended": [("runs", {"history": True}), ("runs", {"state": "cancelled", "recent": True})],
    "dead": [("dead", {}), ("dead", {"recent": True}), ("runs", {"state": "dead"})],
}
LINES = {
    "job": ["jobs", "jobs --schedules", "cancel --state scheduled --schedules --dry-run"],
    "live": ["runs", "cancel --state retrying --dry-run"],
    "ended": ["runs --history", "runs --state cancelled"],
    "dead": ["dead", "runs --state dead", "redrive --dry-run", "discard --dry-run"],
}
SCREENS = {
    "job": ["/schedules?", "/runs?list=upcoming&"],
    "live": ["/runs?"],
    "ended": ["/runs?list=ended&"],
    "dead": ["/runs?list=dead&"],
}
PANES = {"job": "2", "live": "3", "dead": "4"}


@transaction()
def as_backfilled(store, job, why):
    if store.dialect == "postgresql":
        yield Query("update rota.run set backfill = %s where job_id = %s", [why, job])
    else:
        yield Query(tables.run.update().where(tables.run.c.job_id == job).values(backfill=why))


@transaction()
def with_order_key(store, queue, key, job):
    """Gives a key to all rows of a queue, although a submit would not let them run side by side."""
    for table in ("job", "run", "dead", "history") if store.dialect == "postgresql" else ():
        yield Query(f"update rota.{table} set order_key = %s where queue = %s", [key, queue])
    for table in () if store.dialect == "postgresql" else (tables.job, tables.run):
        yield Query(table.update().where(table.c.queue == queue).values(order_key=key))
    yield from store.add_line_entries([LineEntry(job, key, 1)])


def end(cluster, kind, text, reason=None, backfill=None, awaits=None, **fields):
    """Submits a job, and ends its first attempt with an error. Returns its id."""
    job = cluster.job(**fields)
    cluster.submit(job)
    (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    if backfill:
        cluster.run(as_backfilled(cluster.store, job.id, backfill))
    if awaits:
        cluster.run(decide(cluster.store, run.key, run.fence, Wait("wait", 0, [awaits], None)))
    error = json.dumps({"attempt": 1, "type": "OSError", "message": text}, ensure_ascii=False)
    cluster.run(cluster.store.settle([End(run.key, run.fence, kind, reason or text, error=error, seconds=3600)]))
    return job.id


class Sides:
    """Fills the store, and knows which side a filter selects."""

    def __init__(self, cluster):
        self.ids = {"left": self._fill(cluster, "left")}
        self.between = cluster.now()
        self.ids["right"] = self._fill(cluster, "right")

    @staticmethod
    def _fields(side):
        return {name: f"{side}_{name}" for name in ("queue", "handler", "tenant", "submitter")}

    def _fill(self, cluster, side):
        fields = self._fields(side) | {"args": json.dumps({"side": side})}
        cluster.run(
            cluster.store.announce([HandlerRow(fields["handler"], "shop", fields["queue"], {})], [fields["queue"]])
        )
        cluster.run(cluster.store.access(allow=[Right(fields["submitter"], "submit")]))
        schedule = cluster.job(when=every("1d", start="2099-01-01T00:00:00Z"), name=f"{side}_name", **fields)
        cluster.submit(schedule)
        fields["backfill"] = "backfilled by ann" if side == "left" else None
        fields["awaits"] = f"{side} signal"
        ends = {"live": "retry", "ended": "cancelled", "dead": "dead"}
        ids = {"job": schedule.id} | {kind: end(cluster, how, f"{side} 7", **fields) for kind, how in ends.items()}
        cluster.run(with_order_key(cluster.store, fields["queue"], f"{side} key", schedule.id))
        return ids

    def example(self, name, kind):
        """A value for a filter, and the side that it selects."""
        values = self._fields("left") | {"job": self.ids["left"][kind], "arg": {"side": "left"}}
        values |= {
            "search": "LEFT",
            "error": "LEFT 7",
            "cause": "left #",
            "since": self.between,
            "until": self.between,
            "backfilled": True,
            "awaits": "left signal",
            "order_key": "left key",
        }
        assert name in values, f"let the sides differ in {name}"
        return {name: values[name]}, "right" if name == "since" else "left"

    def within(self, found, kind):
        """The sides whose row of this kind occurs in an answer."""
        return [side for side, ids in self.ids.items() if ids[kind] in str(found)]


@pytest.fixture
def client(user_store, monkeypatch):
    with Client.open(user_store.url) as client:
        monkeypatch.setattr(common, "client", lambda _: client)
        yield client


def rota(*words):
    with redirect_stdout(StringIO()) as out:
        assert not COMMANDS.main([*words, "--json"], standalone_mode=False)
    return [json.loads(line) for line in out.getvalue().splitlines()]


def pages(url, *addresses):
    """The pages of the console at these addresses."""

    async def get():
        web, sent = console(Settings(store=url), Access("127.0.0.1")), []

        async def send(message):
            sent[-1] += message.get("body", b"").decode()

        async with web.router.lifespan_context(web):
            for path, _, query in (each.partition("?") for each in addresses):
                sent.append("")
                request = {"method": "GET", "path": path, "query_string": query.encode()}
                await web({"type": "http", "headers": [(b"host", b"localhost")], **request}, None, send)
        return list(map(html.unescape, sent))

    return asyncio.run(get())


def fields_for(which):
    fields = [(*word.removeprefix("--").split("=", 1), "yes")[:2] for word in options_for(which)]
    return urlencode([(name.replace("-", "_"), value) for name, value in fields])


def buttons(page, action, **typed):
    """The commands of the buttons of an action on a page."""
    forms = [dict(parse_qsl(query)) for query in re.findall(rf'href="/do\?(do={action}&[^"]*)"', page)]
    return [actions.command(actions.ACTIONS[action], form | typed) for form in forms]


def same_command(page):
    return shlex.split(re.search(r"The same in a terminal: <code>rota (.*?)</code>", page)[1])


def top(client, which, *keys):
    """The lines of `rota top` after these keys."""
    view = Top(client, "", which)
    for key in keys:
        view.press(key)
        view.refresh()
    return [line.plain for line in view.lines(200, 20)]


@pytest.mark.tier("long")
@on(POSTGRES, repeat("mariadb"), "sqlite")  # test_filters_in_stores.py has each filter on each store
@pytest.mark.parametrize("name", RUN_FILTERS)
def test_a_filter_selects_the_same_everywhere(user_store, client, name, tmp_path):
    sides = Sides(user_store.cluster)
    for kind in (kind for kind, names in FILTERS.items() if name in names):
        which, side = sides.example(name, kind)
        options, query = options_for(which), fields_for(which)
        found = {str((method, more)): list(getattr(client, method)(**more, **which)) for method, more in METHODS[kind]}
        found |= {line: rota(*line.split(), *options) for line in LINES[kind]}
        for path, page in zip(
            SCREENS[kind], pages(user_store.url, *(each + query for each in SCREENS[kind])), strict=True
        ):
            assert f'<input name="{name}"' in page
            found |= {path: page.partition("<tbody>")[2], f"the command of {path}": rota(*same_command(page))}
        if kind in PANES:
            assert [each for each in sides.ids if f"{each}_" in str(top(client, which, PANES[kind]))] == [side]
        if kind == "job":
            (page,) = pages(user_store.url, f"/load?{query}")
            assert (f'<input name="{name}"' in page, "<p>1 schedule starts" in page) == (True, True)
            assert rota("load", *options)[0]["schedules"] == rota(*same_command(page))[0]["schedules"] == 1
        if kind == "ended":
            day = client.get(sides.ids[side][kind]).history[0]["ended_at"][:10]
            rota("export", "--day", day, "--out", str(tmp_path / "day"), *options)
            found["export"] = gzip.decompress((tmp_path / "day").read_bytes())
        if kind == "dead":
            (page,) = pages(user_store.url, f"/dead?{query}")
            for action in ("redrive", "discard"):
                found[f"the button {action}"] = [rota(*words, "--dry-run") for words in buttons(page, action)]
            assert [row["cause"] for row in rota(*same_command(page))] == [f"{side} #"]
            found["AMQP"] = redrive_over_amqp(client, which)
        assert {door: sides.within(each, kind) for door, each in found.items()} == {door: [side] for door in found}


def redrive_over_amqp(client, which):
    client.run(client.store.access(allow=[Right("ann", "redrive")]))
    properties = SimpleNamespace(
        type="job.redrive", user_id="ann", app_id=None, message_id="m1", reply_to=None, headers=None
    )
    command = amqp.read(
        SimpleNamespace(properties=properties, redelivered=False, body=json.dumps(which, default=rfc3339).encode())
    )
    return client._do(command(client.store))


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("which", [{"tenant": "acme"}, {"arg": {"n": "1"}}, {"error": "user 1"}], ids=min)
def test_a_button_takes_only_the_runs_that_its_row_counts(user_store, client, which):
    def kill(n):
        return end(user_store.cluster, "dead", f"no user {n}", tenant=["other", "acme"][n], args=json.dumps({"n": n}))

    ids = [kill(n) for n in (0, 1, 0, 1, 0)]
    (page,) = pages(user_store.url, f"/dead?{fields_for(which)}")
    (pressed,) = buttons(page, "discard")
    asked = shlex.split(top(client, which, "4", "x")[-1].removeprefix("Press y to run: rota "))
    kill(1)
    for words in ([*asked, "--dry-run"], pressed):
        assert [line["job_id"] for line in rota(*words)[:-1]] == [ids[1], ids[3]]
    assert len(list(client.dead())) == 4


@on("sqlite")
def test_a_screen_names_the_filters_that_it_ignores(user_store):
    upcoming, live, twice = pages(
        user_store.url, "/runs?list=upcoming&error=x", "/runs?cause=x", "/dead?arg=a=1&arg=b=2"
    )
    assert ("has no filter error" in upcoming, same_command(upcoming)) == (True, ["jobs"])
    assert ("has no filter cause" in live, same_command(live)) == (True, ["runs"])
    assert "the address has arg twice" in twice


@on_every_store
def test_rows_that_change_between_two_pages_come_at_most_once(user_store, client, monkeypatch):
    monkeypatch.setattr(lists, "PAGE", 2)
    cluster = user_store.cluster
    jobs = [cluster.job(when=Once(after=3600 + n)) for n in range(7)]
    cluster.submit(*jobs)
    seen = []
    for row in client.jobs():
        seen.append(row["id"])
        client.update(row["id"], Once(after=86_400))
        cluster.submit(cluster.job(when=Once(after=60)))
    assert sorted(seen) == sorted(job.id for job in jobs)
    dead = [end(cluster, "dead", "why") for _ in range(5)]
    assert sorted(client.discard(row["job_id"]).runs[0].job_id for row in client.dead()) == sorted(dead)


@on_every_store
async def test_a_loop_can_leave_a_list_early(user_store, monkeypatch):
    monkeypatch.setattr(lists, "PAGE", 2)
    user_store.cluster.submit(*(user_store.cluster.job() for _ in range(5)))
    async with AsyncClient.open(user_store.url) as client:
        rows = client.jobs()
        first = await anext(rows)
        assert len((await client.cancel(everything=True, schedules=True, dry_run=True)).targets) == 5
        await rows.aclose()
        assert [row async for row in rows] == []
        assert await anext(client.jobs()) == first


@on_every_store
def test_the_last_runs_of_each_job_include_dead_ones(user_store, client):
    sides = Sides(user_store.cluster).ids["left"]
    past = client.last_runs(sides.values())
    states = {kind: [run["state"] for run in past[job]] for kind, job in sides.items()}
    assert states == {"job": [], "live": [], "ended": ["cancelled"], "dead": ["dead"]}
    with pytest.raises(UsageError, match="give the full id"):
        client.last_runs([sides["dead"][:18]])


@on_every_store
@pytest.mark.parametrize("which", [{}, {"queue": "mail"}], ids=["whole", "filtered"])
def test_a_day_that_is_not_kept_is_not_an_empty_day(user_store, client, which):
    with pytest.raises(NotFound, match="no history of 2001-02-03"):
        list(client.runs(day="2001-02-03", **which))


@on("sqlite")
@pytest.mark.parametrize("line", ["export --day today --queue mail", "export --list --queue mail", "top --queue mail"])
def test_a_command_refuses_a_filter_that_would_mislead(user_store, client, line, capsys, monkeypatch):
    monkeypatch.setenv("ROTA_STORE", user_store.url)
    with pytest.raises(SystemExit, match="2"):
        rota(*line.split())
    assert "--queue" in capsys.readouterr().err


@on_every_store
def test_an_error_is_found_by_text_that_json_escapes(user_store, client):
    texts = ['no table "user"', "c:\\temp", "first\nsecond", '\u0141\xf3d\u017a "x"']
    for kind in ("retry", "cancelled", "dead"):
        for text in texts:
            end(user_store.cluster, kind, text, reason="see its errors")
    for text in texts:
        found = (client.runs(error=text), client.runs(history=True, error=text), client.dead(error=text))
        assert [[run["errors"][0]["message"] for run in each] for each in found] == [[text]] * 3
        assert len(client.discard(error=text)) == 1


@on_every_store
def test_an_argument_is_found_by_its_value_or_its_json(user_store, client):
    values = [1e-7, 1e20, 7.0, 7, True, [1, 2], {"a": "b"}, 'a"b', "\u0141\xf3d\u017a"]
    client.submit_many(Call("send", {"n": value}, "mail") for value in values)
    for value in values:
        wanted = json.dumps(value) if isinstance(value, list | dict) else value
        assert [job["args"]["n"] for job in client.jobs(arg={"n": wanted})] == [value]


@on_every_store
@pytest.mark.parametrize("which", [{"queue": "mail "}, {"handler": "send "}, {"tenant": "acme "}], ids=min)
def test_a_name_with_a_space_at_its_end_is_another_name(user_store, client, which):
    end(user_store.cluster, "dead", "why", tenant="acme")
    assert list(client.dead(**which)) == []
    with suppress(NotFound):
        client.discard(**which)
    assert len(list(client.dead())) == 1


@on("sqlite")
def test_the_page_of_a_job_offers_no_redrive_of_a_run_that_has_taken_effect(user_store):
    cluster = user_store.cluster
    plain, (*_, run) = end(cluster, "dead", "no"), cluster.started()
    error = '{"type": "OSError", "after_commit": true}'  # as a worker of 0.6 stores it
    cluster.run(cluster.store.settle([End(run.key, run.fence, "dead", "later", error=error)]))
    found = pages(user_store.url, f"/job?id={plain}", f"/job?id={run.key.job_id}")
    assert [(len(buttons(page, "redrive")), len(buttons(page, "discard"))) for page in found] == [(1, 1), (0, 1)]
