"""The argument of `on_late`. Pure."""

from dataclasses import dataclass
from datetime import datetime

from rota.sched.model.on_dead import ReportedRun


@dataclass(frozen=True)
class LateRun(ReportedRun):
    """A run that has not succeeded by its deadline, as a handler for `on_late` receives it. The run itself goes on.

    job_id, scheduled_for: they identify the run, or the tick that has not become one. `run` has both as text.
    args: its arguments, as JSON values.
    reason: why it is late, in the words of `rota explain`.
    deadline: the time by which it had to succeed.
    name: the name of its schedule, if that has one.
    ticks: the number of ticks that were missed together, from `scheduled_for` on. None if there are too many to count.
    overdue: the schedule has had no success within its `expect`. `scheduled_for` is then its next tick.
    """

    deadline: datetime
    name: str | None = None
    ticks: int | None = 1
    overdue: bool = False
