"""A limit as the store has it, and the gates of a run: the limits that it has to pass, each with its key. Pure."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from rota.sched.base import storable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

KEY_LIMIT = 60
"""Only the first characters of a key count, because the store has an index on keys."""
GATES_LIMIT = 640
"""The most characters of a run's limits that the SQL store can index. The longest names and keys fit, unless JSON escapes a key."""
JOB = "job:"
"""The prefix of the limit of a single job, which has one run at a time. It comes from the overlap policy."""

_ESCAPED = re.compile(r'[\x00-\x1f"\\]')


@dataclass(frozen=True, slots=True)
class StoredLimit:
    """A limit in the store.

    name: its name, `queue:NAME` or `tenant:NAME`.
    handlers: the handlers that have it.
    code: the rules from the code, as `Limit.rules` returns them.
    own: the rules that users have set. They override those from the code. `keys` has the rules of single keys.
    state: its pause, and what `admission.py` notes.
    """

    name: str
    handlers: Sequence[str] = ()
    code: Mapping[str, Any] = field(default_factory=dict)
    own: Mapping[str, Any] = field(default_factory=dict)
    state: Mapping[str, Any] = field(default_factory=dict)

    @property
    def key(self) -> str | None:
        """The argument that is the key, or "tenant". Tenants take turns in a limited queue."""
        return "tenant" if self.name.startswith("queue:") else self.code.get("key")

    def rule(self, key: str | None = None) -> Mapping[str, Any]:
        """The rules for all runs, or for those of one key."""
        if key is None:
            return {**self.code, **self.own}
        return {**(self.code.get("each") or {}), **self.own.get("keys", {}).get(key, {})}

    def covers(self, queue: str, handler: str, tenant: str | None) -> bool:
        """Whether runs of this kind pass the limit."""
        return handler in self.handlers or self.name in {f"queue:{queue}", f"tenant:{tenant}"}

    def key_of(self, tenant: str | None, args: str) -> str:
        """The key of a run, from its tenant or its arguments (JSON text). `gates` of the Postgres store does the same in SQL."""
        text = tenant if self.key == "tenant" else None
        if self.key and self.key != "tenant":
            with suppress(ValueError, RecursionError, AttributeError):  # a row may hold anything
                value = storable.loads(args).get(self.key)
                text = None if value is None else storable.as_text(value)
        return (text or "")[:KEY_LIMIT]

    @property
    def useless(self) -> bool:
        """Whether nothing uses the limit any more."""
        return not (self.handlers or self.own or self.state.get("until"))


def gates(limits: Iterable[StoredLimit], run: Any, *, alone: bool) -> str | None:
    """The queue of a run, and the limits that it has to pass, each with its key, as JSON text. None if there are no limits.

    run: has the columns `job_id`, `queue`, `handler`, `tenant` and `args`.
    alone: the runs of its job must not overlap.
    """
    found = [
        [each.name, each.key_of(run.tenant, run.args)]
        for each in sorted(limits, key=lambda each: (":" in each.name, each.name))
        if each.covers(run.queue, run.handler, run.tenant)
    ]
    found += [[f"{JOB}{run.job_id}", ""]] if alone else []
    if not found:
        return None
    text = json.dumps([run.queue, *found], ensure_ascii=False)
    if len(text) <= GATES_LIMIT:
        return text
    return json.dumps([run.queue, *([name, _ESCAPED.sub("_", key)] for name, key in found)], ensure_ascii=False)


def only_alone(limits: str) -> bool:
    """Whether a run has no limits except that it must not overlap others of its job."""
    return all(name.startswith(JOB) for name, _ in json.loads(limits)[1:])


def outside(limits: Iterable[StoredLimit], run: Any, name: str | None) -> bool:
    """Whether a published run has to pass its limits again, because limit `name` has changed or another one is new."""
    return any(
        each.covers(run.queue, run.handler, run.tenant)
        and (each.name == name or f", [{json.dumps(each.name)}" not in (run.limits or ""))
        for each in limits
    )
