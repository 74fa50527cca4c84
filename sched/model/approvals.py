"""Approvals: the tool calls for which a wait collects answers (docs/guides/approvals.md). Pure.

An agent waits for all calls of one model response in one wait, which is named after its signal. That wait keeps a `Request` in its
`checkpoint`. It takes every signal of its name, and ends only once each call has an answer, or at its timeout. Its result then
has all answers, as if one signal had brought them. So a resume meets the same single wait, however many signals have come.

A signal has the JSON form of pydantic-ai's `DeferredToolResults`, and names a call by its `call_id` or by the id of its approval.
It counts as a whole or not at all, and the first answer for a call is final.
"""

import json
from collections.abc import Callable, Iterable
from typing import Any, Literal, NamedTuple

from rota.sched.base.masks import mask_json

KEPT_REASONS = 10
"""A request keeps the reasons for this many of the latest signals that it has left aside."""
_ANSWERS, _NOTES = ("approvals", "calls"), ("answered_by", "metadata")
_VERDICTS = {"tool-approved": "approved", "tool-denied": "denied"}
_FORM = 'send {"approvals": {"CALL_ID": true}}, or use `rota approve` or `rota deny`'
_NO_ANSWER = "No decision on this tool call arrived in time."


class Approval(NamedTuple):
    """A call of a tool that waits for a decision. Times are RFC 3339 text.

    id: names this call with these arguments, for `Client.approve` and `Client.deny`.
    job_id, scheduled_for, handler, tenant: those of the run that waits.
    tool, args: the name of the tool, and the arguments that it would get. The job's secret arguments are `***` in them.
    asked_at: the begin of the wait.
    until: the time at which Rota denies the call. None if the wait has no timeout.
    token, call_id: the name of the wait's signal, and the model's id of the call.
    """

    id: str
    job_id: str
    scheduled_for: str
    handler: str
    tenant: str | None
    tool: str
    args: dict[str, Any]
    asked_at: str
    until: str | None
    token: str
    call_id: str


class Decided(NamedTuple):
    """The result of `Client.approve` and `Client.deny`.

    id, job_id, tool, args: as in `Approval`.
    by: the name of the first who has made this decision. None if a signal without that name has brought it.
    duplicate: the call already had this decision.
    left: the other calls of the same model response that have no answer yet. The agent goes on once none is left.
    """

    id: str
    job_id: str
    tool: str
    args: dict[str, Any]
    approved: bool
    by: str | None
    duplicate: bool
    left: int


class ToolCall(NamedTuple):
    """One call of a request.

    field: the field of a signal that answers it. A tool that runs outside the agent needs a result in `calls`.
    answer: its entries in the fields of the signal that has answered it. None until then.
    """

    id: str
    call_id: str
    tool: str
    args: dict[str, Any]
    field: Literal["approvals", "calls"]
    answer: dict[str, Any] | None = None

    @property
    def verdict(self) -> str | None:
        """`approved`, `denied`, or `answered` for a result. None without an answer."""
        if self.answer is None:
            return None
        return "answered" if self.field == "calls" else _verdict(self.answer[self.field])

    @property
    def by(self) -> str | None:
        return (self.answer or {}).get("answered_by")

    @property
    def shown(self) -> dict[str, Any]:
        """The call in a job's view."""
        own = {"id": self.id if self.field == "approvals" else None, "verdict": self.verdict, "by": self.by}
        return {"call_id": self.call_id, "tool": self.tool, "args": self.args, **own}


class Request(NamedTuple):
    """The calls of one wait, and the reasons why it has left signals aside."""

    calls: tuple[ToolCall, ...]
    left_aside: tuple[str, ...] = ()

    @classmethod
    def of(cls, checkpoint: str) -> Request:
        stored = json.loads(checkpoint)
        return cls(tuple(ToolCall(**call) for call in stored["calls"]), tuple(stored["left_aside"]))

    @property
    def checkpoint(self) -> str:
        return json.dumps({"calls": [call._asdict() for call in self.calls], "left_aside": self.left_aside})

    @property
    def unanswered(self) -> list[ToolCall]:
        return [call for call in self.calls if call.answer is None]

    def asking(self, calls: Iterable[ToolCall]) -> Request:
        """The request with the calls of a resume. A call that a deploy has not changed keeps its answer."""
        known = {call.id: call for call in self.calls}
        return self._replace(calls=tuple(known.get(call.id, call) for call in calls))

    def taking(self, value: Any, check: Callable[[Any], object] | None = None) -> Request:
        """The request after a signal. `check` raises ValueError for a value that the agent could not read."""
        try:
            calls = self._answered(value)
            if check:
                check(value)
        except ValueError as error:
            reason = f"{mask_json(value, 100)}, because {error}"
            return self._replace(left_aside=(*self.left_aside, reason)[-KEPT_REASONS:])
        return self._replace(calls=calls)

    def result(self) -> str:
        """The value that the wait returns, as JSON text. It denies or fails each call that has no answer."""
        fields: dict[str, dict[str, Any]] = {}
        for call in self.calls:
            kind = "tool-denied" if call.field == "approvals" else "tool-failed"
            for field, entry in (call.answer or {call.field: {"kind": kind, "message": _NO_ANSWER}}).items():
                fields.setdefault(field, {})[call.call_id] = entry
        return json.dumps(fields)

    def _answered(self, value: Any) -> tuple[ToolCall, ...]:
        calls = {call.id: call for call in self.calls}
        for own, answer in self._answers(value).items():
            old, new = calls[own], calls[own]._replace(answer=answer)
            name = f"call {old.call_id!r}"
            if answer.keys() & {*_ANSWERS} - {old.field}:
                raise ValueError(f'{name} takes its answer in "{old.field}"')
            if old.field not in answer:
                continue
            if new.verdict is None:
                raise ValueError(f"the decision on {name} is neither true nor false: {_FORM}")
            if old.answer is None:
                calls[own] = new
            elif _gist(old.answer[old.field]) != _gist(answer[old.field]):
                raise ValueError(f"{name} was already {old.verdict}, and the first answer is final")
        return (*calls.values(),)

    def _answers(self, value: Any) -> dict[str, dict[str, Any]]:
        """Regroups the fields of a signal by the ids of their approvals."""
        fields = {name: value.get(name, {}) for name in (*_ANSWERS, *_NOTES)} if isinstance(value, dict) else {}
        if not (any(map(fields.get, _ANSWERS)) and all(isinstance(each, dict) for each in fields.values())):
            raise ValueError(f"it is not a decision: {_FORM}")
        ids = {name: call.id for call in self.calls for name in (call.call_id, call.id)}
        answers: dict[str, dict[str, Any]] = {}
        for field, entries in fields.items():
            for name, entry in entries.items():
                if name not in ids:
                    known = ", ".join(repr(call.call_id) for call in self.calls)
                    raise ValueError(f"the wait has no call {name!r:.100}, but only {known:.300}")
                if field in answers.setdefault(ids[name], {}):
                    raise ValueError(f"it names call {name!r} by both of its ids")
                answers[ids[name]][field] = entry
        return answers


class Asking(NamedTuple):
    """What a handler's wait asks for: the calls, and the `check` of `Request.taking`."""

    calls: tuple[ToolCall, ...]
    check: Callable[[Any], object]


def decision(approval: str, by: str, *, approved: bool, reason: str | None = None) -> dict[str, Any]:
    """The value of a signal that decides one call."""
    answer = approved if reason is None else {"kind": "tool-denied", "message": reason}
    return {"approvals": {approval: answer}, "answered_by": {approval: by}}


def _verdict(answer: Any) -> str | None:
    if isinstance(answer, bool):
        return "approved" if answer else "denied"
    return _VERDICTS.get(str(answer.get("kind"))) if isinstance(answer, dict) else None


def _gist(answer: Any) -> Any:
    """The part in which a repeated answer has to agree with the first. The words of a denial may differ."""
    if verdict := _verdict(answer):
        return verdict, answer.get("override_args") if isinstance(answer, dict) else None
    return answer
