"""What a reader of a run's result gets. Pure."""

from __future__ import annotations

from typing import Any

from rota.sched.base.errors import ResultLost, RunFailed
from rota.sched.model.attempts import SPOILED

NEVER_CAME = (
    "the result was not stored: its worker did not deliver it after the commit of ctx.transaction(). "
    "Call ctx.result(...) inside that block"
)


def is_spoiled(errors: object) -> bool:
    """Whether the decoded `errors` of a run have one that came after its completion."""
    return isinstance(errors, list) and any(isinstance(each, dict) and SPOILED in each for each in errors)


def result_of(run: str, outcome: str, reason: Any, result: Any, *, spoiled: bool = False) -> Any:
    """Returns the result of a run that has ended. Raises RunFailed or ResultLost if it has none."""
    if outcome == "succeeded":
        if not reason:
            return result
        lost = ResultLost(f"run {run} has succeeded, but {reason}")
        lost.run, lost.reason = run, reason
        raise lost
    remedy = f"; `rota redrive {run}` runs it again" if outcome == "dead" and not spoiled else ""
    error = RunFailed(f"run {run} did not succeed, its outcome is {outcome}: {reason}{remedy}")
    error.run, error.outcome, error.reason = run, outcome, reason
    raise error
