"""The statements that a store provides for the rules in `common`. Importing this module imports those rules."""

from __future__ import annotations

from typing import Protocol

from rota.sched.store.common.children import Calling
from rota.sched.store.common.limits.declarations import Declaring
from rota.sched.store.common.limits.find_turns import Looking
from rota.sched.store.common.order import Lines
from rota.sched.store.common.overdue import Watching
from rota.sched.store.common.redrive import DeadStatements
from rota.sched.store.common.start_signals import Starting
from rota.sched.store.features import Features


class Statements(DeadStatements, Looking, Declaring, Calling, Starting, Watching, Lines, Features, Protocol):
    """The statements for all rules in `common`."""
