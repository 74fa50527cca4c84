"""Lets an agent wait for a person."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from pydantic_ai import durable_exec
from pydantic_ai.durable_exec import (
    ExternalEventWaiter,
)
from rota.contrib.pydantic_ai.names import INSIDE, running
from rota.contrib.pydantic_ai.operations import as_step
from rota.sched.handlers.exceptions import NoSignal
from rota.sched.model.policy import Retry
lazy from pydantic import JsonValue


@dataclass(frozen=True)
class Waiter(ExternalEventWaiter):
    """Waits for a signal. The token that the application gets is the signal's name."""

    retry: Retry | None

    async def wait(
        self,
        name: str,
        *,
        ask: Callable[[str], Awaitable[JsonValue]],
        timeout: timedelta | None,  # noqa: ASYNC109 - the store keeps it
    ) -> JsonValue:
        signal = INSIDE.get()[-1].step_name(name)
        answer: JsonValue = await as_step(f"{signal}/ask", partial(ask, signal), self.retry)
        try:
            return await running().await_for(signal, timeout=timeout) if answer is None else answer
        except NoSignal as error:
            raise durable_exec.ExternalEventError(f"No answer arrived within {timeout}.") from error
