"""Hostile messages: commands for the exchange `rota.submit`, and messages in work queues and `rota.dead`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from door import MISSING_JOB, Fault, check_refusal
from hostile import BODIES, JSON_VALUES
from rota.sched.base.ids import new_job_id

if TYPE_CHECKING:
    from collections.abc import Sequence

    from wire import Wire

NEVER = "2100-01-01T00:00:00Z"
"""The start of accepted schedules, so that they never run."""
COMMANDS: dict[str, dict[str, Any]] = {
    "job.submit": {
        "handler": "noop", "args": {}, "queue": None, "key": None, "tenant": None, "retry": {}, "timeout": 1, "expires": 1,
        "name": None, "when": {"after": 1}, "needs": None, "regardless": None, "notify": None,
    },
    "job.get": {"id": MISSING_JOB},
    "job.discard": {"tenant": "nobody", "id": None, "runs": None, "limit": 1, "reason": "why"},
    "job.cancel": {"id": MISSING_JOB, "running": True, "members": None, "future_only": None, "reason": "why"},
    "job.redrive": {"tenant": "nobody", "runs": None, "queue": None, "error": "x", "since": NEVER, "limit": 1, "rate": 1, "args": {}},
    "job.update": {"id": MISSING_JOB, "set": {}, "when": None, "args": {}, "version": 1, "reason": "why", "run_now": False},
    "job.pause": {"id": MISSING_JOB, "reason": "why"},
    "job.trigger": {"id": MISSING_JOB, "reason": "why"},
    "job.signal": {"id": MISSING_JOB, "name": "go", "value": 1, "key": None},
}  # fmt: skip
"""Each command with all its fields. A field that is `None` is left out, unless it receives a hostile value."""
WHENS: dict[str, dict[str, Any]] = {
    "at": {"at": NEVER, "tz": None},
    "after": {"after": 60},
    "cron": {
        "cron": "0 2 * * *",
        "tz": "UTC",
        "start": NEVER,
        "jitter": 1,
        "exclude": None,
        "misfire": None,
        "max_runs": None,
    },
    "every": {"every": 60, "start": NEVER, "end": None, "catchup_limit": None, "grace": None, "overlap": None},
}


class AmqpDoor:
    """Publishes commands. At the end, `check` examines their answers."""

    name = "commands by AMQP"

    def __init__(self, wire: Wire, secrets: Sequence[str]) -> None:
        self._wire = wire
        self._secrets = secrets
        self._sent: dict[str, tuple[str, str]] = {}
        words = [f"{command} {word}" for command, body in COMMANDS.items() for word in body]
        whens = [f"job.submit when.{kind}.{word}" for kind, when in WHENS.items() for word in when]
        self.targets = [*words, *whens]
        self.kinds = [*JSON_VALUES, *BODIES]

    def send(self, target: str, kind: str) -> bool:
        """Publish one command. Its answer comes later."""
        command, _, word = target.partition(" ")
        number = f"hostile-{len(self._sent)}"
        self._sent[number] = (target, kind)
        body = BODIES[kind] if kind in BODIES else _body(command, word, JSON_VALUES[kind]())
        self._wire.publish(
            "rota.submit", command, body, type=command, message_id=number, correlation_id=number, app_id="fuzz"
        )
        return True

    @property
    def answered(self) -> bool:
        """Whether every command has an answer."""
        return self._sent.keys() <= self._wire.answers.keys()

    def check(self) -> list[tuple[str, str, str]]:
        """Return target, kind and fault of each command whose answer is wrong or missing."""
        found = []
        for number, (target, kind) in self._sent.items():
            answer = self._wire.answers.get(number)
            try:
                if answer is None:
                    raise Fault("no answer")  # noqa: TRY301
                if not answer["ok"]:
                    error, value = answer["error"], _value(kind)
                    check_refusal(error["message"], target, value, self._secrets, usage=error["code"] == "invalid")
            except Fault as fault:
                found.append((target, kind, str(fault)))
        return found


def _value(kind: str) -> object:
    """Return the hostile value, which an error message may quote."""
    return JSON_VALUES[kind]() if kind in JSON_VALUES else BODIES[kind]


def _body(command: str, word: str, value: Any) -> bytes:
    body = {name: each for name, each in COMMANDS[command].items() if each is not None}
    if word.startswith("when."):
        _, kind, part = word.split(".")
        body["when"] = {name: each for name, each in WHENS[kind].items() if each is not None} | {part: value}
    else:
        body[word] = value
    return json.dumps(body).encode()


WORK: dict[str, Any] = {
    "v": 1, "job_id": None, "scheduled_for": "2026-12-01T00:00:00.000000Z", "dispatch": 1, "handler": "noop", "args": {}, "tenant": None,
}  # fmt: skip


class WorkDoor:
    """Publishes to Rota's own queues, which only a service with excessive permissions can do."""

    def __init__(self, wire: Wire, queue: str) -> None:
        self.name = f"queue {queue}"
        self.queue = queue
        self._wire = wire
        self.targets = [*WORK]
        self.kinds = [*JSON_VALUES, *BODIES]

    def send(self, target: str, kind: str) -> bool:
        """Publish one message. It belongs to no run, so it must have no effect."""
        body = BODIES.get(kind)
        if body is None:
            body = json.dumps({**WORK, "job_id": new_job_id(), target: JSON_VALUES[kind]()}).encode()
        self._wire.publish("", self.queue, body, message_id=new_job_id())
        return True
