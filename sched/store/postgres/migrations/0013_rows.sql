-- Members process many runs in one statement, so a single invalid value would stop them all. Postgres rejects such values here.

alter table rota.run
  add constraint run_times check (  -- the range of Python's dates
    least(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since)
      >= '0001-01-01 00:00+00'
    and greatest(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since)
      < '10000-01-01 00:00+00') not valid,
  add constraint run_counts check (attempt between -1000000000 and 1000000000 and losses between 0 and 1000) not valid,
  add constraint run_lists check (jsonb_typeof(errors) = 'array' and jsonb_typeof(lineage) = 'array') not valid;
