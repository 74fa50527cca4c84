"""The stream of a run, as one attempt continues it. `sched/model/streams.py` has the rules."""

import asyncio
import json
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import check_json
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.steps import VALUE_LIMIT
from rota.sched.model.streams import HANDLER, MOST_VALUES, STREAM_LIMIT, Batch, Entry, digest, names, replayed, since
from rota.sched.store.transaction import Queries, SyncOrAsync, Transaction, transaction
lazy from rota.sched.model.attempts import End
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools
lazy from rota.workers.steps.journal import Journal

_WHAT = "the value of ctx.emit"
_dumps = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


class StreamFullError(NoRetry):
    """The stream takes no further value. The run is dead, even if its handler catches this."""


StreamFullError.__name__ = NoRetry.__name__  # the name that users know


class _Waiter(NamedTuple):
    position: int
    unless_locked: bool
    future: Future[None]


def _as_text(value: Any) -> tuple[str, int]:
    """Returns a value as JSON text, and its bytes. Unlike an argument, it may contain NUL, as the output of programs does."""
    try:
        with suppress(TypeError, ValueError, RecursionError):
            size = len((text := _dumps(value)).encode())
            if size > VALUE_LIMIT:
                raise NoRetry(f"{_WHAT} has {size} bytes, the limit is {VALUE_LIMIT}: emit it in parts")
            if type(value) is str or json.loads(text) == value:
                return text, size
        check_json(value, _WHAT)
    except UsageError as error:  # a retry would only repeat the work
        raise NoRetry(str(error)) from None
    raise NoRetry(f"{_WHAT} is {quoted(value)}, which would not read back the same: emit plain JSON")


class Stream:
    """Any thread may add entries. The process's `StreamWriter` stores them in their order."""

    def __init__(self, attempt: Attempt, pools: Pools) -> None:
        self.attempt, self._pools, self._lock = attempt, pools, threading.RLock()
        self.unsent = [Entry(0, "head", HANDLER, "null")]
        """The entries that the store has not confirmed."""
        self._last = self._values = self._size = 0
        self._sources: set[str] = set()
        """The sources that may have values."""
        self._waiters: list[_Waiter] = []
        self._closed = False
        self._handler_at = self._final_at = 0
        """The position of the handler's latest value, and of the latest one that a stored step has made final."""
        self._marked: tuple[Sequence[str], int] = ((), 0)
        self._earlier, self._to_replay = Counter[str](), 0
        """The handler's final values from earlier attempts, which it emits again, and how many of them have not come yet."""
        self._replays: Callable[[], bool] = bool

    def emit(self, own: Attempt, value: Any) -> None:
        """Adds a value of the handler or of a step, unless nothing can commit for that source any more."""
        source, (text, size) = own.step or HANDLER, _as_text(value)
        if secrets := self.attempt.secrets:
            text, size = _as_text(secrets.hidden(value))
        with self._lock:
            if self._closed or own.over or own.completed or own.lost or own.halt:
                return
            if source == HANDLER and self._is_repeat(text):
                return
            if self._values >= MOST_VALUES or self._size + size > STREAM_LIMIT:
                limit = f"{MOST_VALUES} values" if self._values >= MOST_VALUES else f"{STREAM_LIMIT} bytes"
                raise StreamFullError(
                    f"the run's stream has reached its limit of {limit}: continue in a new job, with ctx.follow"
                )
            self._values, self._size = self._values + 1, self._size + size
            self._sources.add(source)
            self._add("value", source, text)
            self._handler_at = self._handler_at if source else self._last

    def _is_repeat(self, text: str) -> bool:
        """A resume may give a value another time or id. So above its latest call, any value counts as a repeat."""
        if self._earlier[text]:
            self._earlier[text] -= 1
        elif not (self._to_replay > 0 and self._replays()):
            return False
        self._to_replay -= 1
        return True

    def _add(self, kind: Any, source: str, value: str) -> None:
        with self._lock:
            if not self._closed:
                self._last += 1
                self.unsent.append(Entry(self._last, kind, source, value))
                self._pools.stream_writer.send(self)

    # Marks.

    def mark_calls(self, *calls: str) -> int:
        """Makes the handler's values so far final, if one of these calls gets stored. Returns the argument for `note_final`."""
        with self._lock:
            if self._handler_at > self._final_at and self._marked != (calls, self._handler_at):
                self._marked = calls, self._handler_at
                self._add("calls", HANDLER, json.dumps(calls))
            return self._handler_at

    def note_final(self, position: int) -> None:
        self._final_at = max(self._final_at, position)

    def mark_checkpoint(self, step: str | None, checkpoint: str) -> None:
        self._add("checkpoint", step or HANDLER, digest(checkpoint))

    # Tries that run again.

    def resume(self, journal: Journal, *, awaited: bool) -> SyncOrAsync[None]:
        """Continues the stream of earlier attempts. Forgets the handler's last values, and those of steps that have left no row."""
        totals = yield from self._ask(self._pools.store.stream_totals(self.attempt.run.key), awaited=awaited)
        if not totals:  # housekeeping has just deleted the stream of a tick that a backfill runs again
            return
        # The end of a dead run has had the next offset.
        self.unsent, self._last = [], max(each.last for each in totals) + 1
        self._values, self._size = sum(each.values for each in totals), sum(each.size for each in totals)
        self._sources = {each.source for each in totals if each.values}
        calls = {name: row.name for row in journal.rows.values() for name in (row.step_name, row.name)}
        found = yield from self._read(self._sources - calls.keys(), awaited=awaited)
        own = since(found.pop(HANDLER, []), self.attempt.writes.checkpoint)
        if final := replayed(own, calls):
            self._earlier = Counter(entry.value for entry in final if entry.kind == "value")
            self._to_replay = self._earlier.total()
            latest = {calls[name] for name in names(final[-1]) if name in calls}
            self._replays = lambda: not latest <= journal.reached.keys()
        self._forget([*own[len(final) :], *(entry for entries in found.values() for entry in entries)])

    def restart(self, step: str, checkpoint: str | None, *, awaited: bool) -> SyncOrAsync[None]:
        """Comes before each try of a step's function."""
        if step in self._sources:
            yield from self.wait(awaited=awaited)
            self._forget(since((yield from self._read([step], awaited=awaited))[step], checkpoint))
        self.mark_calls(step)

    def _read(self, sources: Iterable[str], *, awaited: bool) -> SyncOrAsync[dict[str, list[Entry]]]:
        found = defaultdict[str, list[Entry]](list)
        if sources := sorted(sources):
            read = self._pools.store.stream_entries(self.attempt.run.key, sources)
            for entry in (yield from self._ask(read, awaited=awaited)):
                found[entry.source].append(entry)
        return found

    def _ask(self, request: Transaction[Any], *, awaited: bool) -> SyncOrAsync[Any]:
        return self._pools.request(self.attempt, request, awaited=awaited)

    def _forget(self, entries: Iterable[Entry]) -> None:
        if values := [entry for entry in entries if entry.kind == "value"]:
            with self._lock:
                self._values -= len(values)
                self._size -= sum(len(entry.value.encode()) for entry in values)
                self._add("reset", HANDLER, json.dumps(sorted(entry.position for entry in values)))

    # The way to the store.

    def stored(self, *, unless_locked: bool = False) -> Future[None]:
        """A future that is done once the store has all entries so far, or will never take them."""
        future = Future[None]()
        future.set_running_or_notify_cancel()
        with self._lock:
            if self.unsent and self._last:
                self._waiters.append(_Waiter(self._last, unless_locked, future))
                self._pools.stream_writer.send(self, at_once=True)
            else:
                future.set_result(None)
        return future

    def wait(self, *, awaited: bool, unless_locked: bool = False) -> SyncOrAsync[None]:
        if not (future := self.stored(unless_locked=unless_locked)).done():
            yield asyncio.wrap_future(future) if awaited else future.result()

    def store_with(self, drive: Callable[[Transaction[Any]], Any], *, awaited: bool) -> SyncOrAsync[None]:
        """Comes before the commit of a block. If the block's locks keep the writer out, the block stores the entries itself.

        It cannot always do that, because under REPEATABLE READ it would not see what the writer has just stored.
        """
        store, last = self._pools.store, self._last
        if store.dialect != "sqlite":
            yield from self.wait(awaited=awaited, unless_locked=True)

        @transaction()
        def append(batch: Batch) -> Queries[None]:
            yield from store.lock_attempt(batch.key, batch.fence)
            yield from store.append_entries([batch]).queries()

        if entries := [entry for entry in self.unsent.copy() if entry.position <= last]:
            yield drive(append(Batch(self.attempt.run.key, self.attempt.run.fence, entries)))

    def close(self, end: End) -> Future[None]:
        """Takes no further entries. The store has to get `end` only once the future is done."""
        with self._lock:
            if end.sleeps:
                self.mark_calls(*json.loads(end.sleeps))
            self._closed = True
            return self.stored()

    def note_answer(self, batch: Batch, *, stored: bool | None) -> None:
        """Takes the store's answer to a batch, as `Store.append_entries` gives it."""
        with self._lock:
            if stored is None:
                self.unsent, self._closed = [], True
            elif stored:
                del self.unsent[: len(batch.entries)]
            first = self.unsent[0].position if self.unsent else self._last + 1
            done = [each for each in self._waiters if each.position < first or (each.unless_locked and not stored)]
            self._waiters = [each for each in self._waiters if each not in done]
            if self.unsent:
                self._pools.stream_writer.send(self, at_once=bool(stored and self._waiters))
        for waiter in done:
            waiter.future.set_result(None)
