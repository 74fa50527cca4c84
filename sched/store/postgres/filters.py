"""SQL conditions for the filter that lists, redrives and discards share (`sched/model/filters.py`)."""

from collections.abc import Collection
from dataclasses import fields
from typing import Any

from rota.sched.base.json_schema import UNSET
from rota.sched.model.filters import Selection, escaped
from rota.sched.model.text_search import SEALED, UNSET_FIELDS, in_value, part
from rota.sched.store.postgres.causes import HAS_CAUSE
from rota.sched.store.postgres.fragments.conditions import LAST_ACTIVE, OF_HANDLER

ERROR_TEXTS = """concat(jsonb_path_query_array(errors, '$[*].* ? (@.type() == "string")'))"""
"""The texts in a run's errors, as JSON.

The names of the JSON fields are left out, or `--error message` would find every run that has an error.
"""
ERRORS = f"concat(reason, ' ', {ERROR_TEXTS})"

_OPEN = "w.job_id = s.job and w.scheduled_for = s.tick and w.ended_at is null"
_UNREAD = "g.job_id = s.job and coalesce(g.scheduled_for = s.tick, true) and g.taken_by is null and g.sent_at <= {end}"
_AWAITS = f"""exists (
  select from (select job_id as job, scheduled_for as tick, number, step_name, signals, until from rota.step where ended_at is null) s
  where s.job = job_id and s.tick = scheduled_for and %(awaits)s = any(s.signals) and (s.until > {{end}}) is not false and case
    when not exists (select from rota.signal g where {_UNREAD} and g.signal_name = any(s.signals)) then true
    when not exists (select from rota.step w where {_OPEN} and (w.number, w.step_name) < (s.number, s.step_name)
      and %(awaits)s = any(w.signals) and (w.until > {{end}}) is not false) then (
      with recursive wait as materialized (
        select row_number() over (order by w.number, w.step_name) as n, w.signals, w.until from rota.step w where {_OPEN}
      ), unread as materialized (
        select row_number() over (order by g.sent_at, g.key) as n, g.signal_name, g.sent_at from rota.signal g where {_UNREAD}
      ), dealt (n, taken, awaits) as (
        select 0::bigint, array[]::bigint[], false
        union all
        select w.n, d.taken || coalesce(g.n, 0), g.n is null and %(awaits)s = any(w.signals) and (w.until > {{end}}) is not false
        from dealt d join wait w on w.n = d.n + 1, lateral (
          select min(n) as n from unread where signal_name = any(w.signals) and (sent_at <= w.until) is not false and n <> all(d.taken)) g)
      select bool_or(awaits) from dealt) end)"""
"""Whether a wait still needs a signal at the time `end`, after each open wait in turn has taken its oldest unread signal.

The recursion mirrors `rota.sched.model.steps.deal`. It runs only for the first wait `s` for that signal.
"""
ASKS = """(job_id, scheduled_for) in (
  select job_id, scheduled_for from rota.step where ended_at is null and call_of is null and checkpoint is not null)"""
"""Whether a run has an open wait for approvals."""


def mentions(errors: str = ERRORS) -> str:
    """The condition of the filter `error`, which mirrors `rota.sched.model.dead.mentions`.

    It searches a second time only if JSON escapes change the search text.
    """
    found = f"strpos(lower({errors}), lower(%(error)s)) > 0"
    return f"({found} or %(escaped)s <> %(error)s::text and strpos(lower({errors}), lower(%(escaped)s)) > 0)"


_NAME_OF_RUN = """coalesce(
  (select n.name from rota.job n where n.id = job_id),
  (select n.name from (select e.job_id as id, e.name from rota.ended_schedule e) n where n.id = job_id))"""
_IN_VALUES = """exists (
  select from jsonb_path_query(case when strpos(args::text, %(unset)s) = 0 then args
    else regexp_replace(args::text, %(unset_fields)s, 'null', 'g')::jsonb end, 'strict $.**') v(value)
  where jsonb_typeof(v.value) in ('string', 'number')
    and v.value #>> array[]::text[] ~ %(in_value)s and v.value #>> array[]::text[] !~ %(sealed)s)"""


def _has_text(text: str, name: str) -> str:
    """The condition of the filter `search`, with `name` as SQL for the job's name.

    A test of the whole JSON text spares most rows the walk through their values. For ASCII, `strpos` is quicker than a pattern.
    """
    test = 'strpos(lower({} collate "C"), %({})s) > 0' if text.isascii() else "{} ~ %({})s"
    handler, tenant, name = (test.format(each, "part") for each in ("handler", "tenant", name))
    return f"({handler} or {tenant} or {test.format('args::text', 'part_of_json')} and {_IN_VALUES} or {name})"


def conditions(
    which: Selection, at: str, key: str = "job_id", errors: str = ERRORS, without: Collection[str] = ()
) -> list[str]:
    """The conditions for the given fields of a filter, except those in `without`.

    at, key, errors: SQL for the time that `since` and `until` compare, the job's id, and the text that `error` searches.
    """
    tests = {
        "queue": "queue = %(queue)s",
        "handler": OF_HANDLER,
        "tenant": "tenant = %(tenant)s",
        "order_key": "order_key = %(order_key)s",
        "job": f"{key} = %(job)s",
        "args": " and ".join(f"args ->> %(name_{n})s = %(value_{n})s" for n in range(len(which.args or ()))),
        "search": _has_text(which.search or "", "name" if key == "id" else _NAME_OF_RUN),
        "cause": HAS_CAUSE,
        "error": mentions(errors),
        "backfilled": "(backfill is not null) = %(backfilled)s",
        "awaits": _AWAITS.format(end="now()" if at == LAST_ACTIVE else at),
        "since": f"{at} >= %(since)s",
        "until": f"{at} <= %(until)s",
    }
    given = (each.name for each in fields(Selection) if getattr(which, each.name) not in (None, {}))
    return [tests[name] for name in given if name not in without]


def parameters(which: Selection) -> dict[str, Any]:
    """The parameters of `conditions`."""
    values = {each.name: getattr(which, each.name) for each in fields(Selection) if each.name != "args"}
    values["escaped"] = which.error and escaped(which.error)
    if text := which.search:
        needle = str.lower if text.isascii() else part
        values |= {"part": needle(text), "part_of_json": needle(escaped(text))}
        values |= {"in_value": in_value(text), "sealed": SEALED, "unset": UNSET, "unset_fields": UNSET_FIELDS}
    for n, (name, value) in enumerate((which.args or {}).items()):
        values |= {f"name_{n}": name, f"value_{n}": value}
    return values
