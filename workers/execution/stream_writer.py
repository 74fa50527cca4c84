"""Stores the streams of all attempts in a process, with one transaction for many of them."""

import logging
import threading
import time
from contextvars import Context

from rota.sched.model.streams import Batch
from rota.sched.node.lifecycle import Backoff
lazy from rota.workers.commits.connection_pools import Pools
lazy from rota.workers.execution.stream import Stream

log = logging.getLogger(__name__)

GATHER_SECONDS, IDLE_SECONDS = 0.01, 1.0
"""The pause between two transactions, unless a commit waits for them, and the time without entries after which the thread ends."""
MOST_BYTES, ROW_BYTES = 1_000_000, 100
"""A transaction takes no further entry once it has this many bytes. An entry counts as its value and ROW_BYTES."""


class StreamWriter:
    def __init__(self, pools: Pools) -> None:
        self._pools, self._lock = pools, threading.Lock()
        self._line: dict[Stream, None] = {}
        self._filled, self._urgent = threading.Event(), threading.Event()
        self._runs = False

    def send(self, stream: Stream, *, at_once: bool = False) -> None:
        """Notes that a stream has unsent entries."""
        if stream not in self._line:
            with self._lock:
                self._line[stream] = None
                self._filled.set()
                if not self._runs:
                    Context().run(threading.Thread(target=self._run, name="rota streams", daemon=True).start)
                    self._runs = True
        if at_once:
            self._urgent.set()

    def _run(self) -> None:
        backoff = Backoff(0.1, 2.0)
        while True:
            self._filled.wait(IDLE_SECONDS)
            self._urgent.clear()
            with self._lock:
                if not self._line:
                    self._runs = False
                    return
                batches, is_full = self._take()
            if not batches:
                continue
            try:
                answers = self._pools.run(self._pools.store.append_entries([*batches.values()]))
            except Exception as error:  # noqa: BLE001 - commits wait for this thread
                log.warning("the streams of %s runs are waiting for the store: %s", len(batches), error)
                time.sleep(backoff.pause())
                answers = [None if stream.attempt.ownership == "dropped" else False for stream in batches]
            else:
                backoff.reset()
            for (stream, batch), stored in zip(batches.items(), answers, strict=True):
                stream.note_answer(batch, stored=stored)
            if not (is_full and any(answers)):
                self._urgent.wait(GATHER_SECONDS)

    def _take(self) -> tuple[dict[Stream, Batch], bool]:
        """Takes streams from the head of the line. One with further entries returns to its end. Also says whether the room is used up."""
        batches, room = {}, MOST_BYTES
        while self._line and room > 0:
            del self._line[stream := next(iter(self._line))]
            entries = []
            for entry in stream.unsent[: MOST_BYTES // ROW_BYTES]:
                entries.append(entry)
                if (room := room - len(entry.value) - ROW_BYTES) <= 0:
                    break
            if entries:  # an empty batch would still lock the run, while its end is being stored
                batches[stream] = Batch(stream.attempt.run.key, stream.attempt.run.fence, entries)
        if not self._line:
            self._filled.clear()
        return batches, room <= 0
