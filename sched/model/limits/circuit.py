"""The pause and the breaker of a limit, or of one of its keys. Pure.

A breaker is closed, open or half open. An open breaker pauses its limit. A half-open breaker lets a few runs probe the
service. Each time they succeed, it goes on to the next `level`, which has twice as many probes.

Workers report only faults: errors that the breaker counts. The store knows how many runs have started and how many are
still active, so it infers that all other runs have ended without a fault. A success therefore costs no report.

A key that has failed or is paused has a row of its own in the table of limits (`key_row`). A report writes only that
row, and a scheduler reads only the rows of the keys whose runs it might start, however many keys fail.

The entries of the state:

    until, since, by, why   the pause, which a store keeps in its table `pause`; `until` is None if it lasts until a resume
    last, heard             the latest outcomes (1 for a fault), and the time of the latest start or end
    out                     the runs that have started, and whose outcomes are not yet in `last`
    opened                  how often the breaker has opened since it was closed
    level, left, tried      the number of probes in this level, those that have not started, and when the level began
    excused                 a run of this level has failed, probably by its own fault
"""

import hashlib
import json
import math
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from rota.sched.base.durations import rfc3339, seconds_between
lazy from rota.sched.model.limits.gates import StoredLimit

LEVELS = 8
"""After its pause, a breaker lets one run through, then two, four, and this many. Then it is closed."""
KEY_ROW = "key:"
"""The prefix of the name of a key's row. The rest is a hash, so the row's column `own` names the limit and the key."""

_ENTRIES = ("until", "since", "by", "why", "last", "heard", "out", "opened", "level", "left", "tried", "excused")


def key_row(limit: str, key: str) -> str:
    """The name of the row of a key."""
    return KEY_ROW + hashlib.sha256(json.dumps([limit, key]).encode()).hexdigest()[:32]


class Circuit:
    """The pause and breaker of one limit or key. It changes `state` in place, and leaves unrelated entries alone.

    `breaker` has the settings of a `Breaker`, or is None if there is only a pause.
    """

    def __init__(self, state: dict[str, Any], breaker: Mapping[str, Any] | None, now: datetime) -> None:
        self.state, self._breaker = state, breaker or {}
        self._now, self._time = now, rfc3339(now)

    @property
    def paused(self) -> bool:
        until = self.state.get("until", "")
        return until is None or bool(until > self._time)

    @property
    def trying(self) -> bool:
        """Whether the breaker is half open."""
        return "opened" in self.state and not self.paused

    @property
    def idle(self) -> bool:
        """Whether the last pause and outcome are too old to matter, so that the state can be deleted."""
        matters = self._within + self._breaker.get("cap", 0) * ("opened" in self.state)
        return not self.paused and self._latest <= self._ago(matters)

    @property
    def _within(self) -> float:
        return float(self._breaker.get("within", 0))

    @property
    def _latest(self) -> str:
        return str(max(self.state.get(name) or "" for name in ("until", "heard")))

    def _ago(self, seconds: float) -> str:
        return rfc3339(self._now - timedelta(seconds=min(seconds, 1e9)))

    # Pauses.

    def pause(self, seconds: float | None, by: str, why: str | None, *, extend: bool = False) -> None:
        """Pauses for some seconds, or without an end. With `extend`, keeps a pause that ends later."""
        until = None if seconds is None else rfc3339(self._now + timedelta(seconds=seconds))
        if not (extend and self._lasts_until(until)):
            self.state.update(until=until, by=by, why=why, since=self._time)
            self.state.pop("out", None)  # a pause withdraws published runs, which must not count as successes

    def _lasts_until(self, time: str | None) -> bool:
        """Whether there is a pause that does not end before this time. None stands for the resume."""
        until = self.state.get("until", "")
        return until is None or (time is not None and until >= time)

    def close(self) -> None:
        """Ends the pause, and closes the breaker."""
        for name in _ENTRIES:
            self.state.pop(name, None)

    # Admission.

    def recover(self, active: int, newest: str, since: str) -> None:
        """Counts the runs that have ended as successes, and advances a half-open breaker.

        The next level begins when the probes of this one have ended without an error. The breaker also closes after a quiet time, in
        which no run has waited, started or failed.

        active: the number of the limit's runs that are running or wait for a worker.
        newest: when the latest of them started.
        since: the earliest due time among the runs that still wait for the limit.
        """
        state = self.state
        if self.paused:
            return
        if ended := self._ended(active):
            self._note("0" * ended)
        if "opened" not in state or ("tried" in state and newest >= state["tried"]):
            return
        level = state.get("level", 0) if state.get("left") else 2 * state.get("level", 0) or 1
        if level > LEVELS or self._quiet_until(min(since, self._time)):
            self.close()
        elif not state.get("left"):
            state.update(level=level, left=level, tried=self._time)
            state.pop("excused", None)

    def _quiet_until(self, time: str) -> bool:
        return time > self._latest and seconds_between(self._latest, time) > self._within

    def wait(self) -> float:
        """The time in seconds until a run may start. Infinite if a resume or the end of a probe has to come first."""
        if self.paused:
            until = self.state["until"]
            return math.inf if until is None else (datetime.fromisoformat(until) - self._now).total_seconds()
        return math.inf if self.state.get("left") == 0 else 0.0

    def take(self) -> None:
        """Counts the start of a run."""
        if "left" in self.state:
            self.state["left"] -= 1
        if self._breaker:
            self._note("")
            self.state["out"] = self.state.get("out", 0) + 1

    def why(self) -> str:
        """Says why `wait` keeps runs from starting."""
        if not self.paused:
            return "its breaker is testing whether the service is back"
        until = self.state["until"] or "it is resumed"
        who = f" by {self.state['by']}" if self.state.get("by") else ""
        return f"paused until {until}{who}" + (f": {why}" if (why := self.state.get("why")) else "")

    # Reports.

    def report(self, outcomes: str, by: str, error: str, *, active: int | None, again: bool) -> None:
        """Opens the breaker if enough attempts have failed, or if a probe fails.

        outcomes: the latest outcomes of one worker, with 1 for a fault. Its failed runs still count in `active`.
        active: the number of the limit's runs that are running or wait for a worker, if the store knows it.
        again: the failed run has failed several times before.
        """
        state, breaker = self.state, self._breaker
        if not breaker or self.paused:
            return  # these attempts began before the pause
        faults = outcomes.count("1")
        if active is not None:
            self._note("")
            counted, ended = "out" in state, self._ended(active)
            state["out"] = max(-breaker["of"], min(state.get("out", active), active) - faults)
            # `ended` already includes this worker's successes. So its reported successes are used only while the
            # breaker has fewer than `of` outcomes.
            if counted and (ended > outcomes.count("0") or len(state["last"]) + ended >= breaker["of"]):
                outcomes = _mixed(faults, ended, breaker["of"])
        self._note(outcomes)
        last = state["last"]
        enough = len(last) == breaker["of"] and last.count("1") >= breaker["failures"] * breaker["of"]
        if faults and (enough or ("opened" in state and not self._excuse(faults, again=again))):
            opened = state.get("opened", 0) + 1
            self.close()
            state["opened"] = opened
            seconds = min(breaker["cap"], breaker["pause"] * 2 ** min(opened - 1, 30))
            self.pause(seconds, by, f"its breaker is open: {error}")

    def _excuse(self, faults: int, *, again: bool) -> bool:
        """Whether to ignore a failed probe, so that one broken run cannot reopen the breaker again and again.

        This applies once per level, to a run that has failed several times, and only after the first level has
        succeeded.
        """
        if faults > 1 or not again or self.state.get("level", 0) < 2 or "excused" in self.state:
            return False
        self.state["excused"] = True
        return True

    def _ended(self, active: int) -> int:
        """Returns the number of runs that have ended without a report since the last call."""
        ended = max(0, self.state.get("out", 0) - active) if self._breaker else 0
        if ended:
            self.state["out"] = active
        return ended if self.state.get("heard", "") > self._ago(self._within) else 0

    def _note(self, outcomes: str) -> None:
        fresh = self.state.get("heard", "") > self._ago(self._within)
        last = f"{self.state.get('last', '') if fresh else ''}{outcomes}"
        self.state.update(last=last[-self._breaker["of"] :], heard=self._time)


def circuit_of(limit: StoredLimit, key: str | None, state: dict[str, Any], now: datetime) -> Circuit:
    """The circuit of a limit, or of one of its keys. A breaker belongs either to the limit or to each key."""
    breaker = limit.rule().get("breaker")
    return Circuit(state, breaker if breaker and bool(breaker.get("per_key")) == (key is not None) else None, now)


def _mixed(faults: int, successes: int, most: int) -> str:
    """Returns the last `most` outcomes as text.

    Faults and successes are evenly mixed, because their order is unknown.
    """
    total = faults + successes
    places = range(max(0, total - most), total)
    return "".join("01"[(n + 1) * faults // total - n * faults // total] for n in places)
