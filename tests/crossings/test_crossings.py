"""The state machine finds nothing on fixed seeds. `make crossings` tries new ones."""

from __future__ import annotations

import pytest

from tests.crossings import relatives
from tests.crossings.machine import cross
from tests.crossings.model import Finding
from tests.schedule import repeat

REPEATS = (100010, 300035, 400100, 400101, 400104, 400111, 400170, 500026, 500017, 500020, 500021)
REPEATS += (600200, 700002, 700024, 700100, 118, 319, 884, 12260, 13864, 300013, 400110, 600101)
SQLITE = (6, 500037, 700020, *map(repeat, REPEATS))
POSTGRES = (repeat(118), repeat(200000), 300033, repeat(600400), repeat(700020))


@pytest.mark.parametrize("seed", SQLITE)
def test_sqlite_keeps_its_promises(seed, tmp_path):
    cross(f"sqlite:///{tmp_path}/jobs.db", seed)


@pytest.mark.parametrize("seed", POSTGRES)
def test_postgres_keeps_its_promises(seed, store_url):
    cross(store_url, seed)


@pytest.mark.tier("long")
@pytest.mark.parametrize("seed", [0, *map(repeat, (1, 2, 3))])
def test_children_start_signals_and_deadlines_keep_their_promises_on_sqlite(seed, tmp_path):
    relatives.cross(f"sqlite:///{tmp_path}/jobs.db", seed)


@pytest.mark.parametrize("seed", [repeat(100)])
def test_children_start_signals_and_deadlines_keep_their_promises_on_postgres(seed, store_url):
    relatives.cross(store_url, seed)


def test_a_finding_names_its_seed_and_is_repeated_step_by_step(tmp_path, monkeypatch):
    monkeypatch.setattr("rota.workers.simulated.SimulatedWorker._declare", lambda *_: None)
    reports = []
    for name in ("first", "second"):
        with pytest.raises(Finding, match="make crossings SEED=1 STORE=sqlite") as found:
            cross(f"sqlite:///{tmp_path}/{name}.db", 1)
        reports.append(str(found.value))
    assert reports[0] == reports[1]
