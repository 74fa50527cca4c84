"""A call with its time and options, as an item of `submit_many` or `needs`. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from inspect import currentframe
from typing import Any, TypedDict, Unpack

from rota.sched.base.errors import UsageError
from rota.sched.model.job import Call, OnConflict, Options
from rota.sched.model.needs import listed
from rota.sched.timing.schedule import Once, When
lazy from rota.sched.model.retry_and_policy import Deadline, Duration, Reacting, Retry


class KeywordOptions(TypedDict, total=False):
    """The options that `Submission` does not take by position."""

    expect: Duration | None
    on_conflict: OnConflict | None
    meta: Mapping[str, Any] | None
    needs: Iterable[Any] | None
    regardless: bool | None
    order_key: str | None
    release_on_dead: bool | None
    signal: str | tuple[str, Any] | None
    signal_key: str | None
    max_delay: Duration | None
    priority: int | None
    deadline: Deadline | None
    on_late: Reacting | str | None


_NOT_GIVEN: Any = object()


class _Option[T]:
    """An attribute of a submission whose value is in its `options`. None if it is not there."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, item: Submission | None, owner: type) -> T | None:
        # `dataclasses.replace` passes each attribute to the constructor, where None would override an inherited tenant.
        caller: Any = getattr(currentframe(), "f_back", None)
        copies = caller.f_globals is replace.__globals__ and caller.f_code.co_name.endswith("replace")
        return None if item is None else item.options.get(self._name, _NOT_GIVEN if copies else None)  # type: ignore[return-value]

    def __set__(self, item: Submission, value: T | None) -> None:
        changed: Any = {**item.options, self._name: value}  # a new dict, because `copy.copy` shares the old one
        item.options = changed


@dataclass(init=False)
class Submission:
    """A job with options for `Client.submit_many`. It takes the same arguments as `Client.submit`, except `connection`.

        client.submit_many([Submission(send_invoice.call(invoice_id=n), key=f"batch-{n}") for n in range(1000)])

    Each argument is also an attribute, and `options` has the given options by name. `dataclasses.replace` returns a changed copy.

    Args:
        call: the handler and its arguments, from `handler.call(...)`.
        when: the time or schedule. Default: now.
        key, name, queue, tenant, retry, timeout, expires, expect, on_conflict, meta, needs, regardless, order_key, release_on_dead, signal, signal_key, max_delay, priority, deadline, on_late: as for `Client.submit`.
    """

    call: Call
    when: When
    key: _Option[str] = _Option()
    name: _Option[str] = _Option()
    queue: _Option[str] = _Option()
    tenant: _Option[str] = _Option()
    retry: _Option[Retry | Mapping[str, Any]] = _Option()
    timeout: _Option[Duration] = _Option()
    expires: _Option[Duration] = _Option()
    expect: _Option[Duration] = _Option()
    on_conflict: _Option[OnConflict] = _Option()
    meta: _Option[Mapping[str, Any]] = _Option()
    needs: _Option[Iterable[Any]] = _Option()
    regardless: _Option[bool] = _Option()
    order_key: _Option[str] = _Option()
    release_on_dead: _Option[bool] = _Option()
    signal: _Option[str | tuple[str, Any]] = _Option()
    signal_key: _Option[str] = _Option()
    max_delay: _Option[Duration] = _Option()
    priority: _Option[int] = _Option()
    deadline: _Option[Deadline] = _Option()
    on_late: _Option[Reacting | str] = _Option()

    __hash__ = object.__hash__  # two equal submissions are two jobs, so a set has to keep both

    def __init__(  # noqa: PLR0913, PLR0917 - the fields of the request
        self,
        call: Call,
        when: When = Once(),  # noqa: B008 - immutable
        key: str | None = _NOT_GIVEN,
        name: str | None = _NOT_GIVEN,
        queue: str | None = _NOT_GIVEN,
        tenant: str | None = _NOT_GIVEN,
        retry: Retry | Mapping[str, Any] | None = _NOT_GIVEN,
        timeout: Duration | None = _NOT_GIVEN,
        expires: Duration | None = _NOT_GIVEN,
        **options: Unpack[KeywordOptions],
    ) -> None:
        check_known(options)  # now, because `dataclasses.replace` would drop an unknown one
        self.call = call
        self.when = when
        values = zip(Options.__annotations__, (key, name, queue, tenant, retry, timeout, expires), strict=False)
        chosen: Any = {option: value for option, value in (*values, *options.items()) if value is not _NOT_GIVEN}
        if chosen.get("needs") is not None:  # a generator would be empty for a second submit
            chosen["needs"] = listed(chosen["needs"])
        self.options: Options = chosen


Submittable = Call | tuple[Call, "When"] | Submission


def check_known(options: Mapping[str, object]) -> None:
    if unknown := options.keys() - Options.__optional_keys__:
        raise UsageError(f"unknown option {min(unknown)!r}: use {', '.join(Options.__annotations__)}")
