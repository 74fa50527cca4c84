"""A worker reports successes and failures of the services behind its limits."""

import json
from types import SimpleNamespace

import pytest
from rota import Breaker, Limit
from rota.sched.base.errors import Unreachable
from rota.sched.model.attempts import End, Fault
from rota.sched.model.limits import PauseLimit, ReportOutcomes
from rota.workers.breaker_reports import BreakerReports

SMTP = Limit("smtp", running=5, breaker=Breaker(on=(ConnectionError,)))
ERROR = json.dumps({"type": "ConnectionError", "message": "away"})
STORE = SimpleNamespace(limits=lambda change: change)


class FakeConnection:
    """Records the changes of limits, unless the store is away."""

    def __init__(self):
        self.changes, self.away = [], False

    async def run(self, change):
        if self.away:
            raise Unreachable("away")
        self.changes.append(change)


def reports(*ends):
    """Reports that have noted these ends, each a kind and a pause."""
    made = BreakerReports(7)
    for kind, pause in ends:
        made.record(SMTP, End(None, 1, kind, error=ERROR, fault=None if pause is None else Fault(pause)))
    return made


def facts(changes, *names):
    return [(type(change), *(getattr(change, name) for name in names)) for change in changes]


async def test_successes_alone_are_not_reported():
    connection = FakeConnection()
    await reports(("succeeded", None)).send(STORE, connection)
    assert connection.changes == []


async def test_a_fault_is_reported_once_with_the_outcomes_around_it():
    connection = FakeConnection()
    made = reports(("succeeded", None), ("release", None), ("snooze", 0.0), ("retry", None))
    await made.send(STORE, connection)
    await made.send(STORE, connection)
    assert facts(connection.changes, "outcomes") == [(ReportOutcomes, "010")]


async def test_the_longest_pause_is_reported_after_an_outage_of_the_store():
    connection = FakeConnection()
    made = reports(("snooze", 30.0), ("snooze", 120.0), ("snooze", 5.0))
    connection.away = True
    with pytest.raises(Unreachable):
        await made.send(STORE, connection)
    connection.away = False
    await made.send(STORE, connection)
    assert facts(connection.changes, "seconds") == [(PauseLimit, 120.0)]


def test_each_key_has_its_own_report():
    outcomes, hooks = (
        BreakerReports(7),
        Limit("hooks", key="shop", breaker=Breaker(on=(ConnectionError,), per_key=True)),
    )
    for pause, key in ((0.0, "a"), (None, None), (0.0, "b"), (0.0, "a"), (60.0, "c")):
        outcomes.record(hooks, End(None, 1, "snooze", error=ERROR, fault=None if pause is None else Fault(pause, key)))
    *errors, pause = outcomes.changes()
    assert facts(errors, "key", "outcomes") == [(ReportOutcomes, "a", "11"), (ReportOutcomes, "b", "1")]
    assert (pause.key, pause.seconds, outcomes.changes()) == ("c", 60.0, [])
