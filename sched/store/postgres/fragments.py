"""SQL fragments and array parameters that several statements share."""

from collections.abc import Callable, Iterable, Sequence

from rota.sched.base.ids import RunKey
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON
from rota.sched.model.attempts import AFTER_COMMIT, KEPT, LOG, Death
from rota.sched.model.job import FORMER_SECONDS, INHERITED, INHERITED_BY_HISTORY
from rota.sched.model.policy import TIES
from rota.sched.model.states import STATES, State, is_idle, is_pending, states_that
from rota.sched.store.protocol import MAX_PAUSE
lazy from rota.sched.model.limits.gates import ALL_QUEUES, DIGEST, ESCAPED, JOB, KEY_JSON, KEY_LIMIT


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


def array(values: Iterable[object]) -> str:
    """An array parameter in Postgres' own text format, for ids, ticks and numbers, which need no quotes.

    The driver inspects every element of a list. For large batches that takes longer than the statement itself.
    """
    return text_array(map(str, values))


def text_array(values: Iterable[str]) -> str:
    """Like `array`, for values that are text already."""
    return f"{{{','.join(values)}}}"


def quoted(values: Iterable[str]) -> str:
    """Like `array`, for any text."""
    escaped = (value.replace("\\", "\\\\").replace('"', '\\"') for value in values)
    return array(f'"{value}"' for value in escaped)


def quoted_or_null(values: Sequence[str | None]) -> str | None:
    """Like `quoted`, for texts that are often all None. `unnest` pads a missing array with nulls."""
    if values.count(None) == len(values):
        return None
    return text_array("null" if value is None else quoted([value])[1:-1] for value in values)


def repeating(values: Sequence[object]) -> str:
    """Like `array`, for times, numbers, short texts and None. Most values of a batch are equal, so each is formatted once."""
    texts = {value: quoted([value])[1:-1] if isinstance(value, str) else f'"{value}"' for value in set(values)}
    texts[None] = "null"
    return text_array(map(texts.__getitem__, values))


def sparse(values: Sequence[object]) -> list[object] | None:
    """An array parameter for values that are usually all None. `unnest` pads the shorter array with nulls."""
    return None if values.count(None) == len(values) else list(values)


REMEMBER = f"""insert into rota.former_name (name, tenant, job_id, until)
  select name, coalesce(tenant, ''), id, clock_timestamp() + interval '{FORMER_SECONDS} s' from gone where name is not null
  on conflict (name, tenant) do update set job_id = excluded.job_id, until = excluded.until"""
"""Stores the names of the jobs in the CTE `gone`, which were just deleted, so that people can still find them by name."""

KEEP_ENDED = """insert into rota.ended_schedule (job_id, name, tenant, queue, handler, schedule, ended_at)
  select id, name, tenant, queue, handler, schedule, clock_timestamp() from gone where schedule is not null on conflict do nothing"""
"""Stores the schedules among the jobs in the CTE `gone`, so that lists can still show them."""

LIVE_MEMBER = """me as materialized (
  select id from rota.member where id = %(member)s and state = 'live' for key share
)"""
"""Locks the caller's own member row, so that a member that was declared dead can neither claim jobs nor begin runs.

KEY SHARE allows heartbeats. It conflicts with the FOR UPDATE lock that a sweep takes before it declares a member dead.
"""


def columns(names: Iterable[str], of: str = "", /, **instead: str) -> str:
    """SQL for a list of columns, of the row `of` if it is given. `instead` has expressions that replace some of them."""
    return ", ".join(instead.get(name, f"{of}.{name}" if of else name) for name in names)


COPIED, COPIED_TO_HISTORY = ((*names, "json_order") for names in (INHERITED, INHERITED_BY_HISTORY))
"""The inherited columns, with the one that only this store needs (`key_order.py`)."""
JOB_TO_RUN = columns(COPIED)
"""The columns that a run copies from its job."""


def with_nominal(policy: str, day: str) -> str:
    """SQL for the policy of a run. It mirrors `rota.sched.model.policy.with_nominal`."""
    merged = f"coalesce({policy}, '{{}}') || jsonb_build_object('nominal_date', {day})"
    return f"case when {day} is null then {policy} else {merged} end"


def whole_policy(of: str, *, job: bool = False) -> str:
    """SQL for a row's policy, including the entries that are stored in columns of their own.

    It mirrors `rota.sched.model.policy.from_columns`. A trigger on the table `job` does the reverse, like `to_columns`.
    """
    ties = {name: f"{of}.{column}" for name, column in TIES.items() if job or column in INHERITED}
    pairs = ", ".join(f"'{name}', {value}" for name, value in ties.items())
    return f"""case when num_nonnulls({", ".join(ties.values())}) = 0 then {of}.policy
      else coalesce({of}.policy, '{{}}') || jsonb_strip_nulls(jsonb_build_object({pairs})) end"""


ASLEEP = "state = 'sleeping'"

LAST_ACTIVE = f"case when {ASLEEP} then begun_at else claimed_at end"
"""When a live run was last claimed. For a sleeping run, its latest begin counts."""


def with_error(errors: str, entry: str) -> str:
    """SQL that adds `entry`, with the current time, to a run's errors.

    The list keeps the first failure and the latest entries, KEPT in total.

    An *interruption* is an entry that is no failure of the handler, such as a lost worker. It replaces an entry of the
    same type just before it. An entry can have the log lines of its attempt, but at most three entries keep theirs.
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


def state_that(belongs: Callable[[State], bool]) -> str:
    """SQL that is true if `state` is in a group of states (`rota.sched.model.states`)."""
    states = [f"'{state}'" for state in states_that(belongs)]
    others = [f"'{state}'" for state in STATES if not belongs(state)]
    return f"state <> {others[0]}" if len(others) == 1 else f"state in ({', '.join(states)})"


IDLE, PENDING = state_that(is_idle), state_that(is_pending)

HELD = "waits_for = 'limit'"
"""SQL that is true if a limit holds a run. It is the condition of the index run_held."""


CANCELLED_FOR = (
    "(select c.reason from rota.cancelled_run c where c.job_id = {0}.job_id and c.scheduled_for = {0}.scheduled_for)"
)
"""SQL for the reason of a cancel that has come during an attempt of a run. Null if there was none."""

FAILED_AFTER_COMMIT = f"""coalesce(errors @> '[{{"{AFTER_COMMIT}": true}}]', false)"""
"""SQL for `Run.failed_after_commit`: the handler failed after its `ctx.transaction()` had committed."""

DURABLE = """(select (current_setting('synchronous_commit') <> 'off' or set_config('synchronous_commit', 'on', true) = 'on')
  and (current_setting('client_min_messages') <> 'error' or set_config('client_min_messages', 'warning', true) = 'warning'))"""
"""A condition that is always true. It turns `synchronous_commit` and warnings on if they are off.

A handler's `ctx.transaction()` stores the run's outcome under the user's settings, and that outcome has to survive a
crash of Postgres. Only a warning shows that a commit has not waited for its standby (connections/waits.py).
"""


def covers(run: str, *, tenant: bool = True) -> str:
    """SQL that is true if limit `l` applies to a run or job. The primary keys of `handler` and `limits` find these limits."""
    declared = "jsonb_array_elements(coalesce(h.declarations, jsonb_build_array(h.options))) #>> '{limit,name}'"
    places = f"'{ALL_QUEUES}', 'queue:' || {run}.queue" + f", 'tenant:' || {run}.tenant" * tenant
    return f"""(l.name = any(array(select {declared} from rota.handler h where h.name = {run}.handler) || array[{places}])
      and (strpos(l.name, ':') > 0 and (l.code -> 'spared' ? {run}.queue) is not true
        or {run}.handler = any(l.handlers) and (l.code -> 'except' -> {run}.handler ? {run}.queue) is not true))"""


def stored_key(text: str) -> str:
    """SQL that shortens a long key of a limit, as `rota.sched.model.limits.gates.stored_key` does."""
    return f"""case when length({text}) < {KEY_LIMIT} and length(to_json({text})::text) <= {KEY_JSON} then {text}
        else regexp_replace(left({text}, {KEY_LIMIT}), '{ESCAPED}', '?', 'g')
          || '~' || left(encode(sha256(convert_to({text}, 'UTF8')), 'base64'), {DIGEST}) end"""


def _keyed_by(run: str) -> str:
    """SQL for the columns of limit `l` that determine the key of a run or job: the name of the argument, and its default."""
    own = f"l.code -> 'keyed' -> {run}.handler"
    return f"l.name, coalesce({own} ->> 'key', l.key) as argument, {own} ->> 'default' as fallback"


def _keys(run: str, limits: str, result: str) -> str:
    """SQL with a row for each of these `limits`, which have the columns of `_keyed_by`. `result` has {key} for the run's key."""
    text = f"""case when strpos(k.name, ':') > 0 then null when {run}.args ? k.argument then {run}.args ->> k.argument
      else k.fallback end, case when k.argument = 'tenant' then {run}.tenant end"""
    return f"""select {result.format(key=stored_key("k.text"))}
      from (select k.name, coalesce({text}, '') as text from ({limits}) k offset 0) k"""


def key_of(run: str) -> str:
    """SQL for the key that a run or job has in limit `l`."""
    return f"({_keys(run, f'select {_keyed_by(run)}', '{key}')})"


def _limits_of(run: str) -> str:
    """SQL for the limits of the handler and the queue of a run or job, in the order in which `gates` lists them."""
    return f"""select {_keyed_by(run)} from rota.limits l where {covers(run, tenant=False)}
      order by strpos(l.name, ':') > 0, l.name collate "C\""""


def kinds(rows: str) -> str:
    """SQL for the CTE `kinds`: the limits of each queue and handler in `rows`.

    Reading the limits for each row instead would double the cost of the statement.
    """
    return f"""kinds as materialized (
  select x.*, l.* from (select distinct queue, handler from {rows} where exists (select from rota.limits)) x
  cross join lateral ({_limits_of("x")}) l
)"""


def tenant_limit(run: str) -> str:
    """SQL for the name of the limit of a run's tenant. Null if there is none."""
    return f"case when {run}.tenant is not null then (select l.name from rota.limits l where l.name = 'tenant:' || {run}.tenant) end"


def gates(run: str, job_id: str, alone: str, *, batch: bool = False) -> str:
    """SQL for the *gates* of a run: a JSON text of its queue, and of each of its limits with its key.

    The column `limits` stores this text, which is null without limits. It mirrors
    `rota.sched.model.limits.gates.gates`.

    alone: SQL for whether the runs of its job must not overlap.
    batch: the statement has the CTE `kinds`, from which to read the limits.
    """
    kind = f"({run}.queue, {run}.handler)"
    limits = f"select * from kinds where (queue, handler) = {kind}" if batch else _limits_of(run)
    limited = f"{kind} in (select queue, handler from kinds)" if batch else "exists (select from rota.limits)"
    own = _keys(run, limits, "', [' || to_json(k.name)::text || ', ' || to_json({key})::text || ']'")
    return job_gate(
        run,
        job_id,
        alone,
        f"""case when {limited} then array_to_string(array({own}), '') end,
    ', [' || to_json({tenant_limit(run)})::text || ', ""]',""",
    )


def job_gate(run: str, job_id: str, alone: str, before: str = "") -> str:
    """Like `gates`, for a store without limits. A run may still have to wait for another of its job, or for its predecessor."""
    return f"""('[' || to_json({run}.queue)::text || nullif(concat({before}
    ', ["{JOB}' || (case when {alone} then {job_id} else {run}.predecessor end)::text || '", ""]'), '') || ']')"""


ALONE = "coalesce(j.schedule ->> 'overlap', 'allow') <> 'allow'"
"""SQL that is true if the runs of job `j` must not overlap."""


def alone(run: str) -> str:
    """SQL that is true if a run must not overlap others of its job. The row `run` has the job's id in its column `id`.

    Once a schedule has ended, its overlap policy is gone, and only the column `limits` of its runs records that rule. A
    dead run keeps the column for that reason.
    """
    return f"""coalesce((select {ALONE} from rota.job j where j.id = {run}.id), exists (
      select from rota.run o where o.job_id >= {run}.id and o.job_id <= {run}.id and strpos(o.limits, '["{JOB}' || o.job_id) > 0))"""


def only_alone(limits: str) -> str:
    """SQL that is true for runs that have no limits except that they must not overlap others of their job."""
    return f"coalesce({limits}::jsonb #>> '{{1,0}}' like '{JOB}%%', true)"


ADD_QUEUES = """
insert into rota.queue (name) select name from unnest(%s::text[]) x(name)
where not exists (select from rota.queue q where q.name = x.name) order by name on conflict do nothing
"""

WAKE_CHANNEL = "rota_wake"
"""The NOTIFY channel for jobs that are due before a scheduler wakes (see `late`), and for the notes below."""

SLOT_NOTE = "!slot"
"""The notification that a run no longer counts towards its limits, so that a scheduler can start a held run."""

CANCEL_NOTE = "!cancel "
"""The prefix of a notification that asks for a job's running runs to stop. The job's id follows."""

NEEDS_NOTE = "!needs "
"""The prefix of a notification that jobs have begun to wait for other jobs (`needs`). The waiting jobs' ids follow."""


def sleeps_past(at: str) -> str:
    """SQL that is true if a scheduler is asleep, and may not poll before the time `at`."""
    return f"""({at} < clock_timestamp() + interval '{MAX_PAUSE} s' and exists (
    select from rota.member m where m.state = 'live' and m.kind = 'scheduler' and m.wakes_at > {at}))"""


JOBS, RUNS, TURNS = "j", "r", "o"
"""The kinds of notifications that name where to look: for due jobs, for ready runs, or for the next jobs of order keys."""


def naming(kind: str, part: str, queue: str, at: str) -> str:
    """SQL that notifies the schedulers that something is due `at` in a lane. If `part` is null, it is any lane of the queue.

    The payload is `@`, the kind, the partition or `*`, the seconds until then, the queue, and the time from which to read
    the lane. Claims may pass that time while the commit waits, for example for a standby.
    """
    seconds = f"round(greatest(0, extract(epoch from {at} - clock_timestamp()))::numeric, 4)"
    since = f"floor(extract(epoch from {at}))"
    return f"pg_notify('{WAKE_CHANNEL}', concat('@', {kind}, coalesce({part}::text, '*'), ' ', {seconds}, ' ', {queue}, ' ', {since}))"


def naming_at_commit(kind: str, queue: str, at: str) -> str:
    """Like `naming` for a whole queue, in a transaction that may commit much later. Its payload has `+` for the partition."""
    return f"rota.notify_at_commit(concat('@{kind} ', extract(epoch from {at}), ' ', {queue}))"


def late(at: str, condition: str) -> str:
    """SQL for the payload of a wake-up notification about something that is due `at`.

    Each claim reads jobs from about the due time at which the previous claim stopped. If `condition` holds, claims may
    already be past `at`, and would miss it. The payload is then that time, and schedulers read again from there. The
    time is in whole seconds, because Postgres merges equal notifications of one transaction.
    """
    return f"case when {condition} then floor(extract(epoch from {at}))::bigint::text else '' end"


DEATH = f"job_id::text, {tick('scheduled_for')}, reason"
"""The columns of a `Death`, read from a row of `dead`."""


def deaths(rows: Iterable[tuple[str, str, str]]) -> list[Death]:
    """Reads rows that have the columns DEATH."""
    return [Death(RunKey(job_id, at), reason) for job_id, at, reason in rows]


OF_HANDLER = """(%(handler)s::text is null or handler = %(handler)s or (
    handler = split_part(%(handler)s, '.', 2)
    and queue in (select s.queue from rota.served s where s.app = split_part(%(handler)s, '.', 1))))"""
"""Selects jobs or runs by handler. A full name, APP.HANDLER, selects the handler in the queues that the app's workers serve."""

ALIVE = """claimed_at >= (select coalesce(min(low), '-infinity') from rota.duty where name = 'recovery')
    and claimed_at <= (select clock_timestamp()) and waits_for is null"""
"""Selects the live runs, without reading the index entries of runs that ended long ago.

The column `low` of the table `duty` has a time at or before the oldest claim of a live run without `waits_for`. Sweeps
keep it up to date (upkeep/sweep.py). A scan of the index run_claimed starts there, and so skips the entries of ended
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

A user's transaction can lock a run for as long as it likes (`on_conflict="replace"`), and must not hold up the rest of a batch.
A row that no transaction has locked has no `xmax`. It skips the lookup, which would make begins and ends a quarter slower. A lock in
the instant between that check and the write does hold up the batch, at most until the statement times out and is repeated.
"""

SAME_JOB = "j.id >= x.id and j.id <= x.id"
"""Matches job `j` with the id in `x`, in a form that forces a lookup by primary key, as in `same_run`.

With `=`, a new store claimed its first 20,000 jobs at 350/s.
"""


EXPIRED = """'expired: it could not begin within ' || (
  select case when s = 0 then '0s' when s < 1 then (s * 1000)::float8 || 'ms' else coalesce(
    (select div(s, size) || unit from (values (604800, 'w'), (86400, 'd'), (3600, 'h'), (60, 'm'), (1, 's')) u(size, unit)
      where mod(s, size) = 0 and s < 100 * size order by size desc limit 1),
    concat(nullif(div(s, 86400), 0) || 'd', nullif(div(mod(s, 86400), 3600), 0) || 'h',
      nullif(div(mod(s, 3600), 60), 0) || 'm', nullif(mod(s, 60), 0)::float8 || 's')) end
  from round(extract(epoch from expires_at - due_at)::numeric, 3) s) || ' of its due time'"""
"""The reason of an expired run, as `Run.expired` words it with `duration_text`."""
