"""Keeps the old import paths of moved modules working, for users' programs and third-party stores.

Importing an old path returns the same module object as importing the current path.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from types import ModuleType

_RENAMED = {
    "sched.base.duration_syntax": "sched.base.durations",
    "sched.base.formats": "sched.base.json_schema",
    "sched.client.dead": "sched.client.redrive",
    "sched.client.declared": "sched.client.apply",
    "sched.client.explain_live": "sched.client.explain.live",
    "sched.client.explain_needs": "sched.client.explain.needs",
    "sched.client.explain_next": "sched.client.explain.upcoming",
    "sched.client.explain_past": "sched.client.explain.ended",
    "sched.client.targets": "sched.client.show",
    "sched.client.waiting": "sched.client.wait",
    "sched.handlers.plain_json": "sched.base.plain_json",
    "sched.handlers.unannotated_args": "sched.handlers.signature",
    "sched.model.causes": "sched.model.dead",
    "sched.model.family": "sched.model.job_graph",
    "sched.model.figures": "sched.model.metrics",
    "sched.model.ledger": "sched.model.run",
    "sched.model.parent": "sched.model.inheritance",
    "sched.model.results": "sched.model.attempts",
    "sched.model.turns": "sched.model.limits.admission",
    "sched.scheduler.bundles": "sched.scheduler.dispatch",
    "sched.store.changing": "sched.store.common.changes",
    "sched.store.checking": "sched.store.common.doctor",
    "sched.store.common.describe": "sched.store.common.find_job",
    "sched.store.common.look": "sched.store.common.limits.find_turns",
    "sched.store.common.regate": "sched.store.common.limits.renew_gates",
    "sched.store.common.submit_needs": "sched.store.common.needs.submit",
    "sched.store.common.waiters": "sched.store.common.needs.waiters",
    "sched.store.conformance.house": "sched.store.conformance.testbed",
    "sched.store.dead": "sched.store.common.redrive",
    "sched.store.finding": "sched.store.common.find_job",
    "sched.store.keys": "sched.store.common.on_conflict",
    "sched.store.limiting": "sched.store.common.limits",
    "sched.store.outside_transaction": "sched.store.transaction",
    "sched.store.sql.primary": "sched.store.sql.by_primary_key",
    "sched.store.sql.waits": "sched.store.sql.link",
    "sched.timing.dialects": "sched.timing.cron",
    "sched.timing.zone_hints": "sched.timing.zones",
    "workers.message_upkeep": "workers.inbox.messages",
    "workers.parent_link": "workers.processes.worker_processes",
    "workers.turns": "workers.inbox.weights",
    "workers.commits.write_lanes": "workers.commits.committers",
    "workers.write_lanes": "workers.commits.committers",
    "workers.wear": "workers.processes.recycling",
}
_IN_OTHER_FOLDERS = {
    ("sched.client", "sched.client.explain"): "reasons",
    ("sched.handlers", "sched.apps"): "app load_app",
    ("sched.model", "sched.model.limits"): "admission breaker circuit declarations gates gauge groups held",
    ("sched.store.common", "sched.store.common.limits"): "admission declarations held pauses",
    ("sched.store", "sched.store.common"): "overdue",
    ("workers", "workers.attempts"): "attempt judge_attempt results",
    ("workers", "workers.running"): "blocked_loop call_handler context executor failure_log isolated isolated_child",
    (
        "workers",
        "workers.commits",
    ): "connection_pools group_commit orm_sessions transaction transaction_guard writes",
    ("workers", "workers.runtime"): "event_loop forks garbage lazy_results",
    ("workers.running", "workers.steps"): "steps",
    ("workers.running", "workers.steps.tasks"): "branches",
    ("workers", "workers.inbox"): "messages",
    ("workers", "workers.processes"): "process_metrics worker_processes",
}
MOVED = {f"rota.{old}": f"rota.{new}" for old, new in _RENAMED.items()} | {
    f"rota.{old}.{name}": f"rota.{new}.{name}"
    for (old, new), names in _IN_OTHER_FOLDERS.items()
    for name in names.split()
}


class Finder:
    """An import hook for the modules in MOVED. Python uses it only if no other finder has found the module."""

    @classmethod
    def find_spec(cls, name: str, *_: object) -> ModuleSpec | None:
        return ModuleSpec(name, cls) if name in MOVED else None  # type: ignore[arg-type]

    @staticmethod
    def create_module(_: ModuleSpec) -> None:
        return None

    @staticmethod
    def exec_module(module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(MOVED[module.__name__])
