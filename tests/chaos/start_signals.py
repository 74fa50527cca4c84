"""Race with start-or-signal against runs that keep ending, and account for each signal. The handler is in family_app.py."""

from __future__ import annotations

import random
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import psycopg
from batches import answered
from rota import Call, Client, Unreachable

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable

FAILURES = ("signals_unsent", "signals_lost", "signals_twice", "signals_unwanted")
"""The figures that have to be 0."""
SENDERS = 8
KEYS = 8
SIGNALS = 10_000
"""The signals of a run of two minutes or more."""
BACKLOG = 200
"""The senders wait while this many signals are unread. Runs end only now and then behind a long line, so few would race."""
UNREAD = "select count(*) from rota.signal where signal_name = 'message' and taken_by is null"


class Chats:
    """The `signals` of one run. `rows(sql)` runs a query in the store.

    Transactions of the senders use `direct`, which bypasses the proxy: a silent connection would keep its key locked.
    """

    def __init__(self, store: str, direct: str, rows: Callable[[str], list[Any]], seed: int, signals: int) -> None:
        self._store, self._direct, self._rows, self._seed, self._signals = store, direct, rows, seed, signals
        self.sent: list[str] = []

    def send(self, number: int, seconds: float, stopping: threading.Event) -> None:
        """Send the share of one of the SENDERS, in `seconds` if the runs keep up."""
        dice, begun = random.Random(f"{self._seed} chats {number}"), time.monotonic()
        with Client.open(self._store) as client:
            for n in range(number, self._signals, SENDERS):
                stopping.wait(begun + seconds * (n - number) / self._signals - time.monotonic())
                while n // SENDERS % 10 == 9 and self._rows(UNREAD)[0][0] >= BACKLOG and not stopping.wait(0.2):
                    pass
                if stopping.is_set():
                    return
                call = Call("chat", {"most": dice.choice((1, 5, 30)), "patience": dice.choice((0.01, 0.1))}, "demo")
                key, token = f"chat-{dice.randrange(KEYS)}", str(n)
                submit = partial(client.submit, call, key=key, on_conflict="keep", signal=("message", token))
                if dice.random() < 0.1:
                    self._transact(partial(submit, signal_key=token), commits=dice.random() < 0.7)
                answered(partial(submit, signal_key=token))  # a repetition, if that transaction has committed
                self.sent.append(token)

    def _transact(self, submit: Callable[..., object], *, commits: bool) -> None:
        with suppress(psycopg.OperationalError, Unreachable), psycopg.connect(self._direct) as connection:
            submit(connection=connection, **{} if commits else {"signal": ("message", "rolled back")})
            time.sleep(0.03)  # the run that has got the signal may end before the commit
            if not commits:
                connection.rollback()

    def heard(self) -> int:
        """Return how many signals were handled."""
        return int(self._rows("select count(distinct token) from demo_chat")[0][0])

    def settled(self) -> bool:
        """Whether all signals were sent and handled."""
        return self.heard() >= len(self.sent) == self._signals

    def findings(self) -> dict[str, list[str]]:
        """Return the tokens with each of FAILURES."""
        heard, sent = Counter(token for (token,) in self._rows("select token from demo_chat")), set(self.sent)
        return {
            "signals_unsent": [token for token in map(str, range(self._signals)) if token not in sent],
            "signals_lost": [token for token in self.sent if token not in heard],
            "signals_twice": [token for token, times in heard.items() if times > 1],
            "signals_unwanted": [token for token in heard if token not in sent],
        }

    def problems(self) -> list[str]:
        """Return a line for each reason why the run fails."""
        return [f"{name}: {cases[:20]}" for name, cases in self.findings().items() if cases]

    def failed_jobs(self) -> list[str]:
        """Return the ids of the jobs that have handled a signal with a finding, or have left one unread."""
        tokens = {token for cases in self.findings().values() for token in cases}
        jobs = [job for token, job in self._rows("select token, job::text from demo_chat") if token in tokens]
        return jobs + [job for (job,) in self._rows(UNREAD.replace("count(*)", "distinct job_id::text"))]

    def figures(self) -> dict[str, int]:
        """Return the amount of work, and the number of each of FAILURES."""
        return {
            "signals": len(self.sent),
            "chats": self._rows("select count(distinct job) from demo_chat")[0][0],
            **{name: len(cases) for name, cases in self.findings().items()},
        }
