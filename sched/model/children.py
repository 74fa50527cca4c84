"""The children that a handler submits with `ctx.call` and `ctx.call_all` (docs/guides/children.md). Pure.

Each `ctx.call` or `ctx.call_all` is one wait of the parent, with an id of its own. That id is the `waiter` of an `Edge`
to each child (`needs.py`). So schedulers record the children's ends as they do for a batch. The wait is over once every
edge has an outcome.
"""

import json
import zlib
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from rota.sched.base import sealing
from rota.sched.base.storable import loads
from rota.sched.model.request import stored_text
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.submission import Submission

MOST_CHILDREN = 10_000
TIMED_OUT = "timed_out"
"""The outcome of a child that had not ended by the timeout of its call."""


class ChildCall(NamedTuple):
    """A stored call, with the run of its parent. It is `open` until the parent has stored its outcome."""

    id: str
    run: RunKey
    name: str
    open: bool


class Outcome(NamedTuple):
    """How a child has ended. `reason` says why it has not succeeded, or why its result is missing."""

    job_id: str
    state: str
    reason: str | None
    result: Any


def outcomes_of(text: str) -> list[Outcome]:
    """Reads the stored result of a call."""
    return [Outcome(*each) for each in loads(text)]


def outcome_text(job_id: str, state: str, reason: str | None, result: str | None) -> str:
    """An `Outcome` as JSON, from a result that is JSON already."""
    return f"{json.dumps([job_id, state, reason and reason[:1000]], ensure_ascii=False)[:-1]}, {result or 'null'}]"


def fingerprints(children: Sequence[Submission], key_id: str | None = None) -> list[int]:
    """A number for each child. Its upper 32 bits stand for the handler and its arguments, and the lower ones for its options.

    Secrets count among the options, because they can be renewed. `key_id` encrypts them, by default the first key.
    """
    return [_fingerprint(each, key_id) for each in children]


def _fingerprint(child: Submission, key_id: str | None) -> int:
    args = stored_text(child.call.args)
    secrets = "".join(sealing.tokens(sealing.resealed(args, key_id) if key_id else args))
    options = ascii((child.call.queue, child.when, sorted(child.options.items()))) + secrets
    return zlib.crc32(f"{child.call.handler} {sealing.blanked(args)}".encode()) << 32 | zlib.crc32(options.encode())


def places(stored: Sequence[int], now: Sequence[int]) -> Sequence[int] | None:
    """For each call of a resume, the place of its child. None if the calls no longer match the stored ones.

    A list that comes from a set can have another order at each resume.
    Options such as a time may change, unless two calls differ only in their options.

    >>> places([7, 8, 9], [9, 7, 8]), places([7, 8], [7, 5]), places([7], [7, 8])
    ([2, 0, 1], None, None)
    """
    for shift in (0, 32):
        old, new = ([each >> shift for each in prints] for prints in (stored, now))
        if sorted(old) == sorted(new) and len({*old}) == len({*stored}) == len({*now}):
            known = defaultdict(list)
            for place, each in reversed(list(enumerate(old))):
                known[each].append(place)
            return [known[each].pop() for each in new]
    return None
