"""SQL for the limits that apply to a run, and its key in each (`sched/model/limits/gates.py`)."""

lazy from rota.sched.model.limits.gates import ALL_QUEUES, DIGEST, ESCAPED, JOB, KEY_JSON, KEY_LIMIT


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
    """SQL for the limit group of a run, as JSON text. It is null if the run has no limits.

    The column `limit_group` stores this text. It mirrors `rota.sched.model.limits.gates.gates`.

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

    Once a schedule has ended, its overlap policy is gone, and only the limit group of its runs records that rule. A
    dead run keeps its limit group for that reason.
    """
    return f"""coalesce((select {ALONE} from rota.job j where j.id = {run}.id), exists (
      select from rota.run o where o.job_id >= {run}.id and o.job_id <= {run}.id and strpos(o.limit_group, '["{JOB}' || o.job_id) > 0))"""


def only_alone(limit_group: str) -> str:
    """SQL that is true for runs that have no limits except that they must not overlap others of their job."""
    return f"coalesce({limit_group}::jsonb #>> '{{1,0}}' like '{JOB}%%', true)"
