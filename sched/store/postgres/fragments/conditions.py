"""SQL conditions that select jobs and runs, in the forms that their indexes need."""

from collections.abc import Callable

from rota.sched.model.attempts import AFTER_COMMIT
from rota.sched.model.states import STATES, State, is_idle, is_pending, states_that

ASLEEP = "state = 'sleeping'"

LAST_ACTIVE = f"case when {ASLEEP} then begun_at else claimed_at end"
"""When a live run was last claimed. For a sleeping run, its latest begin counts."""


def state_that(belongs: Callable[[State], bool]) -> str:
    """SQL that is true if `state` is in a group of states (`rota.sched.model.states`)."""
    states = [f"'{state}'" for state in states_that(belongs)]
    others = [f"'{state}'" for state in STATES if not belongs(state)]
    return f"state <> {others[0]}" if len(others) == 1 else f"state in ({', '.join(states)})"


IDLE, PENDING = state_that(is_idle), state_that(is_pending)

HELD = "waits_for = 'limit'"
"""SQL that is true if a limit holds a run. It is the condition of the index run_held."""


def is_urgent(row: str) -> str:
    """SQL that is true if a job or run has a priority above 0, and else false or null. It is the condition of their indexes."""
    return f"{row}.policy -> 'priority' between '1' and '9'"


def urgency(row: str) -> str:
    """SQL for the priority of a job or run that `is_urgent`."""
    return f"({row}.policy -> 'priority')::int"


def any_priority(row: str) -> str:
    """SQL for the priority of any job or run, as the index run_held has it."""
    return f"case when {is_urgent(row)} then {urgency(row)} else 0 end"


FAILED_AFTER_COMMIT = f"""coalesce(errors @> '[{{"{AFTER_COMMIT}": true}}]', false)"""
"""SQL for `Run.failed_after_commit`: the handler failed after its `ctx.transaction()` had committed."""


OF_HANDLER = """(%(handler)s::text is null or handler = %(handler)s or (
    handler = split_part(%(handler)s, '.', 2)
    and queue in (select s.queue from rota.served s where s.app = split_part(%(handler)s, '.', 1))))"""
"""Selects jobs or runs by handler. A full name, APP.HANDLER, selects the handler in the queues that the app's workers serve."""

ALIVE = """claimed_at >= (select coalesce(min(low), '-infinity') from rota.duty where name = 'recovery')
    and claimed_at <= (select clock_timestamp()) and waits_for is null"""
"""Selects the live runs, without reading the index entries of runs that ended long ago.

The column `low` of the table `duty` has a time at or before the oldest claim of a live run without `waits_for`. Sweeps
keep it up to date (upkeep/sweep_dead_nodes.py). A scan of the index run_claimed starts there, and so skips the entries of ended
runs, which an old snapshot keeps from being vacuumed.

The condition leaves out the runs that have a `waits_for`, and those whose `claimed_at` is in the future, because a redrive
with a rate starts them later.
"""


def same_run(row: str) -> str:
    """SQL that matches run `r` with the `id` and `tick` of a row, in a form that leaves the planner only a lookup by primary key.

    With `=`, the planner can choose a scan of the whole index. It did so after an ANALYZE of a nearly empty table that grew later:
    128 of 20,000 runs took 2 s instead of 2 ms. With a comparison of rows, a lookup reads all later runs of the job, and a backfill
    makes thousands.
    """
    return f"r.job_id = any(array[{row}.id]) and r.scheduled_for >= {row}.tick and r.scheduled_for <= {row}.tick"


SAME_RUN = same_run("x")

FREE = """(r.xmax = 0 or exists (select from rota.run o where o.job_id = any(array[r.job_id])
    and o.scheduled_for >= r.scheduled_for and o.scheduled_for <= r.scheduled_for for update skip locked))"""
"""False if another transaction has locked run `r`.

A user's transaction can lock a run for as long as it likes (`on_conflict="replace"`), and must not delay the other runs
of the statement. A row that no transaction has locked has no `xmax`. It skips the lookup, which would make begins and
ends a quarter slower. A lock in the instant between that check and the write does delay the other runs, at most until
the statement times out and is repeated.
"""

SAME_JOB = "j.id >= x.id and j.id <= x.id"
"""Matches job `j` with the id in `x`, in a form that forces a lookup by primary key, as in `same_run`.

With `=`, a new store claimed its first 20,000 jobs at 350/s.
"""
