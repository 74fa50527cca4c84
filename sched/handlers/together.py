"""Handlers that take many jobs in one call (docs/guides/together.md). Pure.

The first parameter of such a handler is a list. Each job's argument of that name is one item of the list.
"""

import inspect
import json
import operator
from collections import abc
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import reduce
from typing import Any, Union, get_args, get_origin

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import count_text, seconds
from rota.sched.base.errors import UsageError
from rota.sched.handlers.annotations import Unknown
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.handlers.signature import hint_of, parameters, return_hint, wants_context
lazy from rota.sched.model.retry_and_policy import Duration

LARGEST = 1000


@dataclass(frozen=True)
class Together:
    """Lets a handler take many jobs in one call. Each job is an ordinary run, and gives one item of the handler's list.

        @app.handler(together=Together(size=64, wait="200ms"))
        def lengths(texts: list[str]) -> list[int]:
            return [len(text) for text in texts]

        one = lengths.call("one text")

    The handler returns a result or an exception for each item, in their order. It gets no `ctx`. It can have further
    parameters, and jobs share a call only if those arguments are equal.

    Args:
        size: the most items of a call, up to 1,000.
        wait: the longest time that an item waits in its worker for others.
        key: keeps jobs apart that differ in it: "tenant", or the name of a field of the items.
    """

    size: int
    wait: Duration = 0.1
    key: str | None = None

    def __post_init__(self) -> None:
        if type(self.size) is not int or not 1 <= self.size <= LARGEST:
            raise UsageError(f"the size of Together is {quoted(self.size)}: give a whole number from 1 to {LARGEST}")
        if not isinstance(self.key, str | None):
            raise UsageError(f'the key of Together is {quoted(self.key)}: give "tenant", or a field of the items')
        seconds(self.wait, "the wait of Together")


class Items:
    """How the jobs of one handler become a call, and its return value their outcomes.

    one: stands for the function as a single job sees it. It has the annotations of one item and of one result.
    """

    def __init__(self, together: Together, function: Callable[..., Any], handler: str) -> None:
        if not isinstance(together, Together):
            raise UsageError(f"handler {handler}: together is {quoted(together)}: give Together(size=..., wait=...)")
        if wants_context(function):
            raise UsageError(f"handler {handler} takes many jobs in one call, so it gets no ctx: remove that parameter")
        self.size, self.wait, self._handler = together.size, seconds(together.wait, "wait"), handler
        signature, returned = parameters(function, handler), return_hint(function)
        first, rest = next(iter(signature.parameters.values()), None), [*signature.parameters.values()][1:]
        if first is None or first.kind is first.VAR_KEYWORD or (item := _inner(hint_of(function, first))) is None:
            raise UsageError(f"handler {handler} takes many jobs in one call: make its first parameter a list of items")
        self.name, self._key = (
            first.name,
            None if together.key in signature.parameters.keys() - {first.name} else together.key,
        )
        if self._key not in {None, "tenant"} and item in {str, int, float, bytes} and self._key != self.name:
            raise UsageError(
                f'the items of handler {handler} have no field {self._key!r}: use key="tenant", or add a parameter'
            )
        self._returns_nothing = returned in {None, type(None)}

        def one() -> None: ...

        single = [first.replace(annotation=item, default=first.empty), *rest]
        whole = signature.replace(parameters=single, return_annotation=_without_errors(_inner(returned) or Any))
        vars(one).update(__signature__=whole, __wrapped__=function)
        self.one = one

    def kind_of(self, args: Mapping[str, Any], tenant: str | None, *, has_hooks: bool) -> abc.Hashable:
        """A value that is equal for the jobs which may share a call. A call runs inside the hooks of one job, which may depend on its tenant."""
        item, apart = args.get(self.name), tenant if has_hooks or self._key == "tenant" else None
        field = item if self._key == self.name else item.get(self._key) if isinstance(item, dict) else None
        if self._key not in {None, "tenant", self.name} and not (isinstance(item, dict) and self._key in item):
            raise NoRetry(f"the item has no field {self._key!r}, the key of handler {self._handler}: add it")
        is_plain = field is None and len(args) == 1
        return apart if is_plain else (json.dumps({**args, self.name: field}, sort_keys=True), apart)

    def outcomes(self, value: Any, count: int) -> list[Any]:
        """The result or the exception of each item. Raises NoRetry unless the call's `value` has one for each."""
        if value is None and self._returns_nothing:
            return [None] * count
        if isinstance(value, list | tuple) and len(value) == count:
            return list(value)
        got = count_text(len(value), "result") if isinstance(value, list | tuple) else quoted(value)
        raise NoRetry(
            f"handler {self._handler} got {count_text(count, 'item')}, but has returned {got}: return a list with a result or an "
            "exception for each item, in their order, or annotate the handler with `-> None`"
        )


def _inner(hint: Any) -> Any:
    """The annotation of the items of a list. None if `hint` is no list."""
    if hint in {Any, Unknown} if isinstance(hint, abc.Hashable) else False:
        return hint
    is_list = (get_origin(hint) or hint) in {list, abc.Sequence, abc.Collection, abc.Iterable}
    return next(iter(get_args(hint)), Any) if is_list else None


def _without_errors(hint: Any) -> Any:
    kinds = get_args(hint) if get_origin(hint) is Union else [hint]
    results = [kind for kind in kinds if not (inspect.isclass(kind) and issubclass(kind, BaseException))]
    return reduce(operator.or_, results) if results else Any
