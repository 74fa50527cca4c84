"""Each cell of the table of ways: a rule keeps a run from starting, unless its way skips the rule."""

import json
from contextlib import closing, suppress
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import get_args

import pytest
from rota import Client, NotFound, Refused
from rota.sched.client.explain.live import stuck_before
from rota.sched.model.attempts import End
from rota.sched.model.job import Call
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.model.start_rules import WAYS, Rule
from rota.sched.store.transaction import transaction
from rota.sched.timing.schedule import after, every

from tests.store.stores import on_every_store

SEND = Call("send", {}, "mail")
ENDS = {"retry": "retry", "snooze": "snooze", "retry now": "retry", "hand-back": "release"}


class Cell:
    """A daily schedule with one dead run (`rival`), and a run that is about to come to its start by one way."""

    def __init__(self, cluster, client, way, rule, *, once=False):
        self.cluster, self.client, self.way, self.rule = cluster, client, way, rule
        self.once = once
        self.scheduler, self.worker, self.messages = cluster.join(), cluster.join("worker"), []
        self.start = datetime.fromisoformat(client.status().now) - timedelta(hours=23)
        when = every("1d", start=self.start, overlap="skip" if rule == "overlap" else "allow")
        has_run = way not in {"claim", "trigger", "backfill"}
        if once or rule == "key":  # only a job that runs once can be replaced
            self.job = client.submit(
                SEND, after(0 if has_run else "30m"), key=str(rule), on_conflict="replace", expires="2h"
            )
            (self.run,) = self.begin() if has_run else [None]
        else:
            self.job = client.submit(SEND, when, expires="2h")
            self.rival = self.triggered()
            self.end(self.rival, "dead")
            self.run = self.triggered() if has_run else None
        if way == "redrive" and not (once and rule == "pause"):
            self.end(self.run, "dead")

    def triggered(self):
        self.cluster.testbed.pass_time(1)
        self.client.trigger(self.job)
        (run,) = self.begin()
        return run

    def begin(self):
        """Delivers all messages so far, because the broker may still have them."""
        for _ in range(3):
            self.messages += [each for each in self.cluster.claim(self.scheduler) if each.job_id == self.job.id]
        return [run for each in self.messages for run in self.cluster.begins(self.worker, each).begun]

    def end(self, run, kind, **more):
        self.cluster.run(self.cluster.store.settle([End(run.key, run.fence, kind, **more)]))

    def lay_down_the_rule(self):
        match self.rule:
            case "pause":
                self.client.pause(self.job, members=self.once)
                if self.once and self.way == "redrive":
                    self.end(self.run, "dead")
            case "cancel":
                self.client.cancel(self.job)
            case "key":
                self.client.submit(SEND, after("1000d"), key="key", on_conflict="replace")
            case "limits":
                self.cluster.run(self.cluster.store.limits(SetLimit("queue:mail", running=100)))
                self.cluster.run(self.cluster.store.limits(PauseLimit("queue:mail", None, "me")))
        self.cluster.testbed.pass_time(1)

    def take_the_way(self):
        if self.way in ENDS:
            self.end(self.run, ENDS[self.way], seconds=3600.0 * (self.way == "retry now"))
        match self.way:
            case "claim":
                self.cluster.testbed.pass_time(3600)
            case "trigger":
                self.client.trigger(self.job)
            case "backfill":
                self.client.backfill(self.job, self.start, self.start, unknown=True)
            case "redrive":
                self.client.redrive(self.run.key)
            case "retry now":
                self.client.retry(self.job)
            case "lost worker":
                self.cluster.run(self.cluster.store.leave(self.worker))
                self.cluster.sweep()
                self.worker = self.cluster.join("worker")

    def starts(self):
        """Whether the run starts. Under `overlap`, whether it and its rival run side by side."""
        rivals = self.rule in {"overlap", None} and not self.once
        self.lay_down_the_rule()
        begun = (self.client.redrive(self.rival.key) and self.begin()) if rivals else []
        if self.way == "lost worker":
            begun = []  # they are lost, too
        with suppress(NotFound, Refused):
            self.take_the_way()
        if self.rule == "expiry":
            self.messages += self.cluster.claim(self.scheduler)
            self.cluster.testbed.pass_time(3 * 3600)
        return len([*begun, *self.begin()]) > rivals

    def starts_after_the_pause(self):
        self.client.resume(self.job)
        return bool(self.begin())


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize(
    ("way", "once"),
    [*((way, False) for way in WAYS), *((way, True) for way in WAYS if way not in {"trigger", "backfill"})],
)
def test_a_run_starts_against_a_rule_only_if_its_way_skips_it(user_store, way, once):
    started, rules = set(), [rule for rule in get_args(Rule) if not (once and rule == "overlap")]
    with closing(Client(user_store.cluster.store, "ann")) as client:
        for rule in (None, *sorted(rules, key="limits".__eq__)):  # the paused limit stays
            cell = Cell(user_store.cluster, client, way, rule, once=once)
            if cell.starts():
                started.add(rule)
            elif rule == "pause":
                assert client.get(cell.job).state == "paused"
                assert cell.starts_after_the_pause()
            client.cancel(cell.job)
    assert started == {None, *WAYS[way].skips}


def test_the_documentation_shows_the_table():
    text = (Path(__file__).parents[3] / "docs/reference/rules.md").read_text()
    rows = [
        line.strip("|").split("|") for line in text.partition("## Ways to a start")[2].split("\n\n")[2].splitlines()
    ]
    shown = {(way.strip(), rule.strip(), why.strip()) for ways, rule, why in rows[2:] for way in ways.split(",")}
    assert shown == {(name, *each) for name, way in WAYS.items() for each in way.skips.items() or [("nothing", "")]}


@on_every_store
def test_a_retry_keeps_its_time_through_a_pause_that_ends_before_it(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        cell = Cell(user_store.cluster, client, "retry", None, once=True)
        assert (client.pause(cell.job).continues, client.resume(cell.job).changed) == (True, True)
        cell.end(cell.run, "retry", seconds=600.0)
        assert [client.pause(cell.job, reason=why).changed for why in ("wait", "again")] == [True, False]
        reason = client.explain(cell.job)[0]
        assert (reason.code, reason.text.endswith(": wait."), client.get(cell.job).state) == ("paused", True, "paused")
        assert client.resume(cell.job).changed
        assert (cell.begin(), client.get(cell.job).state) == ([], "retrying")
        user_store.cluster.testbed.pass_time(601)
        assert cell.begin()


@on_every_store
@pytest.mark.parametrize("way", ["retry", "redrive"])
def test_the_pause_of_a_batch_reaches_a_member_that_has_begun(user_store, way):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        cell = Cell(user_store.cluster, client, way, None, once=True)
        batch = client.submit(SEND, needs=[cell.job])
        if way == "redrive":
            assert client.redrive(members_of=batch).runs == [cell.run.key]
        assert client.pause(batch, members=True).members == 1
        if way == "retry":
            cell.take_the_way()
        assert not cell.begin()
        assert client.resume(batch).members == 1
        assert cell.begin()
        assert not client.redrive(members_of=batch).runs


@on_every_store
def test_a_replaced_job_stays_dead_and_its_explanation_says_so(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        cell = Cell(user_store.cluster, client, "redrive", "key")
        cell.lay_down_the_rule()
        done = client.redrive(cell.job)
        assert (done.runs, "has replaced it" in done.left[cell.run.key]) == ([], True)
        assert client.explain(cell.job)[0].remedy.startswith("rota discard")
        assert client.discard(cell.job).runs == [cell.run.key]


@on_every_store
@pytest.mark.parametrize("rule", ["cancel", "key"])
def test_an_explanation_promises_no_attempt_to_a_run_that_gets_none(user_store, rule):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        cell = Cell(user_store.cluster, client, "lost worker", rule, once=True)
        cell.lay_down_the_rule()
        assert "so it gets no further attempt" in client.explain(cell.job)[0].text
        user_store.cluster.testbed.pass_time(3600)
        texts = " ".join(reason.text for reason in client.explain(cell.job))
        assert ("no further attempt" in texts, "run it again" in texts) == (True, False)


@on_every_store
def test_an_explanation_names_the_failed_run_that_keeps_a_slot(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        user_store.cluster.run(user_store.cluster.store.limits(SetLimit("queue:mail", running=1)))
        cell = Cell(user_store.cluster, client, "retry", None, once=True)
        held = client.submit(SEND)
        cell.begin()
        assert [reason.code for reason in client.explain(held)].count("works_on") == 0
        cell.end(cell.run, "progress", result=json.dumps({"works_on": True}))
        assert [reason.code for reason in client.explain(held)].count("works_on") == 1
        status, (running,) = client.status(), client.runs(state="running")
        gone = replace(status, members=[each | {"state": "dead"} for each in status.members])
        assert [len([*stuck_before(running["limits"][1:], [running], each)]) for each in (status, gone)] == [1, 0]


@pytest.mark.tier("core")
@on_every_store
def test_a_replacement_that_commits_after_a_hand_back_stops_the_run(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        cell = Cell(user_store.cluster, client, "hand-back", "key")
        cell.take_the_way()
        user_store.cluster.run(transaction()(user_store.cluster.store.note_replaced)(cell.job.id, cell.job.id))
        assert (cell.begin(), client.get(cell.job).state) == ([], "cancelled")


@on_every_store
def test_the_paused_retry_of_a_job_with_a_limit_takes_no_slot(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        user_store.cluster.run(user_store.cluster.store.limits(SetLimit("queue:mail", running=1)))
        cell = Cell(user_store.cluster, client, "retry", None, once=True)
        cell.take_the_way()
        client.pause(cell.job)
        assert user_store.cluster.claim(cell.scheduler) == []


@on_every_store
def test_an_explanation_says_first_that_a_run_is_too_late(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        job = client.submit(SEND, expires="1m")
        user_store.cluster.claim(user_store.cluster.join())
        assert client.explain(job)[0].code != "too_late"
        user_store.cluster.testbed.pass_time(61)
        assert client.explain(job)[0].code == "too_late"
