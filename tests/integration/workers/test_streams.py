"""Streams through real workers that are killed, in `rota tail`, and on the job's page."""

import asyncio
import json
import random
import subprocess
from pathlib import Path

import pytest
from rota import AsyncClient, Client

from tests.forks import ROTA
from tests.integration.conftest import fleet_on
from tests.integration.console.test_console import browser, console, open_window
from tests.integration.workers import streams_app
from tests.integration.workers.streams_app import PARTS, WORDS
from tests.waiting import BOUND

__all__ = ["browser", "console", "open_window"]
KILLS = 4


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env |= {"ROTA_APP": "streams_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        fleet.start("scheduler")
        yield fleet


async def read(client, job, dice, resets):
    """Reconnects after every few items. Returns the values that are left, and the end."""
    shown, offset = {}, None
    while True:
        async for item in client.stream(job, after=offset):
            assert item.offset > (offset or 0)
            offset = item.offset
            if item.kind == "end":
                return [*shown.values()], item.value
            if item.kind == "value":
                shown[offset] = item.value
            else:
                resets.extend(shown.pop(each) for each in item.value if each in shown)
            if dice.random() < 0.1:
                break


@pytest.mark.tier("long")
def test_readers_that_reconnect_end_up_with_the_values_of_their_runs_although_workers_are_killed(fleet):
    dice, resets = random.Random(118), []
    handlers = [streams_app.apart, *[streams_app.in_turn, streams_app.side_by_side] * 100][:200]
    emitting = """
    select exists (select from rota.stream s join rota.run r using (job_id) join rota.member m on m.id = r.owner
      where m.pid = %s and s.kind = 'value' and s.value like '[%%, ' || %s || ', ' || r.fence || ']')"""

    def kill():
        workers = [fleet.start("worker", "--concurrency", "16") for _ in range(2)]
        for _ in range(KILLS):
            victim, word = workers.pop(dice.randrange(2)), str(dice.randrange(WORDS // 2))
            fleet.until("a step that emits", lambda: fleet.value(emitting, victim.pid, word) or idle())  # noqa: B023
            victim.kill()
            workers.append(fleet.start("worker", "--concurrency", "16"))
        fleet.until("all runs to end", idle, bound=3 * BOUND)

    def idle():
        return fleet.value("select (select count(*) from rota.history) + (select count(*) from rota.dead)") == 200

    async def watch():
        async with AsyncClient.open(fleet.store) as client:
            jobs = await client.submit_many([handler.call() for handler in handlers])
            readers = asyncio.gather(*(read(client, job, dice, resets) for job in jobs))
            await asyncio.to_thread(kill)
            live = await asyncio.wait_for(readers, BOUND)
            return live, [[item.value async for item in client.stream(job)] for job in jobs]

    live, late = asyncio.run(watch())
    assert resets
    for handler, (values, end), whole in zip(handlers, live, late, strict=True):
        assert ([*values, end], end["outcome"]) == (whole, "succeeded")
        first, *words = values
        if handler is streams_app.side_by_side:
            words.sort(key=lambda word: word[0])
        assert (first, words) == ("begun", [[p, n, end["result"][p]] for p in range(PARTS) for n in range(WORDS)])


@pytest.mark.tier("core")
def test_tail_prints_values_as_they_come_and_then_the_end(fleet):
    fleet.start("worker")
    with Client.open(fleet.store) as client:
        job = client.submit(streams_app.chats.call(["Hello, ", "\x1b[2Jworld"]), key="chat-7")
        with subprocess.Popen([ROTA, "tail", "chat-7"], env=fleet.env, stdout=subprocess.PIPE, text=True) as tail:
            try:
                lines = [tail.stdout.readline().split(None, 1) for _ in range(2)]
                assert lines == [["1", '"Hello, "\n'], ["2", '"\\u001b[2Jworld"\n']]
                assert fleet.rota("tail", "chat-7", "--text", "--no-follow") == "Hello, ␛[2Jworld"
            finally:
                client.cancel(job, running=True)
            assert "-- cancelled" in tail.stdout.read()
    assert tail.returncode == 0
    items = [json.loads(line) for line in fleet.rota("tail", "chat-7", "--after", "1", "--json").splitlines()]
    assert [(item["offset"], item["kind"]) for item in items] == [(2, "value"), (3, "end")]


@pytest.mark.xdist_group("browser")
def test_the_page_of_a_job_shows_its_stream_as_text_while_it_runs(fleet, console, browser):
    with Client.open(fleet.store) as client:
        job = client.submit(streams_app.chats.call([*["early "] * 600, "<b>bold</b>"]))
        assert "Stream" not in browser.open(f"{console.url}/job?id={job.id}")
        fleet.start("worker")
        browser.sees("early <b>bold</b>")
        browser.sees(f"These are the latest values. rota tail {job.id[:8]}")
