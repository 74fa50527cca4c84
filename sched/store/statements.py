"""The statements that a store provides for the rules in `common`. Importing this module imports those rules."""

from __future__ import annotations

from typing import Protocol

from rota.sched.store.common.changes import Changing
from rota.sched.store.common.limits.declarations import Declaring
from rota.sched.store.common.limits.find_turns import Looking
from rota.sched.store.common.limits.pauses import Pausing
from rota.sched.store.common.needs.waiters import Waiting
from rota.sched.store.common.order import Lines
from rota.sched.store.common.overdue import Watching
from rota.sched.store.common.redrive import DeadStatements


class Statements(Changing, Pausing, Protocol):
    """The statements that a store provides for `BaseStore`."""


class AllStatements(Statements, Looking, Declaring, DeadStatements, Waiting, Watching, Lines, Protocol):
    """The statements for all rules in `common`."""
