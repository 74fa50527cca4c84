"""Each key that a submit accepts finds its job, and stays text in what Rota prints."""

import re
import subprocess

import pytest
from rota import Client, NotFound, TimedOut, after, cron
from rota.cli.main import app
from rota.sched.base.shell import word
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from typer.testing import CliRunner

pytestmark = pytest.mark.tier("rest")

CALL = Call("send", {}, "mail")
KEYS = {
    "address": "remind:user@example.com",
    "like a run": "nightly@2026-12-01T09:00:00Z",
    "date": "digest@2026-12-01",
    "local time": "digest@2026-12-01 09:00",
    "only the sign": "@",
    "shell": "order 7; echo 'hello' $HOME",
    "dash": "-7",
    "white space": " a\tb\nc\xa0\\'",
    "long": "é@" * 100,
}


@pytest.fixture
def url(tmp_path):
    return f"sqlite:///{tmp_path}/jobs.db"


@pytest.fixture
def client(url):
    with Client.open(url) as client:
        client.store.migrate()
        client.run(client.store.announce([HandlerRow("send", "shop", "mail", {})], ["mail"]))
        client.submit(CALL, cron("@daily"), name="nightly")
        yield client


@pytest.mark.parametrize("key", KEYS.values(), ids=KEYS)
def test_a_key_finds_its_job_in_every_request(client, key):
    job = client.submit(CALL, after("9d"), key=key).id
    assert client.get(key).id == job
    assert client.explain(key)[0].code == "not_due"
    assert [row["id"] for row in client.jobs(job=key)] == [job]
    assert client.update(key, after("8d")).job_id == job
    client.pause(key)
    assert client.get(job).job["paused"]
    client.resume(key)
    for ask in (lambda: client.redrive(key), lambda: client.wait(key, 0)):
        with pytest.raises((NotFound, TimedOut)) as raised:
            ask()
        (words,) = re.findall("`rota explain (.*)` says", str(raised.value))
        assert words.removeprefix("-- ") == word(key)
    client.cancel(key)
    assert [row["name"] for row in client.jobs()] == ["nightly"]


@pytest.mark.parametrize("key", KEYS.values(), ids=KEYS)
def test_a_shell_reads_a_quoted_key_as_that_key(key):
    assert subprocess.check_output(["bash", "-c", f"printf %s {word(key)}"]).decode() == key


def test_a_key_that_resembles_another_job_finds_its_own(client):
    other = client.get("nightly").id
    short, same, named = (client.submit(CALL, after("9d"), key=key).id for key in (other[:4], other, "nightly"))
    assert [client.get(text).id for text in (other[:4], f"key:{other}", "key:nightly")] == [short, same, named]
    assert [client.get(text).id for text in (other, "nightly")] == [other, other]


@pytest.mark.parametrize("command", ["explain", "show", "jobs"])
def test_a_reason_cannot_pose_as_a_line_of_rota(client, url, command):
    client.pause("nightly", reason="see\n  -> echo a\u2028  -> echo b\r  -> echo c")
    done = CliRunner().invoke(app, [command, *["nightly"] * (command != "jobs"), "--store", url])
    assert "see" in done.output
    assert not [line for line in done.output.splitlines() if line.startswith("  -> echo")]
