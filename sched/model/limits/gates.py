"""The stored form of a limit, and the gates of a run. Pure.

A run stores its queue and its gates as JSON in the column `limit_group`:
`["billing", ["stripe", "7"], ["tenant:acme", ""]]`.
"""

import base64
import hashlib
import json
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from rota.sched.base import storable
lazy from rota.sched.timing.calendars import Calendar

KEY_LIMIT = 60
"""A key of this length or more is stored as its first characters and a digest, because the store has an index on keys."""
DIGEST = 10
"""The length of that digest, which is the start of the key's SHA-256 in base 64."""
KEY_JSON = KEY_LIMIT + len('"~"') + DIGEST
"""The most characters of a stored key as JSON text."""
GATES_LIMIT = 640
"""The most characters of a run's limits that the SQL store can index. A limit of each kind fits, with the longest names and keys."""
JOB = "job:"
"""The prefix of a gate that blocks a run while the named job has another run under way.

The gate names the run's own job if that job's runs must not overlap. Otherwise it names the job that the run's job has
replaced with `on_conflict="replace"` (`Policy.after`).
"""
ALL_QUEUES = "queue:*"
"""The limit that exists while all queues are paused. It applies to each queue that is not among the `spared` in its `code`."""
HOURS = ("open", "closed")
"""The rules that are a limit's opening hours (`hours.py`)."""
SWEPT = "swept"
"""An entry in the state of a limit, which shows schedulers that single keys of the limit may be paused.

A key that has failed or is paused has a row of its own in the table of limits (`circuit.py`). Schedulers read those
rows only if this entry exists, so removing it resumes all keys. Its value is the time at which the rows that no longer
matter were last deleted.
"""

ESCAPED = r'[\x00-\x1f"\\]'
"""The characters that JSON escapes, as a regular expression of Python and of Postgres."""

_DIGESTED = re.compile(rf"(.{{1,{KEY_LIMIT}}})~[A-Za-z0-9+/]{{{DIGEST}}}")


def stored_key(text: str) -> str:
    """The form in which the store has a key. `stored_key` of the Postgres store does the same in SQL.

    >>> stored_key("acme"), stored_key("x" * 100)[55:]
    ('acme', 'xxxxx~Cey268i878')
    """
    if len(text) < KEY_LIMIT and len(json.dumps(text, ensure_ascii=False)) <= KEY_JSON:
        return text
    digest = base64.b64encode(hashlib.sha256(text.encode(errors="surrogatepass")).digest()).decode()
    return f"{_plain(text[:KEY_LIMIT])}~{digest[:DIGEST]}"


def given_key(text: str) -> str:
    """Returns the stored form of a user's key. Users may also give the stored form, as Rota prints it."""
    return text if _DIGESTED.fullmatch(text) and _plain(text) == text else stored_key(text)


def former_keys(key: str, known: Collection[str]) -> list[str]:
    """Returns the names in `known` under which version 0.2.0 stored this key.

    That version cut long keys without a digest.
    """
    found = _DIGESTED.fullmatch(key)
    if found is None:
        return []
    start = found[1]
    names = [name for name in known if _plain(name) == start] if "?" in start else [start]
    return [name for name in names if name in known and (len(name) == KEY_LIMIT or stored_key(name) == key)]


def _plain(text: str) -> str:
    return re.sub(ESCAPED, "?", text)


def place_limits(queue: str, tenant: str | None) -> list[str]:
    """The names of the limits that users can set for the queue and the tenant of a run."""
    return [ALL_QUEUES, f"queue:{queue}", *([] if tenant is None else [f"tenant:{tenant}"])]


@dataclass(frozen=True, slots=True)
class StoredLimit:
    """A limit in the store.

    name: its name, `queue:NAME` or `tenant:NAME`.
    handlers: the handlers that have it.
    code: the rules from the code, as `Limit.rules` returns them, with two more entries. `except` maps a handler to the
        queues in which its name refers to another app's handler, so that the limit does not apply. `keyed` maps a
        handler to its `key` argument and that argument's `default`, if it has a default or its argument differs from
        `key`. If the limit has a `cost`, then `costs` has that of each handler (`cost.py`).
    own: the rules that users have set. They override those from the code. `keys` has the rules of single keys.
    state: its pause, and the bookkeeping of `admission.py`, such as the key that gets the next start, and the time at
        which a rate allows that start.
    starts: the Unix time of the latest start under each slow rate, by key or None, as far as a reader has added it. It
        is no part of the limit's row. In a limit with a cost, it is the time at which the rate has covered the latest start.
    calendars: the stored calendars of its hours, as far as a reader has added them. They are no part of its row either.
    """

    name: str
    handlers: Sequence[str] = ()
    code: Mapping[str, Any] = field(default_factory=dict)
    own: Mapping[str, Any] = field(default_factory=dict)
    state: Mapping[str, Any] = field(default_factory=dict)
    starts: Mapping[str | None, float] = field(default_factory=dict)
    calendars: Mapping[str, Calendar] = field(default_factory=dict)

    @property
    def key(self) -> str | None:
        """The argument that is the key, or "tenant". A queue's limit uses "tenant", so that tenants share it fairly."""
        return "tenant" if self.name.startswith("queue:") and self.name != ALL_QUEUES else self.code.get("key")

    @property
    def unit(self) -> str | None:
        """The argument that is the cost of a run. None if the rates count starts."""
        return str(self.code["cost"]["argument"]) if "cost" in self.code else None

    def rule(self, key: str | None = None) -> Mapping[str, Any]:
        """The rules for all runs, or for those of one key."""
        if key is None:
            return {**self.code, **self.own}
        keys = self.own.get("keys", {})
        rules = dict(self.code.get("each") or {})
        for name in (*former_keys(key, keys), key):
            rules |= keys.get(name, {})
        return rules

    @property
    def has_rate(self) -> bool:
        """Whether the limit or any of its keys has a rate."""
        return self.longest_pause > 0

    @property
    def has_hours(self) -> bool:
        return not (self.code.keys().isdisjoint(HOURS) and self.own.keys().isdisjoint(HOURS))

    @property
    def longest_pause(self) -> float:
        """The seconds between two starts under its slowest rate, or 0 without a rate."""
        rules = (self.rule(), self.code.get("each") or {}, *self.own.get("keys", {}).values())
        return max((1 / rule["rate"] for rule in rules if rule.get("rate")), default=0.0)

    def counts_running(self, key: str) -> bool:
        """Whether a `running` rule applies to runs with this key."""
        return any(self.rule(scope).get("running") is not None for scope in (None, key))

    def covers(self, queue: str, handler: str, tenant: str | None) -> bool:
        """Whether the limit applies to runs with this queue, handler and tenant."""
        if handler in self.handlers:
            return queue not in self.code.get("except", {}).get(handler, ())
        return self.name in place_limits(queue, tenant) and queue not in self.code.get("spared", ())

    def key_of(self, tenant: str | None, args: str, handler: str = "") -> str:
        """The key of a run, from its arguments (JSON text) or else its tenant. `key_of` of the Postgres store does the same in SQL."""
        own = self.code.get("keyed", {}).get(handler, {})
        key = own.get("key", self.key)
        text = None
        if key and ":" not in self.name:
            with suppress(ValueError, RecursionError, AttributeError):  # a row may hold anything
                value = storable.loads(args).get(key, own.get("default"))
                text = None if value is None else storable.as_text(value)
        return stored_key((tenant if text is None and key == "tenant" else text) or "")

    @property
    def useless(self) -> bool:
        """Whether nothing uses the limit any more."""
        return not (self.handlers or self.own or "until" in self.state or SWEPT in self.state)


def gates(limits: Iterable[StoredLimit], run: Any, *, alone: bool) -> str | None:
    """The queue of a run, and the limits that it has to pass, each with its key, as JSON text. None if there are no limits.

    run: has the columns `job_id`, `queue`, `handler`, `tenant`, `args` and `predecessor`.
    alone: the runs of its job must not overlap.
    """
    mine = [each for each in limits if each.covers(run.queue, run.handler, run.tenant)]
    found = [_gate(each, run) for each in sorted(mine, key=lambda each: (":" in each.name, each.name))]
    if job := run.job_id if alone else run.predecessor:
        found.append([f"{JOB}{job}", ""])
    if not found:
        return None
    # Drop limits until the text fits the column. That is needed only if a handler has several limits, and nearly all
    # names are as long as they can be.
    while len(text := _json([run.queue, *found])) > GATES_LIMIT and len(found) > 1 and ":" not in found[1][0]:
        del found[1]
    return text


def barrier_of(job_id: str) -> str:
    """The `Policy.after` of runs that wait until nothing runs any more that this job has replaced, such as the members of a batch.

    A JOB gate has room for one UUID. So this is the job's id with the UUID version 8, which no job has. Any number of
    runs may pass that gate together.
    """
    return f"{job_id[:14]}8{job_id[15:]}"


def barrier_owner(after: str) -> str | None:
    """The job whose barrier this is. None for the id of a job."""
    return f"{after[:14]}7{after[15:]}" if after[14:15] == "8" else None


def is_alone(run: Any) -> bool:
    """Whether the gates of a run say that it must not overlap others of its job."""
    return f'["{JOB}{run.job_id}"' in (run.limit_group or "")


def _gate(limit: StoredLimit, run: Any) -> list[str]:
    return [limit.name, limit.key_of(run.tenant, run.args, run.handler)]


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def only_alone(limit_group: str) -> bool:
    """Whether a run's only gates are JOB gates, so that it waits for other runs of a job, but for no limit."""
    return all(name.startswith(JOB) for name, _ in json.loads(limit_group)[1:])


def outside(limits: Iterable[StoredLimit], run: Any, name: str | None) -> bool:
    """Whether a published run has to pass its limits again.

    It has to if its stored gates are outdated, or if it is subject to the limit `name`, whose rules have changed.
    """
    mine = {tuple(_gate(each, run)) for each in limits if each.covers(run.queue, run.handler, run.tenant)}
    passed = {tuple(gate) for gate in json.loads(run.limit_group or "[]")[1:] if not gate[0].startswith(JOB)}
    return mine != passed or any(gate[0] == name for gate in mine)
