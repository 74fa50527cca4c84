"""The stream of a run: its entries, its limits, and the rules for a try that runs again (docs/guides/streams.md). Pure.

A stream is a log, in which the worker gives each entry the next position. A value belongs to the step that has emitted
it, or else to the handler. When its source runs again, the worker appends an entry that tells the store which values to
delete.

Two more kinds of entries mark values as final. A worker stores such an entry before the commit that it describes. So
the entry counts only if the next try finds that commit, and the two need not be atomic:

- `checkpoint` has the digest of a checkpoint. The source's values before it stay if the next try begins with that checkpoint.
- `calls` has the names of steps or waits. The handler's values before it stay if the run has stored one of those calls.
"""

import hashlib
import json
from collections.abc import Container, Sequence
from typing import Any, Literal, NamedTuple

from rota.sched.base.storable import loads
lazy from rota.sched.base.ids import RunKey

MOST_VALUES, STREAM_LIMIT = 1_000_000, 64 * 1024 * 1024
"""The most values in the stream of a run, and their most bytes of JSON. A single value has the limit of a step's result."""
HANDLER = ""
"""The source of the values that are emitted outside the steps."""


class StreamItem(NamedTuple):
    """An item of `Client.stream`.

    offset: its place in the stream. Offsets grow, but have gaps. Pass the last one as `after` to continue.
    kind: "value", "reset" or "end".
    value: for "value", the value of `ctx.emit`. For "reset", the offsets of the values to forget. For "end", a dict with the
        run's `outcome`, its `reason` and its `result`.
    """

    offset: int
    kind: Literal["value", "reset", "end"]
    value: Any


class Entry(NamedTuple):
    """A row of a stream. `value` is JSON text. Each stream begins with a `head`, by which housekeeping finds it."""

    position: int
    kind: Literal["head", "value", "reset", "checkpoint", "calls"]
    source: str
    value: str


class Batch(NamedTuple):
    """The next entries of an attempt."""

    key: RunKey
    fence: int
    entries: Sequence[Entry]


class Total(NamedTuple):
    """The number and the bytes of a source's values, and the position of its last entry."""

    source: str
    values: int
    size: int
    last: int


class StreamPosition(NamedTuple):
    """How far a reader has come. `tick` is None for the only run of a job."""

    job_id: str
    tick: str | None
    after: int


class Page(NamedTuple):
    """The values and resets after a `StreamPosition`.

    items: a JSON array of `StreamItem`s, or None if there are none.
    last: the position of the stream's last entry, or -1.
    over: the run had ended or died before these were read.
    """

    items: str | None
    last: int
    over: bool


def digest(checkpoint: str) -> str:
    """The value of a mark. It is the same however a store writes the checkpoint's JSON."""
    return json.dumps(hashlib.sha256(json.dumps(loads(checkpoint), sort_keys=True).encode()).hexdigest()[:32])


def since(entries: Sequence[Entry], checkpoint: str | None) -> Sequence[Entry]:
    """Those entries of a source that have come after the checkpoint with which it begins again."""
    mark = checkpoint and digest(checkpoint)
    start = max((n for n, each in enumerate(entries, 1) if (each.kind, each.value) == ("checkpoint", mark)), default=0)
    return entries[start:]


def replayed(entries: Sequence[Entry], calls: Container[str]) -> Sequence[Entry]:
    """Those entries of the handler after which the run has gone on to one of its stored calls. The last is that call's mark."""
    marks = (
        n for n, each in enumerate(entries, 1) if each.kind == "calls" and any(map(calls.__contains__, names(each)))
    )
    return entries[: max(marks, default=0)]


def names(mark: Entry) -> list[str]:
    return list(json.loads(mark.value))
