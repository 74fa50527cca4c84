"""What a new job carries besides its request: `meta`, and what it inherits from the run that submits it. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import check_json
from rota.sched.base.least_size import least_size
from rota.sched.base.sizes import FAR

if TYPE_CHECKING:
    from rota.sched.model.job import Call

META_LIMIT = 4096
"""The size limit of `meta`, in bytes of JSON."""
_TOO_LARGE = f"the limit is {META_LIMIT}: pass large values as arguments"
CHECKSUM = "rota.checksum"
"""The key in `meta` with which an adapter vouches for the arguments of one job. AMQP refuses it, and no job inherits it."""
ENVELOPE = "_celery"
"""The argument in which that adapter keeps a task's id and what follows the task. No change may drop it."""


class Inheritance(NamedTuple):
    """What a run hands to the jobs that it submits. `meta`, `dead` and `dead_handler` are those of its policy."""

    tenant: str | None
    meta: Mapping[str, Any] | None
    dead: str | None = None
    dead_handler: str | None = None


INHERITANCE: ContextVar[Inheritance | None] = ContextVar("inheritance", default=None)
"""That of the run that is submitting in this thread or task. None if there is no run, or if it has nothing to hand on."""


def carried(call: Call, own: object = None) -> dict[str, Any] | None:
    """Returns the `meta` of a new job: the inherited one, then that of the app's hooks, then its `own`. The later one wins."""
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
