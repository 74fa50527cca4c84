"""Counts what agents use: for a quota of Rota, and for the limits of usage of pydantic-ai."""

from collections.abc import AsyncGenerator, Iterable, Mapping
from contextlib import asynccontextmanager
from decimal import Decimal
from typing import Any

from pydantic_ai.exceptions import FallbackExceptionGroup
from pydantic_ai.messages import ModelRequestAttempt, ModelResponse
from pydantic_ai.models import Model, StreamedResponse
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.usage import RunUsage
from rota.sched.handlers.context import current_run
from rota.sched.model.limits import Limit


class SpendingModel(WrapperModel):
    """Spends the tokens of each request that is really sent. A replay never reaches it, and an agent inside a step does."""

    def __init__(self, wrapped: Model, limit: Limit) -> None:
        super().__init__(wrapped)
        self._limit = limit

    async def request(self, *args: Any, **kwargs: Any) -> ModelResponse:
        try:
            response = await super().request(*args, **kwargs)
        except FallbackExceptionGroup as error:
            self._spend(error.attempts)
            raise
        self._spend([response, *(response.failed_attempts or ())])
        return response

    @asynccontextmanager
    async def request_stream(self, *args: Any, **kwargs: Any) -> AsyncGenerator[StreamedResponse]:
        stream = None
        try:
            async with super().request_stream(*args, **kwargs) as stream:
                yield stream
        finally:
            if stream is not None:  # the provider also counts a stream that broke
                response = stream.get()
                self._spend([response, *(response.failed_attempts or ())])

    def _spend(self, requests: Iterable[ModelResponse | ModelRequestAttempt]) -> None:
        if ctx := current_run():
            ctx.spend(self._limit, sum(each.usage.total_tokens for each in requests if each.usage))


class ToolUsage(RunUsage):
    """The usage of an agent run, as one call of a tool sees it. It knows the part that the call has added.

    A tool passes `usage=run.usage` to its delegates. Parallel calls share these numbers, so a difference between the begin and
    the end of a call would include the others.
    """

    __slots__ = ("_added",)
    _added: dict[str, Any]

    @classmethod
    def of(cls, shared: RunUsage) -> ToolUsage:
        view = cls.__new__(cls)
        object.__setattr__(view, "__dict__", vars(shared))
        object.__setattr__(view, "_added", {})
        return view

    def __setattr__(self, name: str, value: Any) -> None:
        if isinstance(value, int | float | Decimal) and (more := value - (getattr(self, name, 0) or 0)):
            self._added[name] = self._added.get(name, 0) + more
        super().__setattr__(name, value)

    def __copy__(self) -> RunUsage:
        return RunUsage(**vars(self) | {"details": self.details.copy()})

    def __reduce__(self) -> str | tuple[Any, ...]:
        return RunUsage, (), vars(self.__copy__())

    def own(self) -> dict[str, Any]:
        """The call's part, as JSON."""
        return {name: str(each) if isinstance(each, Decimal) else each for name, each in self._added.items()}

    def restore(self, own: Mapping[str, Any]) -> None:
        """Adds the part that an earlier attempt has stored, as far as this one has not added it."""
        for name, each in own.items():
            if (lacking := (Decimal(each) if isinstance(each, str) else each) - self._added.get(name, 0)) > 0:
                setattr(self, name, (getattr(self, name, 0) or 0) + lacking)
