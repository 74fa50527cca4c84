"""Defines `Reason`, the reasons that apply to both jobs and runs, and helpers for their wording. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from rota.sched.base.durations import rough_text, seconds_between
from rota.sched.base.ids import short
from rota.sched.base.stalls import STALLS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.store.status import StatusView
    from rota.sched.store.views import Row

TROUBLE = ("foreign_vhost", *STALLS, "broker", "lease", "stalled")
"""The conditions in `StatusView.degraded` that can delay any job that is due."""


class Reason(NamedTuple):
    """A reason why a job has not run, or a fact about its runs.

    code: a word for scripts, such as `no_worker`. docs/reference/explain.md lists them all.
    text: the explanation, in whole sentences.
    remedy: the command that helps. Empty if there is none.
    """

    code: str
    text: str
    remedy: str = ""

    @property
    def title(self) -> str:
        """The code as words: `No worker`."""
        return self.code.replace("_", " ").capitalize()


class Command(str):
    """A remedy that other reasons build on. They read its `action`, such as "redrive", and never its words."""

    __slots__ = ("action",)
    action: str


def command(action: str, rest: str) -> Command:
    made = Command(f"rota {action} {rest}")
    made.action = action.replace(" ", "_")
    return made


def action_of(reason: Reason) -> str | None:
    return getattr(reason.remedy, "action", None)


def queue_paused(queue: Row) -> Reason:
    return Reason("paused", pause_text(queue, f"queue {queue['name']}"), f"rota resume --queue {queue['name']}")


def pause_text(row: Row, what: str) -> str:
    return f"{row['paused_by'] or 'Rota'} paused {what} at {time_text(row['paused_at'])}{why_paused(row)}."


def why_paused(row: Row) -> str:
    """The reason of a pause after a colon, for the end of a sentence. Empty if the pause has no reason."""
    return f": {row['paused_reason']}" if row["paused_reason"] else ""


def missing_members(due: str, queue: str, status: StatusView) -> Iterator[Reason]:
    """Reports a missing scheduler or worker that a due job or run needs.

    `due` is a sentence that says since when it is due.
    """
    if "no_scheduler" in status.degraded:
        yield Reason("no_scheduler", f"{due} No scheduler is running.", "rota scheduler")
    if unserved(queue, status):
        yield Reason("no_worker", f"No worker serves queue {queue}.", serve(queue))


def unserved(queue: str, status: StatusView) -> bool:
    """Whether a queue has no worker."""
    return "no_worker" in status.degraded or queue_of(queue, status).get("consumers") == 0


def serve(queue: str) -> str:
    """The command that starts a worker for a queue."""
    return f"rota worker MODULE:app --queue {queue}"


def trouble(status: StatusView) -> Iterator[Reason]:
    for code in TROUBLE:
        if code in status.degraded:
            meaning, advice = status.problem(code)
            yield Reason(code, f"{meaning[0].upper()}{meaning[1:]}: {advice}.", "rota doctor")


def is_sleep(entry: object) -> bool:
    """Whether an entry in a run's `errors` only records that `ctx.sleep` or `ctx.wait_for` has suspended the run."""
    return isinstance(entry, dict) and entry.get("type") == "Sleep" and bool(entry.get("interruption"))


# Words.


def run_text(run: Row, article: str = "The") -> str:
    return f"{article} run of {time_text(run['scheduled_for'])}"


def run_id(run: Row) -> str:
    return f"{short(run['job_id'])}@{run['scheduled_for']}"


def job_name(job: Row) -> str:
    """Returns a job's name for a command, or its short id if it has no name or the name would look like an option."""
    return str(job["name"]) if job["name"] and not job["name"].startswith("-") else short(job["id"])


def queue_of(name: str, status: StatusView) -> Row:
    return next((each for each in status.queues if each["name"] == name), {"name": name, "paused_by": None})


def time_text(at: str | None) -> str:
    """Formats a time for people. It can be missing if someone has edited the row by hand."""
    return f"{at[:19].replace('T', ' ')} UTC" if at else "an unknown time"


def span_text(start: str, end: str) -> str:
    try:
        return rough_text(max(0.0, seconds_between(start, end)))
    except (TypeError, ValueError):  # as above
        return "an unknown time"
