"""A store without the optional capabilities runs jobs, and says what it cannot do."""

import subprocess
import sys
from contextlib import closing

import pytest
from rota import App, Context, UsageError, every, testing
from rota.sched.store import conformance
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.optional import (
    Backfilling,
    Events,
    KeptSteps,
    KeptTrends,
    Mailboxes,
    MemberFigures,
    Notifications,
    OrderKeys,
    SqlConnections,
    Starts,
    SuspectRuns,
    WorkerLimits,
    lacks,
)
from rota.sched.store.sql.sandbox_store import SandboxStore
from rota.sched.store.sql.store import SqlStore

app = App("plain")


@app.handler
def second() -> None:
    pass


@app.handler
def first(ctx: Context) -> None:
    ctx.submit(second.call())


@app.handler
def writes(ctx: Context) -> None:
    with ctx.transaction():
        pass


def without(*capabilities, base=SqlStore):
    """The SQL store with the defaults of these capabilities."""
    defaults = {name: method for each in capabilities for name, method in vars(each).items() if name[0] != "_"}
    return type("PlainStore", (base,), defaults)


@pytest.fixture
def sandbox(monkeypatch):
    monkeypatch.setattr(testing, "SandboxStore", without(Notifications, Events, SqlConnections, base=SandboxStore))
    with closing(testing.Sandbox(app)) as sandbox:
        yield sandbox


@pytest.mark.tier("core")
def test_jobs_run_and_submit_others(sandbox):
    sandbox.client.submit(first.call())
    assert [run.outcome for run in sandbox.run_due()] == ["succeeded", "succeeded"]


def test_shared_transactions_are_refused(sandbox):
    with pytest.raises(UsageError, match="cannot share a transaction"):
        sandbox.client.submit(second.call(), connection=object())
    sandbox.client.submit(writes.call())
    assert "cannot share a transaction" in str(sandbox.run_due()[0].error)


@pytest.mark.tier("core")
def test_the_defaults_refuse_with_a_remedy_or_do_the_work_in_another_way(monkeypatch):
    optional = (Backfilling, KeptTrends, Mailboxes, MemberFigures, Starts, WorkerLimits)
    monkeypatch.setattr(testing, "SandboxStore", without(*optional, base=SandboxStore))
    with testing.Sandbox(app) as sandbox:
        client = sandbox.client
        assert all(lacks(client.store, each) for each in optional)
        client.submit(second.call(), every("1h", start="2020-01-01T00:00:00Z"), name="hourly")
        with pytest.raises(UsageError, match="cannot backfill"):
            client.backfill("hourly", "2020-01-01", "2020-01-01")
        with pytest.raises(UsageError, match="keeps no statistics per handler"):
            client.handler_figures()
        with pytest.raises(UsageError, match="has no mailboxes"):
            client.store.take_letters(["a"], 1)
        assert client.run(client.store.figures()) == [{"run_s": {}}]
        assert [run.outcome for run in sandbox.advance("1h")] == ["succeeded"]


@pytest.mark.parametrize("kind", [SqlStore, without(Events)])
def test_the_suite_checks_events_only_if_the_store_has_them(kind, tmp_path):
    with closing(SqlTestbed(f"sqlite:///{tmp_path}/jobs.db", kind)) as bed, closing(conformance.House(bed)) as house:
        assert house.has_events == (kind is SqlStore)
        conformance.test_a_schedule_without_a_success_is_overdue_until_a_run_succeeds(house)


THIRD_PARTY = """
from contextlib import closing

import pytest
from rota.sched.store import optional
from rota.sched.store.conformance import *
from rota.sched.store.conformance.sql import *
from rota.sched.store.sql.store import SqlStore

lacking = optional.OrderKeys, optional.KeptSteps, optional.Mailboxes
Plain = type("Plain", (SqlStore,), {k: v for each in lacking for k, v in vars(each).items() if k[0] != "_"})

@pytest.fixture(scope="module")
def bed():
    with closing(SqlTestbed("sqlite:///jobs.db", Plain)) as bed:
        yield bed
"""


def test_an_older_testbed_passes_with_a_warning_for_each_lack_even_if_warnings_are_errors(tmp_path):
    (tmp_path / "test_plain.py").write_text(THIRD_PARTY)
    modules = conformance.capabilities, conformance.order_keys, conformance.steps, conformance.mailboxes
    tests = [f"test_plain.py::{name}" for each in modules for name in vars(each) if name.startswith("test_")]
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:django", *tests]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
    assert done.stdout.splitlines()[-1].lstrip("= ").startswith("3 passed")
    for name in ("OrderKeys", "KeptSteps", "Mailboxes"):
        assert f"UserWarning: the store lacks {name}" in done.stdout


@pytest.mark.parametrize("capability", [OrderKeys, KeptSteps, Mailboxes])
def test_a_testbed_that_lists_what_it_leaves_out_fails_for_any_other_lack(capability, tmp_path):
    test, url = conformance.test_the_store_has_a_capability_or_leaves_it_out_on_purpose, f"sqlite:///{tmp_path}/jobs.db"
    with closing(SqlTestbed(url, without(capability))) as bed, closing(conformance.House(bed)) as house:
        bed.leaves_out = [capability]
        test(house, capability)
        bed.leaves_out = []
        with pytest.raises(pytest.fail.Exception, match=f"lacks {capability.__name__}"):
            test(house, capability)


def test_a_store_holds_suspects_if_its_begin_takes_the_keyword():
    class Older(SqlStore):
        def begin(self, member, refs, handlers=None, unknown_after=3600.0): ...

    class Newer(Older):
        def begin(self, member, refs, handlers=None, unknown_after=3600.0, *, suspects=True): ...

    kinds = SqlStore, SandboxStore, Older, Newer
    assert [lacks(kind, SuspectRuns) for kind in kinds] == [False, False, True, False]
