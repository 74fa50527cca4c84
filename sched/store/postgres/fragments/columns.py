"""SQL that reads, copies and builds the columns of jobs and runs."""

from collections.abc import Iterable

from rota.sched.base.ids import RunKey
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON
from rota.sched.model.attempts import KEPT, LOG, Death
from rota.sched.model.job import INHERITED, INHERITED_BY_HISTORY
from rota.sched.model.retry_and_policy import TIES


def tick(column: str) -> str:
    """SQL for a timestamptz as the canonical text of a tick: RFC 3339, UTC, microseconds."""
    return f"""to_char({column} at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"""


def is_large(args: str) -> str:
    """SQL for whether arguments are large. It reads only the header of a value, unless Postgres has compressed it."""
    unpacked = f"pg_column_compression({args}) is not null and octet_length({args}::text) > {LARGE}"
    return f"(pg_column_size({args}) > {LARGE} or {unpacked})"


def brief(args: str, kind: str = "jsonb") -> str:
    """SQL for a job's arguments, or for a placeholder (LEFT_OUT_JSON) if they are large."""
    return f"case when {is_large(args)} then '{LEFT_OUT_JSON}' else {args}::{kind} end"


def columns(names: Iterable[str], of: str = "", /, **instead: str) -> str:
    """SQL for a list of columns, of the row `of` if it is given. `instead` has expressions that replace some of them."""
    return ", ".join(instead.get(name, f"{of}.{name}" if of else name) for name in names)


COPIED, COPIED_TO_HISTORY = ((*names, "json_order") for names in (INHERITED, INHERITED_BY_HISTORY))
"""The inherited columns, with the one that only this store needs (`json_order.py`)."""
JOB_TO_RUN = columns(COPIED)
"""The columns that a run copies from its job."""


def with_nominal(policy: str, day: str) -> str:
    """SQL for the policy of a run. It mirrors `rota.sched.model.retry_and_policy.with_nominal`."""
    merged = f"coalesce({policy}, '{{}}') || jsonb_build_object('nominal_date', {day})"
    return f"case when {day} is null then {policy} else {merged} end"


def whole_policy(of: str, *, job: bool = False) -> str:
    """SQL for a row's policy, including the entries that are stored in columns of their own.

    It mirrors `rota.sched.model.retry_and_policy.from_columns`. A trigger on the table `job` does the reverse, like `to_columns`.
    """
    ties = {name: f"{of}.{column}" for name, column in TIES.items() if job or column in INHERITED}
    pairs = ", ".join(f"'{name}', {value}" for name, value in ties.items())
    return f"""case when num_nonnulls({", ".join(ties.values())}) = 0 then {of}.policy
      else coalesce({of}.policy, '{{}}') || jsonb_strip_nulls(jsonb_build_object({pairs})) end"""


def with_error(errors: str, entry: str) -> str:
    """SQL that adds `entry`, with the current time, to a run's errors.

    The list keeps the first failure and the latest entries, KEPT in total.

    An entry that is no failure of the handler, such as a lost worker, replaces an entry of the same type just before
    it. An entry can have the log lines of its attempt, but at most three entries keep theirs.
    """
    stamped = f"{entry} || jsonb_build_object('at', {tick('clock_timestamp()')})"
    shortened = f"{errors} - case when {errors} -> 0 ? 'interruption' then 0 else 1 end"
    return f"""case when {entry} is null then {errors}
    when {entry} ? 'interruption' and {errors} -> -1 ->> 'type' = {entry} ->> 'type'
      then ({errors} - -1) || jsonb_build_array({stamped})
    when {entry} ? '{LOG}' and {errors} is not null then rota.with_few_logs(
      case when jsonb_array_length({errors}) >= {KEPT} then {shortened} else {errors} end) || jsonb_build_array({stamped})
    when jsonb_array_length({errors}) >= {KEPT} then ({shortened}) || jsonb_build_array({stamped})
    else coalesce({errors}, '[]') || jsonb_build_array({stamped}) end"""


CANCELLED_FOR = (
    "(select c.reason from rota.cancelled_run c where c.job_id = {0}.job_id and c.scheduled_for = {0}.scheduled_for)"
)
"""SQL for the reason of a cancel that has come during an attempt of a run. Null if there was none."""


DEATH = f"job_id::text, {tick('scheduled_for')}, reason"
"""The columns of a `Death`, read from a row of `dead`."""


def deaths(rows: Iterable[tuple[str, str, str]]) -> list[Death]:
    """Reads rows that have the columns DEATH."""
    return [Death(RunKey(job_id, at), reason) for job_id, at, reason in rows]


EXPIRED = """'expired: it could not begin within ' || (
  select case when s = 0 then '0s' when s < 1 then (s * 1000)::float8 || 'ms' else coalesce(
    (select div(s, size) || unit from (values (604800, 'w'), (86400, 'd'), (3600, 'h'), (60, 'm'), (1, 's')) u(size, unit)
      where mod(s, size) = 0 and s < 100 * size order by size desc limit 1),
    concat(nullif(div(s, 86400), 0) || 'd', nullif(div(mod(s, 86400), 3600), 0) || 'h',
      nullif(div(mod(s, 3600), 60), 0) || 'm', nullif(mod(s, 60), 0)::float8 || 's')) end
  from round(extract(epoch from expires_at - due_at)::numeric, 3) s) || ' of its due time'"""
"""The reason of an expired run, as `Run.expired` words it with `duration_text`."""
