-- One-off jobs and schedules are claimed by different statements, each with its own index.

drop index rota.job_due;
create index job_due on rota.job (part, queue, next_run_at) where schedule is null and not paused;
create index job_schedule on rota.job (queue, next_run_at) where schedule is not null and not paused;

-- Schedulers share the partitions by their order, without a table.
drop table rota.partition;
create index member_live on rota.member (id) where state = 'live';

-- Buffered runs, which wait for another run of their job. They had no time before.
update rota.run set ready_at = '9999-12-31 00:00+00' where state = 'buffered';
create index run_held on rota.run (job_id) where ready_at = '9999-12-31 00:00+00';

-- A scheduler moves many jobs in one statement, so a single invalid value would stop them all. Postgres rejects such values here.
update rota.job set paused = true, paused_reason = 'its row could not be processed and was corrected: see rota show', args = case jsonb_typeof(args) when 'object' then args else '{}' end,
  policy = null, scheduled_for = least(greatest(scheduled_for, '0001-01-02'), '9999-12-31'),
  next_run_at = least(greatest(next_run_at, '0001-01-02'), '9999-12-31'), runs_left = greatest(runs_left, 0)
where jsonb_typeof(args) <> 'object' or jsonb_typeof(policy) <> 'object' or not coalesce(policy -> 'expires' between '0' and '1e10', true)
  or least(scheduled_for, next_run_at) < '0001-01-02' or greatest(scheduled_for, next_run_at) >= '10000-01-01' or runs_left < 0;
alter table rota.job
  add constraint job_args check (jsonb_typeof(args) = 'object'),
  add constraint job_policy check (jsonb_typeof(policy) = 'object' and coalesce(policy -> 'expires' between '0' and '1e10', true)),
  add constraint job_times check (  -- the range of Python's dates
    least(scheduled_for, next_run_at) >= '0001-01-01 00:00+00' and greatest(scheduled_for, next_run_at) < '10000-01-01 00:00+00'),
  add constraint job_runs check (runs_left >= 0);
