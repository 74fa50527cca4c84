"""Commits the steps of a process in groups, each step together with its writes and jobs (`group_commit.py`).

A handler has to wait for its step's commit anyway, so the handlers' own threads do the work. One thread at a time
commits the steps of all waiting threads. If that group fails, each thread commits its own step, and gets its own error.
"""

import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from rota.sched.store.user_writes import Patience
from rota.workers.attempts.pending_writes import MOST_BYTES, MOST_WRITES
from rota.workers.commits.committers import IN_GROUP
from rota.workers.commits.group_commit import WAIT_SECONDS, Failure, commit, lock_seconds
from rota.workers.commits.transaction import superseded
from rota.workers.concurrency.run_threads import Threads
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools

GATHER_SECONDS = 0.002
"""Before a commit, the group waits for the threads of the previous group to bring their next steps.

It stops waiting once no step has arrived for this long.
"""


@dataclass(eq=False, slots=True)
class _Waiting:
    """A step that waits for its commit.

    Its thread continues when `wake` is released. If `outcome` is still None then, this thread commits the next group.
    """

    attempt: Attempt
    end: End
    wake: threading.Lock = field(default_factory=threading.Lock)
    outcome: Mapping[RunKey, Standing] | Failure | None = None


class StepCommits:
    def __init__(self, pools: Pools) -> None:
        self._pools, self._lock = pools, threading.Lock()
        self.threads = Threads()
        """For the commits of async handlers, which must not wait behind the functions of their other steps."""
        self._line: list[_Waiting] = []
        """The waiting steps. The thread of the first one commits the group."""
        self._expected = 0
        """The number of steps that were waiting or being committed at the end of the last commit."""
        self._complete = threading.Event()
        """Set once as many are waiting again."""

    def store(self, attempt: Attempt, end: End) -> bool:
        """Commits a step with its writes and jobs (`attempt.writes.pending`). Returns False if the step was already stored.

        Raises the error of its writes, or Superseded if the attempt no longer owns its run.
        """
        began, outcome = time.monotonic(), self._in_group(_Waiting(attempt, end))
        alone = False
        while isinstance(outcome, Failure):
            attempt.writes.in_doubt |= outcome.away and not outcome.at_limit
            if alone and (attempt.cancelled or attempt.lost or not outcome.may_repeat(attempt, began)):
                raise outcome.error
            patience = Patience(lock_seconds(time.monotonic() - began), WAIT_SECONDS)
            time.sleep(patience.lock / 4 * alone)
            outcome, alone = commit(self._pools, [(attempt, end)], patience), True
        attempt.writes.in_doubt = False
        if (standing := outcome.get(end.key)) and (standing.state, standing.fence) != ("running", end.fence):
            raise superseded(attempt)
        return standing is None

    def _in_group(self, me: _Waiting) -> Mapping[RunKey, Standing] | Failure:
        me.wake.acquire()
        with self._lock:
            self._line.append(me)
            waits = len(self._line) > 1
            if len(self._line) == self._expected:
                self._complete.set()
        if waits:
            me.wake.acquire()
        if me.outcome is None:
            self._gather()
            group = self._group()
            outcome = commit(self._pools, [(each.attempt, each.end) for each in group], IN_GROUP)
            for each in group:
                each.outcome = outcome
            with self._lock:
                self._expected = len(self._line)
                self._complete.clear()
                self._line = [each for each in self._line if each.outcome is None]
                following = self._line[:1]
            for each in (*following, *group[1:]):
                each.wake.release()
        assert me.outcome is not None
        return me.outcome

    def _gather(self) -> None:
        """Waits while further steps keep arriving, so that one commit takes them all.

        Otherwise the threads would split into two groups that commit alternately, which doubles the number of commits.
        """
        seen = 0
        while seen < (seen := len(self._line)) < self._expected:
            self._complete.wait(GATHER_SECONDS)

    def _group(self) -> list[_Waiting]:
        """Returns the next group. It has at most one step of each run, because the store reports its outcomes by run."""
        group: dict[RunKey, _Waiting] = {}
        number = size = 0
        for each in self._line.copy():
            if number < 2 * MOST_WRITES and size < 2 * MOST_BYTES and group.setdefault(each.end.key, each) is each:
                number += len(each.attempt.writes.pending)
                size += each.attempt.writes.pending.size + len(each.end.result or "")
        return list(group.values())
