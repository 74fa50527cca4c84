"""Names the steps of agents.

A resume finds a step by its name, so names must not depend on the order in which parallel calls end. The second run of the
agent `helper` in a handler has steps such as `helper/2/model` and `helper/2/refund/CALL_ID`. A name that comes again gets a
number, as in `helper/2/model/3`.
"""

import contextvars
import re
import uuid
from collections import Counter
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from pydantic_ai import RunContext, durable_exec
from pydantic_ai.durable_exec import (
    DurableOperation,
)
from rota.sched.handlers.context import Context, current_run
from rota.sched.handlers.exceptions import NoRetry
from rota.workers.execution.adapters import AdaptedRun


def running() -> Context:
    ctx = current_run()
    assert ctx is not None
    return ctx


@dataclass(eq=False)
class AgentRun:
    """One run of an agent. `overlaps` says that another ran beside it. `request` is the context of its latest model request."""

    name: str
    overlaps: bool = False
    request: contextvars.Context | None = None
    _used: Counter[str] = field(default_factory=Counter)

    def step_name(self, what: str) -> str:
        self._used[what] += 1
        return f"{self.name}/{what}" + (f"/{self._used[what]}" if self._used[what] > 1 else "")


INSIDE: ContextVar[tuple[AgentRun, ...]] = ContextVar("agent runs", default=())
"""The runs that the caller is inside. There are several if a tool with `durable=False` calls an agent."""


class Runs:
    """The runs of agents in one attempt of a handler."""

    def __init__(self) -> None:
        self.by_id: dict[tuple[str, str | None], AgentRun] = {}
        self.open: set[AgentRun] = set()
        self.failed_usage: dict[str, dict[str, Any]] | None = None
        """What the failed tries of each tool call have used in earlier attempts, once it is read."""
        self._numbers = Counter[str]()

    @staticmethod
    def current() -> Runs:
        return _RUNS.setdefault(running(), Runs())

    def find(self, agent: str, run_id: str | None) -> AgentRun:
        if (agent, run_id) not in self.by_id:
            self._numbers[agent] += 1
            self.by_id[agent, run_id] = AgentRun(f"{agent}/{self._numbers[agent]}")
        return self.by_id[agent, run_id]

    def begin(self, run: AgentRun) -> None:
        others = self.open.difference(INSIDE.get())
        if others and not AdaptedRun(running()).keeps_order:
            raise NoRetry(
                f"the agent runs {min(each.name for each in others)} and {run.name} overlap outside the event loop of an async "
                "handler, so a resume could swap their steps: make the handler `async def`, and await agent.run in its tasks"
            )
        self.open.add(run)
        for each in (run, *others) if others else ():
            each.overlaps = True


_RUNS: WeakKeyDictionary[Context, Runs] = WeakKeyDictionary()


def label_of(operation: DurableOperation[Any, Any, Any], params: Any, run: RunContext[Any] | None) -> str:
    """Says what a step does within its agent run."""
    which = operation.operation_id
    if isinstance(which, durable_exec.ModelRequestId):
        return "model"
    if isinstance(which, durable_exec.ToolsetCallToolId):
        label = params.name
    elif isinstance(which, durable_exec.CapabilityOperationId | durable_exec.ToolsetGetToolsId):
        label = durable_exec.JournalOperationNamer("").operation_name(which).lstrip("_")
    else:
        label = ".".join(filter(None, (type(which).__name__.removesuffix("Id"), getattr(which, "toolset_id", None))))
    if not (call := run and run.tool_call_id):
        return str(label)
    return f"{label}/{call if re.fullmatch('[!-~]{1,64}', call) else uuid.uuid5(uuid.NAMESPACE_URL, ascii(call))}"
