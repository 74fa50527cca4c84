"""Each cell of the table of ways: a rule keeps a run from starting, unless its way skips the rule."""

from contextlib import closing, suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import get_args

import pytest
from rota import Client, NotFound, Refused
from rota.sched.model.attempts import End
from rota.sched.model.job import Call
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.model.ways import WAYS, Rule
from rota.sched.timing.schedule import after, every

from tests.store.stores import on_every_store

SEND = Call("send", {}, "mail")
ENDS = {"retry": "retry", "snooze": "snooze", "retry now": "retry", "hand-back": "release"}


class Cell:
    """A daily schedule with one dead run, the *rival*, and a run that is about to come to its start by one way."""

    def __init__(self, house, client, way, rule):
        self.house, self.client, self.way, self.rule = house, client, way, rule
        self.scheduler, self.worker, self.messages = house.join(), house.join("worker"), []
        self.start = datetime.fromisoformat(client.status().now) - timedelta(hours=23)
        when = every("1d", start=self.start, overlap="skip" if rule == "overlap" else "allow")
        has_run = way not in {"claim", "trigger", "backfill"}
        if rule == "key":  # only a job that runs once can be replaced
            self.job = client.submit(SEND, after(0 if has_run else "30m"), key="k", on_conflict="replace")
            (self.run,) = self.begin() if has_run else [None]
        else:
            self.job = client.submit(SEND, when, expires="2h")
            self.rival = self.triggered()
            self.end(self.rival, "dead")
            self.run = self.triggered() if has_run else None
        if way == "redrive":
            self.end(self.run, "dead")

    def triggered(self):
        self.house.bed.pass_time(1)
        self.client.trigger(self.job)
        (run,) = self.begin()
        return run

    def begin(self):
        """Delivers all messages so far, because the broker may still have them."""
        for _ in range(3):
            self.messages += [each for each in self.house.claim(self.scheduler) if each.job_id == self.job.id]
        return [run for each in self.messages for run in self.house.begins(self.worker, each).begun]

    def end(self, run, kind, **more):
        self.house.run(self.house.store.settle([End(run.key, run.fence, kind, **more)]))

    def lay_down_the_rule(self):
        match self.rule:
            case "pause":
                self.client.pause(self.job)
            case "cancel":
                self.client.cancel(self.job)
            case "key":
                self.client.submit(SEND, after("1000d"), key="k", on_conflict="replace")
            case "limits":
                self.house.run(self.house.store.limits(SetLimit("queue:mail", running=100)))
                self.house.run(self.house.store.limits(PauseLimit("queue:mail", None, "me")))
        self.house.bed.pass_time(1)

    def take_the_way(self):
        if self.way in ENDS:
            self.end(self.run, ENDS[self.way], seconds=3600.0 * (self.way == "retry now"))
        match self.way:
            case "claim":
                self.house.bed.pass_time(3600)
            case "trigger":
                self.client.trigger(self.job)
            case "backfill":
                self.client.backfill(self.job, self.start, self.start, unknown=True)
            case "redrive":
                self.client.redrive(self.run.key)
            case "retry now":
                self.client.retry(self.job)
            case "lost worker":
                self.house.run(self.house.store.leave(self.worker))
                self.house.sweep()
                self.worker = self.house.join("worker")

    def starts(self):
        """Whether the run starts. Under `overlap`, whether it and its rival run side by side."""
        rivals = self.rule in {"overlap", None}
        self.lay_down_the_rule()
        begun = (self.client.redrive(self.rival.key) and self.begin()) if rivals else []
        if self.way == "lost worker":
            begun = []  # they are lost, too
        with suppress(NotFound, Refused):
            self.take_the_way()
        if self.rule == "expiry":
            self.messages += self.house.claim(self.scheduler)
            self.house.bed.pass_time(3 * 3600)
        return len([*begun, *self.begin()]) > rivals

    def starts_after_the_pause(self):
        self.client.resume(self.job)
        return bool(self.begin())


@on_every_store
@pytest.mark.parametrize("way", WAYS)
def test_a_run_starts_against_a_rule_only_if_its_way_skips_it(place, way):
    started = set()
    with closing(Client(place.house.store, "ann")) as client:
        for rule in (None, *sorted(get_args(Rule), key="limits".__eq__)):  # the paused limit stays
            cell = Cell(place.house, client, way, rule)
            if cell.starts():
                started.add(rule)
            elif rule == "pause":
                assert cell.starts_after_the_pause()
            client.cancel(cell.job)
    assert started == {None, *WAYS[way].skips}


def test_the_documentation_shows_the_table():
    text = (Path(__file__).parents[2] / "docs/reference/rules.md").read_text()
    rows = [
        line.strip("|").split("|") for line in text.partition("## Ways to a start")[2].split("\n\n")[2].splitlines()
    ]
    shown = {(way.strip(), rule.strip(), why.strip()) for ways, rule, why in rows[2:] for way in ways.split(",")}
    assert shown == {(name, *each) for name, way in WAYS.items() for each in way.skips.items() or [("nothing", "")]}
