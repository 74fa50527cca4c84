"""The context that a new job gets from the submitting code: `meta`, and values inherited from the submitting run.

Pure.
"""

import json
from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import check_json
from rota.sched.base.least_size import least_size
from rota.sched.base.sizes import FAR
lazy from rota.sched.model.job import Call

META_LIMIT = 4096
"""The size limit of `meta`, in bytes of JSON."""
_TOO_LARGE = f"the limit is {META_LIMIT}: pass large values as arguments"
CHECKSUM = "rota.checksum"
"""The key in `meta` for an adapter's checksum of a task's envelope (`hosted_tasks.py`).

The checksum shows that the adapter wrote the envelope. So AMQP senders may not set this key, and no job inherits it.
"""


class Inheritance(NamedTuple):
    """The values that a run passes to the jobs that it submits.

    meta: context from the submitting code, such as a request id.
    dead, dead_handler: if the run descends from an `on_dead` job, the run whose death began that chain, and its
        handler. They keep `on_dead` from being called in an endless loop (see `Policy`).
    after_cancel: the run is the job of an `on_cancel`, or descends from one.
    after_alert: the same for the `on_dead` of an app.
    priority: for the jobs that get none from their submit or their handler.
    """

    tenant: str | None
    meta: Mapping[str, Any] | None
    dead: str | None = None
    dead_handler: str | None = None
    after_cancel: bool | None = None
    after_alert: bool | None = None
    priority: int | None = None


INHERITANCE: ContextVar[Inheritance | None] = ContextVar("inheritance", default=None)
"""The inheritance from the run that is submitting in this thread or task. None outside a run, or if it is empty."""


def carried(call: Call, own: object = None) -> dict[str, Any] | None:
    """Returns the `meta` of a new job.

    It merges the inherited values, the results of the app's submit hooks, and `own`, in this order. A later value
    overrides an earlier one.
    """
    inherited, hooks = INHERITANCE.get(), () if call.app is None else call.app.submit_hooks
    found = dict(inherited.meta or {}) if inherited else {}
    found.pop(CHECKSUM, None)
    for hook in hooks:
        found |= _checked(hook(call), f"the result of hook {getattr(hook, '__name__', 'on_submit')}")
    found |= _checked(own, "meta")
    if not found:
        return None
    text = json.dumps(found, ensure_ascii=False, separators=(",", ":"))
    if (size := len(text.encode())) > META_LIMIT:
        raise UsageError(f"meta has {size} bytes of JSON, {_TOO_LARGE}")
    copy: dict[str, Any] = json.loads(text)  # the caller may change its values before the job is stored
    return copy


def _checked(value: object, what: str) -> dict[str, Any]:
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise UsageError(f'{what} is {quoted(value)}: give a dict of JSON values, such as {{"request_id": "7f3a"}}')
    if (size := least_size(value, FAR * META_LIMIT)) > FAR * META_LIMIT:
        raise UsageError(f"meta has {size} bytes of JSON or more, {_TOO_LARGE}")
    check_json(dict(value), what)
    return dict(value)
