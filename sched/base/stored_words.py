"""The stored English phrases that Rota's core parses.

Earlier releases have stored these words, so they are a format: do not reword them. All other code decides by kinds and
codes, so its reasons and remedies may change freely.
"""

from typing import NamedTuple

AMBIGUOUS = "is in more than one app"
"""Follows a handler's name in a refusal. A client of the broker then tries the full name."""
BY_OVERLAP = "cancelled by overlap=cancel_other"
"""Begins the reason of a run that a later tick has cancelled."""
NEEDS_JOB, _THROUGH = "it needs job ", ", which cannot run, because "
OUTSIDE = "a submit, signal or commit outside the steps"
"""Stands in the place of a step's name, if the handler has acted on an error in that way (`FailedStep.then`)."""
REPLACES = "it has the same key, and replaces this one"
"""Follows the id of the new job in the reason of a replaced run."""
SERIES = "from this one to"
"""The words before the last tick in the reason of a series of skipped ticks."""


def through_chain(member: str, its_reason: str) -> str | None:
    """The reason of a waiter whose member was cancelled as a waiter, too. Otherwise None.

    It names only the two ends of the chain, or each reason would repeat all earlier ones.
    """
    root = its_reason.partition(_THROUGH)[2] or its_reason
    return f"{NEEDS_JOB}{member}{_THROUGH}{root}" if its_reason.startswith(NEEDS_JOB) else None


def with_outcome(outcome: str, reason: str | None) -> str:
    """A stored reason with its outcome in front. Some have it already, as `cancelled by ops` has."""
    reason = reason or outcome
    return reason if reason.startswith(outcome) else f"{outcome}: {reason}"


def without_outcome(outcome: str, reason: str | None) -> str:
    return (reason or outcome).removeprefix(f"{outcome}: ")


class Skip(NamedTuple):
    """The parts of a stored reason of skipped ticks (`Skipped.text`).

    policy: `misfire`, `overlap` or `edit`.
    said: the sentence after the policy.
    last, why: the last tick of a series, and the event that has skipped it. A single tick has neither.
    """

    policy: str
    said: str
    last: str | None
    why: str

    @classmethod
    def of(cls, reason: str | None) -> Skip:
        policy, _, said = (reason or "skipped").partition(": ")
        last, _, rest = said.partition(f" {SERIES} ")[2].partition(" ")
        return cls(policy, said, last or None, rest.partition("(")[2][:-1])

    @property
    def ticks(self) -> int | None:
        """The number of ticks. None if there were too many to count."""
        number = self.said.partition(" ")[0]
        return 1 if self.last is None else int(number) if number.isdecimal() else None

    def said_from(self, first: str) -> str:
        """The sentence as it reads for a later tick of the series that begins at `first`."""
        return self.said.replace(SERIES, f"from {first} to")
