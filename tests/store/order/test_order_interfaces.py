"""Order keys in the commands, in files and on the screens."""

import html
import re
import shlex
from contextlib import closing, nullcontext
from urllib.parse import urlencode

import pytest
from rota import after
from rota.cli import common
from rota.cli.render.rows import job_lines
from rota.cli.render.status import picture
from rota.cli.web.metrics import exposition
from rota.sched.base.ids import short
from rota.sched.model.names import HandlerRow
from rota.sched.model.waits import AWAITED

from tests.store.monitoring.test_filters_in_interfaces import COMMANDS, rota
from tests.store.monitoring.test_screens import page, text
from tests.store.order.test_order import Line, event
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")

KEY = '-<b>Łódź\'s "7" \\ &'


@pytest.fixture
def line(user_store, monkeypatch):
    line = Line(user_store)
    schema = {"type": "object", "properties": {"n": {"type": "integer"}}, "additionalProperties": False}
    queue = event.call(0).queue
    user_store.cluster.run(user_store.store.announce([HandlerRow("event", "accounts", queue, schema)], [queue]))
    monkeypatch.setattr(common, "client", lambda _: nullcontext(line.client))
    with closing(line.client):
        yield line


@pytest.fixture
def blocked(line):
    line.submit(1, 2, 3, order_key=KEY)
    assert (line.begin(), line.after(1, "dead", reason="no such account")) == ([1], [])
    return line


def test_the_command_and_a_file_submit_in_order(line, tmp_path):
    rota("submit", "event", "--args", '{"n": 1}', "--order-key", "a", "--release-on-dead")
    rows = tmp_path / "events.csv"
    rows.write_text("n,Order key,release_on_dead\n3,,true\n2,,\n7,b,\n7,c,\n4,a,false\n")
    for _ in range(2):
        rota("submit", "event", "--file", str(rows), "--order-key", "a")
    assert [job["args"]["n"] for job in rota("jobs", "--order-key", "a")] == [1, 3, 2, 4]
    line.client.cancel(order_key="c")
    assert (line.begin(), line.after(1, "dead"), line.after(3, "dead"), line.after(2, "dead")) == ([1, 7], [3], [2], [])


def test_the_remedies_of_explain_work_when_pasted(blocked):
    _, listing = rota("explain", blocked.jobs[1])
    assert "and 2 jobs wait behind it" in listing["text"]
    assert [job["args"]["n"] for job in rota(*shlex.split(listing["remedy"])[1:])] == [2, 3]
    (reason,) = rota("explain", blocked.jobs[3])
    assert f"The first is job {short(blocked.jobs[1])}" in reason["text"]
    assert "no such account" in reason["text"]
    rota(*shlex.split(reason["remedy"])[1:])
    assert blocked.drain() == [[1], [2], [3]]


def test_the_status_the_metrics_and_the_console_name_a_blocked_key(blocked, capsys):
    with pytest.raises(SystemExit):
        COMMANDS.main(["status"])
    shown = f"stuck   {re.escape(KEY)} for .*: 2 jobs wait\n +job {short(blocked.jobs[1])} is dead"
    assert re.search(shown, capsys.readouterr().out)
    metrics = exposition(blocked.client.status(), "")[0].decode()
    assert "rota_order_keys_blocked 1.0" in metrics
    assert [row[-4:] for row in metrics.splitlines() if row.startswith("rota_order_key_waiting{")] == [" 2.0"]
    assert re.search('^rota_order_key_stuck_seconds{order_key=".*",why="dead"} ', metrics, re.MULTILINE)
    home = page(blocked.user_store.url, "/")
    assert KEY in html.unescape(home)
    assert "<b>Ł" not in home
    path, query = html.unescape(home.partition('">2 jobs wait')[0].rpartition('href="')[2]).split("?")
    assert text(page(blocked.user_store.url, path, query)).count("waits for its turn") == 2


def test_no_screen_shows_the_due_time_that_stands_for_a_turn(blocked, capsys):
    job = blocked.jobs[3]
    for words in (["show", job], ["jobs"], ["update", job, "--in", "1h"]):
        COMMANDS.main(words, standalone_mode=False)
    shown = capsys.readouterr().out + text(page(blocked.user_store.url, "/job", f"id={job}"))
    assert shown.count("2 ahead, 0 behind") == 2
    assert "9999-12-" not in shown
    assert "other jobs" not in shown
    blocked.client.update(job, after(0))
    assert blocked.begin() == []


def test_the_console_counts_jobs_behind_a_key_as_waiting(blocked):
    blocked.submit(4, order_key=None, when=after("1h"))
    assert "Waiting behind an order key 2 All upcoming 3" in text(page(blocked.user_store.url, "/"))
    assert page(blocked.user_store.url, "/runs", "list=upcoming&state=waiting").count('name="row:') == 2
    assert '"state waiting">waiting' in page(blocked.user_store.url, "/job", f"id={blocked.jobs[2]}")


def test_the_status_prints_the_same_counts_as_the_console(blocked):
    blocked.submit(4, order_key=None, when=after("1h"))
    assert "jobs    scheduled 1   due 0   paused 0   waiting 2" in map(str, picture(blocked.client.status()))


def test_the_state_of_a_job_does_not_depend_on_the_words_for_its_wait(blocked, monkeypatch):
    monkeypatch.setitem(AWAITED, "turn", "its place")
    assert '"state waiting">waiting' in page(blocked.user_store.url, "/job", f"id={blocked.jobs[2]}")
    assert next(job_lines(blocked.client.get(blocked.jobs[2]), {}, [])).endswith("waiting for its place")


def test_the_search_finds_an_order_key(line):
    line.submit(1, order_key="ended")
    line.drain()
    line.submit(2, 3, order_key="ann@example.com")
    for key, n in (("ended", 1), ("ann@example.com", 2)):
        assert f"rota show {line.jobs[n]}" in page(line.user_store.url, "/job", urlencode({"id": key}))
    for unknown in ("id=nothing", "id=", "id=a%00", f"id={'a' * 300}"):
        assert "Not possible" in page(line.user_store.url, "/job", unknown)


def test_a_confirmation_names_the_call_and_the_next_job(blocked):
    first, second = (f'event {short(blocked.jobs[n])} {{"n": {n}}}' for n in (1, 2))
    for which in (f"id={blocked.jobs[1]}", "rows=dead&all=yes", "cause=no+such+account&limit=1"):
        shown = text(page(blocked.user_store.url, "/do", f"do=discard&{which}"))
        assert first in shown
        assert f"Next in order key {KEY!r}, once this job has ended: {second}" in shown
    shown = text(page(blocked.user_store.url, "/do", f"do=cancel&id={blocked.jobs[2]}"))
    assert second in shown
    assert "Next in" not in shown


def test_banners_of_problems_are_marked_and_show_commands_as_code(blocked):
    blocked.cluster.lose(blocked.scheduler, blocked.worker)
    for path, query in (("/", ""), ("/job", f"id={blocked.jobs[2]}")):
        banners = page(blocked.user_store.url, path, query).partition('class="reasons"')[2].partition("</ul>")[0]
        assert "<code>rota " in banners
        assert not re.search("`|<li>|<b>", banners)
