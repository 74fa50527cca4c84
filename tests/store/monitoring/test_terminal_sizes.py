"""Commands work in a terminal of any size, and say what is left to do, for example after Ctrl-C."""

import os

import pytest
from rota import Call, Client, every
from rota.cli import common
from rota.cli.main import app
from rota.cli.render import output
from rota.cli.top.terminal import Feed
from rota.cli.top.top import Top
from rota.sched.model.names import HandlerRow
from typer.testing import CliRunner

from tests.store.monitoring.test_filters_in_interfaces import end
from tests.store.stores import on


@pytest.fixture
def rota(user_store):
    user_store.cluster.run(user_store.cluster.store.announce([HandlerRow("send", "shop", "mail", {})], ["mail"]))
    end(user_store.cluster, "dead", "no", key="lost")
    with Client.open(user_store.url) as client:
        client.submit(Call("send", {}, "mail"), every("1h"), name="hourly")
    return lambda line: CliRunner().invoke(app, line.split(), env={"ROTA_STORE": user_store.url, "ROTA_DEBUG": ""})


@on("sqlite")
@pytest.mark.parametrize("columns", [1, 3, 21, 39, 63])
def test_commands_work_in_a_narrow_terminal(rota, monkeypatch, columns):
    monkeypatch.setattr(output, "get_terminal_size", lambda: os.terminal_size((columns, 1)))
    monkeypatch.setattr(f"{CliRunner.isolation.__module__}._NamedTextIOWrapper.isatty", lambda _: True, raising=False)
    for line in (
        "status",
        "jobs",
        "dead",
        "dead --causes",
        "show lost",
        "explain lost",
        "load",
        "limits list",
        "config",
    ):
        done = rota(line)
        assert (done.exit_code, done.stderr) == (0, ""), line


@on("sqlite")
@pytest.mark.usefixtures("rota")
def test_top_fits_every_terminal_and_keeps_its_last_line(user_store, monkeypatch):
    monkeypatch.setattr(Top, "_output", lambda *_: "  an indented line\nand another")
    with Client.open(user_store.url) as client:
        top = Top(client, "", {})
        for key, foot in (*((each, "q quits") for each in "134562"), ("p", "Press y"), ("n", ""), ("enter", "")):
            top.press(key)
            top.refresh()
            for width in (1, 2, 4, 20, 39, 63, 64):
                for height in (1, 2, 3, 5, 24):
                    lines = Feed(top, 1.0).lines("title", width, height)
                    assert (len(lines) <= height, foot in lines[-1].plain) == (True, True), (key, width, height)


@on("sqlite")
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("submit send", "The job may be stored: before you submit it again, look for send in `rota jobs`"),
        ("submit send --key k", "The job may be stored: run the same command again, because its key"),
        ("submit send --key k --on-conflict replace", "The job may be stored: before you submit it again"),
        ("submit send --every 1h --name n", "because its name prevents a second job"),
        ("trigger hourly", "It is unknown whether the change was stored: check the job with `rota show`"),
        ("update hourly --every 2h", "It is unknown whether"),
        ("pause hourly", "run the same command again"),
        ("cancel hourly", "the same command continues with the rest"),
        ("limits set queue:mail --running 1", "`rota limits list` shows it"),
        ("access allow ann submit", "`rota access list` shows it"),
        ("cancel hourly --dry-run", ""),
        ("status", ""),
    ],
)
def test_ctrl_c_before_the_answer_says_that_the_change_may_be_stored(rota, monkeypatch, line, words):
    carry_out, reads = Client._carry_out, iter(range(9))

    def interrupted(client, txn):
        answer = carry_out(client, txn)
        if line.startswith("submit") and next(reads) == 0:
            return answer
        raise KeyboardInterrupt

    monkeypatch.setattr(Client, "_carry_out", interrupted)
    done = rota(line)
    assert (done.exit_code, words in done.stderr, len(done.stderr.splitlines())) == (130, True, bool(words)), (
        done.stderr
    )


@on("sqlite")
def test_ctrl_c_during_the_wait_for_a_result_names_the_job(rota, monkeypatch):
    def interrupted(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(Client, "wait", interrupted)
    done = rota("submit send --wait 1h")
    assert (done.exit_code, rota(done.stderr.split("`rota ")[1].split("`")[0]).exit_code) == (130, 0)


@on("sqlite")
def test_a_move_to_another_queue_names_the_command_for_the_runs_that_stay(user_store, rota):
    rota("trigger hourly")
    user_store.cluster.claim(user_store.cluster.join())
    remedy = rota("update hourly --queue post").stderr.split("`rota ")[1].split("`")[0]
    assert rota(remedy).stdout.startswith("0 jobs and 1 single run cancelled")


def test_each_command_reads_or_has_a_remedy_for_ctrl_c():
    reading = "config schema export jobs runs dead preview show explain members tail status top load doctor"
    reading += " approvals check"
    own = "submit backfill redrive discard events scheduler worker web run dev"
    names = {each.name for each in app.registered_commands}
    for group in app.registered_groups:
        names |= {
            f"{group.name} {each.name}"
            for each in group.typer_instance.registered_commands
            if each.name not in {"list", "show"}
        }
    assert names - {*reading.split(), *own.split()} == common.AFTER_CTRL_C.keys()
