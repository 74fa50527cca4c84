"""Hostile arguments for the Python client, and for the functions and classes that make its arguments."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from app import echo
from door import MISSING_JOB, Fault, check_refusal
from hostile import VALUES
from rota import App, Client, Retry, RotaError, Snooze, Submission, UsageError, after, at, cron, every
from rota.sched.model.job import Call

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

GOOD = echo.call(1)
OPTIONS = {
    "submit": "when key name queue tenant retry timeout expires connection",
    "cancel": "running reason",
    "update": "when args version run_now by reason cron every tz jitter misfire start exclude max_runs queue retry timeout",
    "pause": "by reason",
    "resume": "by reason",
    "trigger": "by reason",
    "pause_queue": "by reason",
    "resume_queue": "by reason",
    "set_limit": "running rate open closed key weight unset",
    "unset_limit": "key",
    "pause_limit": "duration key by reason",
    "resume_limit": "key by reason",
    "set_calendar": "base closed open weekend",
    "calendar": "",
    "delete_calendar": "",
    "redrive": "queue handler tenant error since until everything limit max_redrives dry_run args per_second",
    "discard": "queue handler tenant error since until everything limit max_redrives dry_run reason",
}
FIRST: dict[str, Any] = {"submit": [GOOD], "redrive": [], "discard": []}
"""Positional arguments of the methods. All others get the id of a missing job."""
OTHERS = {
    "update": {"run_now": True},
    "set_limit": {"running": 1},
    "redrive": {"tenant": "nobody"},
    "discard": {"tenant": "nobody"},
}
"""Options without which a method rejects every call."""
SCHEDULE = "start end exclude jitter misfire overlap dst_gap catchup_limit catchup_window grace max_runs nonsense"


class ClientDoor:
    """Calls the client in this process."""

    name = "client"

    def __init__(self, store_url: str, secrets: Sequence[str]) -> None:
        self._client = Client.open(store_url, "fuzz")
        self._secrets = secrets
        self._calls = self._methods() | _values(store_url)
        self.targets = sorted(self._calls)
        self.kinds = sorted(VALUES)

    def send(self, target: str, kind: str) -> bool:
        """Call `target` with a hostile value. It may raise only a `RotaError`."""
        value = VALUES[kind]()
        try:
            self._calls[target](value)
        except RotaError as error:
            check_refusal(str(error), target, value, self._secrets, usage=isinstance(error, UsageError))
            return True
        except Exception as error:
            raise Fault(f"raised {type(error).__name__}") from error
        return False

    def close(self) -> None:
        """Close the connection."""
        self._client.close()

    def _methods(self) -> dict[str, Callable[[Any], Any]]:
        client = self._client
        found: dict[str, Callable[[Any], Any]] = {
            "submit_many(items)": client.submit_many,
            "submit_many(item)": lambda value: client.submit_many([value]),
            "submit_many(when)": lambda value: client.submit_many([(GOOD, value)]),
            "submit_many(key)": lambda value: client.submit_many([Submission(GOOD, key=value)]),
            "submit(handler)": lambda value: client.submit(Call(value, {}, "nowhere")),
            "submit(args)": lambda value: client.submit(Call("noop", value, "nowhere")),
            "get(target)": client.get,
        }
        for method, options in OPTIONS.items():
            call = partial(getattr(client, method), **OTHERS.get(method, {}))
            first = "name" if method.endswith(("_limit", "calendar")) else "first"
            found[f"{method}({first})"] = getattr(client, method) if method in {"redrive", "discard"} else call
            for option in options.split():
                found[f"{method}({option})"] = partial(_with, call, FIRST.get(method, [MISSING_JOB]), option)
        return found


def _with(call: Callable[..., Any], first: Sequence[Any], option: str, value: Any) -> Any:
    return call(*first, **{option: value})


def _values(store_url: str) -> dict[str, Callable[[Any], Any]]:
    """Return calls of the functions and classes that make arguments for the client."""
    return {
        "Client.open(url)": lambda value: Client.open(value).close(),
        "Client.open(name)": lambda value: Client.open(store_url, value).close(),
        "Client.open(timeout)": lambda value: Client.open(store_url, timeout=value).close(),
        "App(name)": App,
        "App.handler(function)": lambda value: App("fuzz").handler(value),
        "Snooze(seconds)": Snooze,
        "echo.call(value)": echo.call,
        "at(instant)": at,
        "at(tz)": lambda value: at(datetime(2027, 1, 1), tz=value),  # noqa: DTZ001 - the zone is the argument under test
        "after(delay)": after,
        "every(interval)": every,
        "cron(expression)": cron,
        "cron(tz)": lambda value: cron("0 2 * * *", tz=value),
        **{f"every({name})": partial(_with, every, [60], name) for name in SCHEDULE.split()},
        **{f"Retry({name})": partial(_with, Retry, [5], name) for name in ("base", "cap", "retry_for", "on", "never")},
    }
