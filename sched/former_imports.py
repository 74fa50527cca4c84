"""Former paths of modules, which programs and stores of other people import. Each leads to the same module as its present path."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from types import ModuleType

_STORE = "rota.sched.store"
MOVED = {
    "rota.sched.client.dead": "rota.sched.client.redrive",
    "rota.sched.client.declared": "rota.sched.client.apply",
    "rota.sched.client.waiting": "rota.sched.client.wait",
    "rota.sched.model.ledger": "rota.sched.model.run",
    "rota.sched.model.turns": "rota.sched.model.admission",
    "rota.sched.model.figures": "rota.sched.model.metrics",
    f"{_STORE}.changing": f"{_STORE}.common.changes",
    f"{_STORE}.checking": f"{_STORE}.common.doctor",
    f"{_STORE}.dead": f"{_STORE}.common.redrive",
    f"{_STORE}.finding": f"{_STORE}.common.find_job",
    f"{_STORE}.keys": f"{_STORE}.common.on_conflict",
    f"{_STORE}.limiting": f"{_STORE}.common.limits",
    f"{_STORE}.overdue": f"{_STORE}.common.overdue",
    f"{_STORE}.conformance.house": f"{_STORE}.conformance.testbed",
    "rota.workers.turns": "rota.workers.inbox.weights",
    "rota.workers.wear": "rota.workers.processes.recycling",
}
_FOLDERS = {
    ("rota.sched.handlers", "rota.sched.apps"): "app load_app",
    ("rota.workers", "rota.workers.attempts"): "attempt judge_attempt results",
    (
        "rota.workers",
        "rota.workers.commits",
    ): "connection_pools group_commit orm_sessions transaction write_lanes writes",
    ("rota.workers", "rota.workers.inbox"): "messages message_upkeep",
    ("rota.workers", "rota.workers.processes"): "parent_link process_metrics worker_processes",
    ("rota.workers", "rota.workers.running"): "blocked_loop call_handler context executor failure_log isolated",
}
MOVED |= {f"{old}.{name}": f"{new}.{name}" for (old, new), names in _FOLDERS.items() for name in names.split()}


class Finder:
    """Finds and loads the modules in MOVED. Python asks it only for modules that no other finder has."""

    @classmethod
    def find_spec(cls, name: str, *_: object) -> ModuleSpec | None:
        return ModuleSpec(name, cls) if name in MOVED else None  # type: ignore[arg-type]

    @staticmethod
    def create_module(_: ModuleSpec) -> None:
        return None

    @staticmethod
    def exec_module(module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(MOVED[module.__name__])
